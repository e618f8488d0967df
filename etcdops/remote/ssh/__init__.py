"""Run commands on the members' hosts over SSH. ``Fleet`` has all hosts, ``Host`` runs a
script on one of them as root.

Fabric and paramiko are slow to import, so that happens when the first host is used.
"""

from etcdops.remote.ssh.background import keepalive_input, line_splitter
from etcdops.remote.ssh.clock import Clock
from etcdops.remote.ssh.command_result import CommandResult
from etcdops.remote.ssh.fleet import Fleet
from etcdops.remote.ssh.host import (
    CommandHooks,
    CommandKilled,
    Host,
    Stream,
    retry_if_lost,
)
from etcdops.remote.ssh.sudo import Session
from etcdops.remote.ssh.timeouts import TimeoutPolicy, timeout_for_size

__all__ = [
    "Clock",
    "CommandHooks",
    "CommandKilled",
    "CommandResult",
    "Fleet",
    "Host",
    "Session",
    "Stream",
    "TimeoutPolicy",
    "keepalive_input",
    "line_splitter",
    "retry_if_lost",
    "timeout_for_size",
]
