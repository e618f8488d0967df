"""Replays the WAL after a backup, and checks the result against what the cluster has
said of itself. It knows nothing of stores and plans.

A real etcd makes every database (etcd_replayer.py), because etcd's rules change between
patch releases. Python only looks (python_replayer.py), and leaves all that is in doubt
to etcd.
"""
