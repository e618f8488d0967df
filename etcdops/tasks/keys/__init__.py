"""Tasks that read and write keys.

``key_tasks.py`` works on the running cluster, and ``etcdctl_task.py`` passes commands
through to etcdctl. The ``snapshot_*`` modules read keys from a snapshot without
starting etcd, and ``history`` reads earlier values and changes.
"""
