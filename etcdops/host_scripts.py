"""The registry of host scripts: the shell code that etcdops runs on the hosts.

A host script is a concatenation of shell files from files/. They share functions and
variables, so their order matters.
"""

import functools
import shlex
from dataclasses import dataclass, replace

from etcdops import paths

# Files that only support other files, and are omitted from a host script's name.
HELPERS = {
    "api-server",
    "client",
    "common",
    "data-folder",
    "dependents",
    "find-wal-file",
    "firewall",
    "hung-data",
    "leave-kubeadm",
    "member",
    "member-log",
    "next-start",
    "old-wal",
    "other-etcd",
    "outvoted",
    "pack",
    "pod-log",
    "reach",
    "report-member",
    "selinux",
    "static-pods",
    "stop-unit",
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
    """A shell script assembled from files in files/.

    Attributes:
        scripts: The names of the files, without the directory or ".sh".
        head: Shell code that runs before the files.
        tail: Shell code that runs after the files.
        variables: The variable assignments in ``head``, which --echo displays.
    """

    scripts: tuple[str, ...] = ()
    head: tuple[str, ...] = ()
    tail: tuple[str, ...] = ()
    variables: tuple[str, ...] = ()

    @property
    def text(self) -> str:
        return "\n".join((*self.head, *map(_read, self.scripts), *self.tail))

    @property
    def name(self) -> str:
        """The name used in run records, such as ``host-facts+etcd-status``.

        A script that has only helper files is named after its first inline command.
        """
        names = [script for script in self.scripts if script not in HELPERS]
        lines = map(str.strip, "\n".join(self.head + self.tail).splitlines())
        commands = (line for line in lines if line and not line.startswith("#"))
        return ("+".join(names) or next(commands, ""))[:80]

    def after(self, commands: str) -> HostScript:
        """Return a copy that runs ``commands`` first."""
        return replace(self, head=(commands, *self.head))

    def then(self, commands: str) -> HostScript:
        """Return a copy that runs ``commands`` last."""
        return replace(self, tail=(*self.tail, commands))

    def with_variables(self, **variables: object) -> HostScript:
        """Return a copy that first sets these shell variables, safely quoted."""
        assignments = [
            f"{name}={shlex.quote(str(text))}" for name, text in variables.items()
        ]
        return replace(
            self.after(" ".join(assignments)), variables=(*assignments, *self.variables)
        )

    def including(self, *scripts: str) -> HostScript:
        """Return a copy with ``scripts`` added before client.sh, without duplicates."""
        index = self.scripts.index("client")
        joined = (*self.scripts[:index], *scripts, *self.scripts[index:])
        return replace(self, scripts=tuple(dict.fromkeys(joined)))


def _script(*scripts: str) -> HostScript:
    return HostScript(("common", *scripts))


def _member_script(*scripts: str) -> HostScript:
    """Return a host script for files that depend on member.sh, as client.sh does."""
    return _script("static-pods", "member", *scripts)


# These only define functions. The caller appends commands with then().
COMMON = _script()
MEMBER = _member_script()
CLIENT = _member_script("client")
DEPENDENTS = _member_script("dependents")
PACK = _member_script("pack")
ETCDCTL = _member_script("client", "while-connected")
JOURNAL = _script("pod-log", "while-connected")
LEAVE_KUBEADM = _member_script("leave-kubeadm").after("set -eu")

# The cluster check and the cluster lock
CHECK_CLUSTER = HostScript(("check-cluster",))
LOCK = _script("lock")
CHECK_LOCK = _script("check-lock")

# Queries
FACTS = _member_script(
    "hung-data",
    "dependents",
    "stop-unit",
    "data-folder",
    "reach",
    "host-facts",
    "other-etcd",
    "wants-reboot",
    "next-start",
    "pod-log",
    "client",
    "etcd-status",
)
# A third cheaper, for callers that do not use ``HostFacts.next_start``.
FACTS_WITHOUT_NEXT_START = replace(
    FACTS, scripts=tuple(name for name in FACTS.scripts if name != "next-start")
)
CHECKUP = FACTS.including("firewall", "checkup")
METRICS_STATE = FACTS.including("metrics-state")
STATUS = _member_script("hung-data", "pod-log", "client", "etcd-status")
SERVICE_STATUS = _member_script("pod-log", "etcd-status")
DATA_REVISION = _member_script("client", "member-metric", "data-revision")
ACCESS = _script("access")
FIND_ETCD = _script("find-etcd")
# Omits client.sh, which works only with a deployed or adopted etcd.
INSPECT_ETCD = _member_script("pod-log", "inspect-etcd", "etcd-status")
PORTS = _script("reach", "firewall", "ports")
TEST_CONFIG = _script("test-config")
WHO_WRITES = _member_script("wal-files", "who-writes")

# Probes, which are added to FACTS or STATUS
API_SERVER_LOGIN = _script("api-server", "api-server-login")
CONNECTIONS = _member_script("connections")
SCHEDULE_STATUS = _script("schedule-status")
HIGHEST_REVISION = _script("highest-revision")
MEMBER_CERTIFICATES = _member_script("member-certificates")
MEMBER_WALS = _member_script("member-wals")
NEXT_START = _member_script("next-start")  # already part of FACTS
RECORDED_TIMES = _script("recorded-times")
SLOW_REQUESTS = _member_script("pod-log", "member-log", "slow-requests")
REJECTIONS = _member_script("pod-log", "member-log", "rejected")
DISK_LATENCY = _script("disk-latency")  # needs the variables that FACTS sets

# Snapshots and the WAL
REPORT_MEMBER = _member_script("client", "report-member")
SNAPSHOT = _member_script("client", "report-member", "pack", "snapshot")
SAVE_STOPPED_MEMBER = _member_script("temporary-etcd", "pack", "save-stopped-member")
REPLAY = _script("temporary-etcd", "pack", "replay")
REPLAY_SITE = _member_script("replay-site")
SEND_WAL_FILE = _script("find-wal-file", "pack", "send-wal-file")
STORED_DATA = _member_script("stored-data")
SEND_MEMBER_FILE = _member_script("pack", "send-member-file")
FOLLOW_WAL = _member_script(
    "client", "member-metric", "outvoted", "wal-files", "find-wal-file", "follow-wal"
)
WAL_SINCE = _member_script("wal-files", "pack", "wal-since")
WAL_TAIL = _member_script("wal-files", "pack", "wal-tail")

# Changes
APPLY = _member_script(
    "dependents",
    "stop-unit",
    "selinux",
    "leave-kubeadm",
    "takeover",
    "data-folder",
    "wal-folder",
    "written-files",
    "apply",
)
SERVICE = _member_script("dependents", "stop-unit", "old-wal", "service")
RESTORE = _member_script(
    "dependents", "stop-unit", "selinux", "wal-folder", "pack", "restore"
)
KEEP_BINARIES = _member_script("keep-binaries")
CANARY = _member_script("client", "canary")
RAFT_LOG = _member_script("client", "raft-snapshot")  # for steps that query etcd
RAFT_SNAPSHOT = _script("raft-snapshot")  # for the other steps
RECORD_METRICS = _script("record-metrics")
REMOVE_METRICS = _script("remove-metrics")
REMOVE_SCHEDULE = _member_script("remove-schedule")
CLEAN_HOST = _member_script("dependents", "stop-unit", "remove-metrics", "clean-host")
HOST_REMAINS = _script("data-folder", "wal-folder", "host-remains")

# These are installed on the hosts and run by systemd. After a change to their text, the
# hosts keep running the old version until it is reinstalled.
BACKUP = _member_script("client", "outvoted", "backup")
METRICS = _member_script("api-server", "client", "metrics")
RECORD_TIMES = _member_script("client", "old-wal", "outvoted", "record-times")
NOTIFY = HostScript(("notify",))
