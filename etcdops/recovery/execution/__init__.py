"""Carries out a plan: fetches its backups and its WAL, and has them replayed."""
