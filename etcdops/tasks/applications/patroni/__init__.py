"""Support for Patroni, which uses etcd to elect the primary of a PostgreSQL cluster.

The primary holds a leader lock with a lease, and becomes read-only if it cannot renew
it. While Patroni is *paused* (maintenance mode), it neither demotes the primary nor
fails over. In this package, "node" and "timeline" refer to PostgreSQL, not to etcd.
"""
