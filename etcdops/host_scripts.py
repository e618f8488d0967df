"""The programs that run on the hosts, and the scripts of files/ that each consists of.

The scripts of a program share their functions and variables, so their order counts.
"""

from __future__ import annotations

import functools
import shlex
from dataclasses import dataclass, replace

from etcdops import paths

# They only serve other scripts, so the name of a program leaves them out.
HELPERS = {
    "api-server",
    "client",
    "common",
    "data-folder",
    "find-wal-file",
    "firewall",
    "leave-kubeadm",
    "member",
    "member-log",
    "next-start",
    "old-wal",
    "pack",
    "pod-log",
    "reach",
    "report-member",
    "selinux",
    "static-pods",
    "takeover",
    "wal-files",
    "wal-folder",
    "wants-reboot",
    "written-files",
}


@functools.cache
def _read(script: str) -> str:
    return paths.script(f"{script}.sh").read_text(encoding="utf-8")


@dataclass(frozen=True)
class HostScript:
    """Scripts of files/, between the lines of shell ``head`` and ``tail``."""

    scripts: tuple[str, ...] = ()
    head: tuple[str, ...] = ()
    tail: tuple[str, ...] = ()
    variables: tuple[str, ...] = ()  # the assignments in ``head``, for --echo

    @property
    def text(self) -> str:
        return "\n".join((*self.head, *map(_read, self.scripts), *self.tail))

    @property
    def name(self) -> str:
        """What the record of a run calls it: its scripts, as in
        ``host-facts+etcd-status``, or else its first command."""
        names = [script for script in self.scripts if script not in HELPERS]
        lines = map(str.strip, "\n".join(self.head + self.tail).splitlines())
        commands = (line for line in lines if line and not line.startswith("#"))
        return ("+".join(names) or next(commands, ""))[:80]

    def after(self, commands: str) -> HostScript:
        return replace(self, head=(commands, *self.head))

    def then(self, commands: str) -> HostScript:
        return replace(self, tail=(*self.tail, commands))

    def with_variables(self, **variables: object) -> HostScript:
        """This program with shell variables set, whatever characters they have."""
        assignments = [
            f"{name}={shlex.quote(str(text))}" for name, text in variables.items()
        ]
        return replace(
            self.after(" ".join(assignments)), variables=(*assignments, *self.variables)
        )

    def including(self, *scripts: str) -> HostScript:
        """This program with more ``scripts`` before client.sh, each once."""
        index = self.scripts.index("client")
        joined = (*self.scripts[:index], *scripts, *self.scripts[index:])
        return replace(self, scripts=tuple(dict.fromkeys(joined)))


def _script(*scripts: str) -> HostScript:
    return HostScript(("common", *scripts))


def _member_script(*scripts: str) -> HostScript:
    """A program whose ``scripts`` ask member.sh, as client.sh does."""
    return _script("static-pods", "member", *scripts)


# Only functions, for commands that the caller adds with ``then``
COMMON = _script()
MEMBER = _member_script()
CLIENT = _member_script("client")
PACK = _member_script("pack")
ETCDCTL = _member_script("client", "while-connected")
JOURNAL = _script("pod-log", "while-connected")
LEAVE_KUBEADM = _member_script("leave-kubeadm").after("set -eu")

# The lock
LOCK = _script("lock")
CHECK_LOCK = _script("check-lock")

# Questions to a host
FACTS = _member_script(
    "data-folder",
    "reach",
    "host-facts",
    "wants-reboot",
    "next-start",
    "pod-log",
    "client",
    "etcd-status",
)
CHECKUP = FACTS.including("firewall", "checkup")
METRICS_STATE = FACTS.including("metrics-state")
STATUS = _member_script("pod-log", "client", "etcd-status")
SERVICE_STATUS = _member_script("pod-log", "etcd-status")
DATA_REVISION = _member_script("client", "member-metric", "data-revision")
FIND_ETCD = _script("find-etcd")
# without client.sh, which only knows an etcd that is deployed or adopted
INSPECT_ETCD = _member_script("pod-log", "inspect-etcd", "etcd-status")
PORTS = _script("reach", "firewall", "ports")
TEST_CONFIG = _script("test-config")
WHO_WRITES = _member_script("wal-files", "who-writes")

# For a ``Probe``, which adds them to FACTS or STATUS
API_SERVER_LOGIN = _script("api-server", "api-server-login")
CONNECTIONS = _member_script("connections")
SCHEDULE_STATUS = _script("schedule-status")
HIGHEST_REVISION = _script("highest-revision")
MEMBER_WALS = _member_script("member-wals")
NEXT_START = _member_script("next-start")  # FACTS has it anyway
RECORDED_TIMES = _script("recorded-times")
SLOW_REQUESTS = _member_script("pod-log", "member-log", "slow-requests")
REJECTIONS = _member_script("pod-log", "member-log", "rejected")
DISK_LATENCY = _script("disk-latency")  # needs the variables of FACTS

# Copies of the data
SNAPSHOT = _member_script("client", "report-member", "pack", "snapshot")
SAVE_STOPPED_MEMBER = _member_script("temporary-etcd", "pack", "save-stopped-member")
REPLAY = _script("temporary-etcd", "pack", "replay")
REPLAY_SITE = _member_script("replay-site")
SEND_WAL_FILE = _script("find-wal-file", "pack", "send-wal-file")
FOLLOW_WAL = _member_script(
    "client", "member-metric", "wal-files", "find-wal-file", "follow-wal"
)
WAL_SINCE = _member_script("wal-files", "pack", "wal-since")

# Changes
APPLY = _member_script(
    "selinux",
    "leave-kubeadm",
    "takeover",
    "data-folder",
    "wal-folder",
    "written-files",
    "apply",
)
SERVICE = _member_script("old-wal", "service")
RESTORE = _member_script("selinux", "wal-folder", "pack", "restore")
KEEP_BINARIES = _member_script("keep-binaries")
CANARY = _member_script("client", "canary")
RAFT_LOG = _member_script("client", "raft-snapshot")  # for the steps that ask etcd
RAFT_SNAPSHOT = _script("raft-snapshot")  # for the others
RECORD_METRICS = _script("record-metrics")
REMOVE_METRICS = _script("remove-metrics")
REMOVE_SCHEDULE = _member_script("remove-schedule")
CLEAN_HOST = _script("remove-metrics", "clean-host")
HOST_REMAINS = _script("data-folder", "wal-folder", "host-remains")

# Installed on the hosts, where systemd runs them. After a change of their text, the
# hosts have an old copy until it is installed again.
BACKUP = _member_script("client", "backup")
METRICS = _member_script("api-server", "client", "metrics")
RECORD_TIMES = _member_script("client", "old-wal", "record-times")
NOTIFY = HostScript(("notify",))
