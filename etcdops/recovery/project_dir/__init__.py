"""Keeps the project directory (config.yaml and pki.dir) in sync with the store."""
