"""Copies the WAL from the members to the WAL archive: backup --follow."""
