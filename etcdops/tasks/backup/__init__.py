"""The ``backup`` task, and the ``snapshot.*`` tasks that manage stored backups.

A backup is an etcd snapshot plus a manifest that describes it. Backups are kept in the
store: a local directory, an SFTP server or an S3 bucket. They are taken from the
control machine (``backup.py``) or by a timer on the hosts (``schedule.py``). The
``archiver`` package also copies etcd's WAL to the store, for point-in-time recovery.

A timeline is the history of the cluster under one cluster ID; every restore starts a
new one. The store records which timeline is chosen, and ``latest`` refers to it.
"""
