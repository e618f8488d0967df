"""Patroni, which keeps in etcd which node of a PostgreSQL cluster is the primary."""
