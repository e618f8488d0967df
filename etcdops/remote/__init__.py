"""Everything that operates on the cluster's hosts over SSH.

The subpackages, from the lowest layer to the highest:

- ``ssh``: connections, host keys, sudo, and running scripts on hosts.
- ``hosts``: the current and desired state of a host, and the preflight checks.
- ``runs``: the context of a task, the cluster lock, the run record and Ctrl-C handling.
- ``firewall``: port tests and firewall rules.
- ``cluster``: cluster-wide operations such as the health gate and the rolling restart.
"""
