"""Protect the applications that etcdops recognizes: Patroni and Kubernetes.

etcd exists to serve its clients, so a task is finished only when they work again. Each
application is detected from its keys. Before a change, it assesses the plan's *effects*
on clients, such as an outage or a new CA, and warns or refuses. Afterward, etcdops
waits for it to recover.

``base.py`` defines this interface, and ``hooks.py`` calls it for every plan.
"""
