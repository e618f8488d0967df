"""What a member holds, and how each request of its WAL changes that.

It has the rules of etcd's server/etcdserver/apply that all releases share, and raises
``Doubt`` at any other request. It serves to look at the past, and writes no database.
tests/lab/test_state.py compares it with real releases.
"""
