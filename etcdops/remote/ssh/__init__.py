"""Run commands on the members' hosts over SSH. ``Fleet`` has all hosts, ``Host`` runs a
script on one of them as root.

Fabric and paramiko are slow to import, so that happens when the first host is used.
"""

from etcdops.remote.ssh.background import by_line, endless_input
from etcdops.remote.ssh.clock import Clock
from etcdops.remote.ssh.command_result import Completed
from etcdops.remote.ssh.fleet import Fleet
from etcdops.remote.ssh.host import (
    CommandHooks,
    Host,
    Stream,
    retry_if_lost,
)
from etcdops.remote.ssh.sudo import Session
from etcdops.remote.ssh.timeouts import Limit, seconds_for

__all__ = [
    "Clock",
    "CommandHooks",
    "Completed",
    "Fleet",
    "Host",
    "Limit",
    "Session",
    "Stream",
    "by_line",
    "endless_input",
    "retry_if_lost",
    "seconds_for",
]
