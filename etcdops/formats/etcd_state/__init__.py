"""A model of a member's state, and of how each request in the WAL changes it.

The model implements the rules in etcd's server/etcdserver/apply that are common to all
releases, and raises ``UnsupportedRequest`` for any other request. It is used to inspect
past states, and does not write an etcd database.
tests/lab/restore/test_replay_equivalence.py compares it with real releases.
"""
