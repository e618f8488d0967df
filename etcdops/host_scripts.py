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
class ShellProgram:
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

    def after(self, commands: str) -> ShellProgram:
        return replace(self, head=(commands, *self.head))

    def then(self, commands: str) -> ShellProgram:
        return replace(self, tail=(*self.tail, commands))

    def given(self, **variables: object) -> ShellProgram:
        """This program with shell variables set, whatever characters they have."""
        words = [f"{name}={shlex.quote(str(text))}" for name, text in variables.items()]
        return replace(self.after(" ".join(words)), variables=(*words, *self.variables))

    def including(self, *scripts: str) -> ShellProgram:
        """This program with more ``scripts`` before client.sh, each once."""
        place = self.scripts.index("client")
        joined = (*self.scripts[:place], *scripts, *self.scripts[place:])
        return replace(self, scripts=tuple(dict.fromkeys(joined)))


def _program(*scripts: str) -> ShellProgram:
    return ShellProgram(("common", *scripts))


def _for_member(*scripts: str) -> ShellProgram:
    """A program whose ``scripts`` ask member.sh, as client.sh does."""
    return _program("static-pods", "member", *scripts)


# Only functions, for commands that the caller adds with ``then``
COMMON = _program()
MEMBER = _for_member()
CLIENT = _for_member("client")
PACK = _for_member("pack")
ETCDCTL = _for_member("client", "while-connected")
JOURNAL = _program("pod-log", "while-connected")
LEAVE_KUBEADM = _for_member("leave-kubeadm").after("set -eu")

# The lock
LOCK = _program("lock")
CHECK_LOCK = _program("check-lock")

# Questions to a host
FACTS = _for_member(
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
STATUS = _for_member("pod-log", "client", "etcd-status")
SERVICE_STATUS = _for_member("pod-log", "etcd-status")
DATA_REVISION = _for_member("client", "member-metric", "data-revision")
FIND_ETCD = _program("find-etcd")
# without client.sh, which only knows an etcd that is deployed or adopted
INSPECT_ETCD = _for_member("pod-log", "inspect-etcd", "etcd-status")
PORTS = _program("reach", "firewall", "ports")
TEST_CONFIG = _program("test-config")
WHO_WRITES = _for_member("wal-files", "who-writes")

# For a ``Probe``, which adds them to FACTS or STATUS
API_SERVER_LOGIN = _program("api-server", "api-server-login")
CONNECTIONS = _for_member("connections")
SCHEDULE_STATUS = _program("schedule-status")
HIGHEST_REVISION = _program("highest-revision")
MEMBER_WALS = _for_member("member-wals")
NEXT_START = _for_member("next-start")  # FACTS has it anyway
RECORDED_TIMES = _program("recorded-times")
SLOW_REQUESTS = _for_member("pod-log", "member-log", "slow-requests")
REJECTIONS = _for_member("pod-log", "member-log", "rejected")
DISK_LATENCY = _program("disk-latency")  # needs the variables of FACTS

# Copies of the data
SNAPSHOT = _for_member("client", "report-member", "pack", "snapshot")
SAVE_STOPPED_MEMBER = _for_member("temporary-etcd", "pack", "save-stopped-member")
REPLAY = _program("temporary-etcd", "pack", "replay")
REPLAY_SITE = _for_member("replay-site")
SEND_WAL_FILE = _program("find-wal-file", "pack", "send-wal-file")
FOLLOW_WAL = _for_member(
    "client", "member-metric", "wal-files", "find-wal-file", "follow-wal"
)
WAL_SINCE = _for_member("wal-files", "pack", "wal-since")

# Changes
APPLY = _for_member(
    "selinux",
    "leave-kubeadm",
    "takeover",
    "data-folder",
    "wal-folder",
    "written-files",
    "apply",
)
SERVICE = _for_member("old-wal", "service")
RESTORE = _for_member("selinux", "wal-folder", "pack", "restore")
KEEP_BINARIES = _for_member("keep-binaries")
CANARY = _for_member("client", "canary")
RAFT_LOG = _for_member("client", "raft-snapshot")  # for the steps that ask etcd
RAFT_SNAPSHOT = _program("raft-snapshot")  # for the others
RECORD_METRICS = _program("record-metrics")
REMOVE_METRICS = _program("remove-metrics")
REMOVE_SCHEDULE = _for_member("remove-schedule")
CLEAN_HOST = _program("remove-metrics", "clean-host")
HOST_REMAINS = _program("data-folder", "wal-folder", "host-remains")

# Installed on the hosts, where systemd runs them. After a change of their text, the
# hosts have an old copy until it is installed again.
BACKUP = _for_member("client", "backup")
METRICS = _for_member("api-server", "client", "metrics")
RECORD_TIMES = _for_member("client", "old-wal", "record-times")
NOTIFY = ShellProgram(("notify",))
