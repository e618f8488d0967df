"""Manage applications' access to the cluster: the ``client.*`` and ``auth-*`` tasks.

An *application* is a named etcd client that was registered with ``client.add``. It has
a certificate and configuration files in pki.dir/clients/NAME, and an etcd user and role
that limit it to a key prefix once authentication is on. A *program* is known software,
such as Patroni, whose requirements are built in.
"""
