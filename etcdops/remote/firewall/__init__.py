"""Test whether etcd's ports are reachable, and manage the rules that open them.

Tasks call ``ports``. It collects connection results and firewall state through
``host_ports``, and ``closed_ports`` interprets them. ``rules`` defines the interface
that ``firewalld`` and ``ufw`` implement.
"""
