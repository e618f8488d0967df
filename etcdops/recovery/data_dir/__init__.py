"""Recover data from a copy of a member's data directory, which may be damaged.

This package backs ``snapshot.rebuild``, and ``snapshot.changes`` when it is given a
directory. It needs no config.yaml, store or host. ``recover`` and ``restore`` also use
it, on files that they copy from the hosts.

source.py opens the directory and finds its *starting points*: states of the cluster at
a known WAL entry, such as a commit of the member's database or a snapshot passed as
``--base``. rebuild.py replays the WAL from the best one and cross-checks the result. If
an exact replay is impossible, salvage.py builds a best-effort snapshot from whatever is
still readable.
"""
