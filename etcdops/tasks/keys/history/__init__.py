"""Inspect earlier values of keys and their changes, without restoring a cluster.

The data comes from the MVCC history in a snapshot or in the running cluster. Where that
history has been compacted, the WAL is replayed on top of an older backup. This package
implements ``get --at`` and ``snapshot.changes``, and reads the values that
``restore-keys`` writes.
"""
