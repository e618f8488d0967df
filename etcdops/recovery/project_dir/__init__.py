"""Keeps the project directory (config.yaml and pki.dir) in sync with the store.

The store has numbered *records*. Each has the public facts of pki.dir, and with
backup.include_folder it may have an encrypted *copy* of the directory. The *origin* of
a directory is the copy that it last stored or fetched. Start reading at sync.py.
"""
