"""Run commands on the members' hosts over SSH.

``Fleet`` runs work on many hosts in parallel, and ``Host`` runs a script as root on one
of them. Beneath those, ``Session`` adds sudo, ``SshConnection`` manages the SSH
channels, and ``Connector`` connects and logs in.

Fabric and paramiko are slow to import, so they are loaded only when a host is first
used.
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
