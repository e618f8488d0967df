"""Keep the project directory (config.yaml and pki.dir) in sync with the store.

The store makes the directory recoverable, and lets operators who each have their own
directory exchange changes. Terms used in this package:

    record: A numbered file in the store that describes the project directory.
    facts: The public PKI metadata that every record holds (see ``PkiMetadata``).
    copy: A record that also holds the directory's files, encrypted with age. Copies are
        stored only if backup.include_folder is set.
    origin: The copy that a directory last stored or fetched.
    version: The changes that each setting and file has had (see versions.py).
    authentic: Sealed with a trusted age key (see seals.py).
    stale: Behind the store or the hosts in a way that cannot be fixed automatically.

Start reading at sync.py.
"""
