"""Backups: taking, keeping and verifying snapshots of a cluster."""
