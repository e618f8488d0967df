"""Replay the WAL on top of a snapshot, and verify the result.

The result is checked against *witnesses*: observations recorded from the live cluster,
such as its revision or HashKV. Callers supply the snapshot, the entries and the
witnesses as a ``ReplayInput``, so this package does not deal with stores or plans.

Every replay whose result will be restored runs on a real etcd (etcd_replayer.py),
because etcd's behavior changes even between patch releases. A faster Python model
(python_replayer.py) is used only for inspection, and the replay falls back to etcd for
any request that releases handle differently.
"""
