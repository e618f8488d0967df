"""Diagnose why etcd is not serving on a host.

etcd-status.sh collects the facts. All tasks use this module, so that they describe a
failure in the same words. It knows only what to correct on that host. Whether a member
is then started or replaced depends on the others; see tasks/repair/plan.py.
"""

import base64
import re
import shlex
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from enum import Enum, auto

from etcdops import paths
from etcdops.errors import Reason
from etcdops.formats.etcd import messages
from etcdops.formats.etcd.api_v2 import MOVE_CLIENTS_HINT
from etcdops.formats.etcd.restore_state import (
    NO_RESTORE,
    UNFINISHED_RECOVERY_HINT,
    UNFINISHED_RESTORE_HINT,
    RestoreState,
)
from etcdops.output import format_size

STATUS_HINT = "for the repair steps: `inv status`"
DEPLOY = "`inv deploy`"
# etcd needs this many free bytes to create a new WAL file.
WAL_FILE_SIZE = 64_000_000
CANNOT_OPEN = "permission denied"  # etcd's error for a file owned by another user
LOST_WAL = "its WAL files are missing, so etcd must not start"
KILLED = "9"  # SIGKILL
# The exit codes of a wrapper script whose etcd got SIGINT, SIGKILL or SIGTERM.
ENDED_BY_SIGNAL = {"130", "137", "143"}
NOT_RESPONDING = "etcd is running but not responding"
CHANGE_DISK = "docs/members.md#change-a-members-disk"
MOUNT_POINT_HINT = f"a disk belongs at {paths.STATE_DIR}, not below it: {CHANGE_DISK}"
FREE_SPACE = "free some space, but delete none of etcd's files"
REPAIR_DISK = f"it needs a working disk (journalctl -k shows the errors): {CHANGE_DISK}"
CORRECT_ERROR = "correct that error; see docs/runbook.md#if-a-command-does-not-help"
FIND_ERROR = "find the error in etcd's own log file, if it has one, and correct it"


class Fault(Enum):
    """The kinds of cause that need different repairs."""

    UNREACHABLE = auto()  # the host does not respond
    INACCESSIBLE = auto()  # the host responds, but SSH or sudo fails
    STOPPED = auto()
    FAILING = auto()  # stopped, for a reason that may be beyond repair
    BAD_DISK = auto()
    MISCONFIGURED = auto()  # a file or setting that deploy writes is wrong or missing
    HUNG = auto()
    WAITING = auto()  # running, but without a quorum
    CUT_OFF = auto()  # running, but unable to reach its peers
    EMPTY = auto()  # the data is lost, or its disk is not mounted
    DAMAGED = auto()  # the database or the WAL is unusable
    NEW = auto()  # nothing is deployed
    NOT_A_MEMBER = auto()
    ALARM = auto()
    FOREIGN = auto()  # etcdops has neither deployed nor adopted this etcd
    UNDECIDED = auto()  # the operator must make a choice before any repair
    UNCLEAR = auto()  # the facts do not determine a repair


@dataclass(frozen=True)
class Cause:
    """The reason why one member is not serving.

    Attributes:
        fix: What the operator must do by hand, whatever the other members' state.
        command: A command to run on the host after ``fix``.
        caution: A clause on when not to run ``command``.
        kind: An identifier for its ``reason``, if ``fault`` is not specific enough.
    """

    fault: Fault
    message: str
    fix: str = ""
    command: str = ""
    caution: str = ""
    kind: str = ""

    def reason(self, name: str, hint: str = "") -> Reason:
        fault = self.fault.name.lower().replace("_", "-")
        return Reason(self.message, hint, name, kind=self.kind or fault)

    @property
    def hint(self) -> str:
        """The advice from a task that has not inspected the whole cluster."""
        where = f"on the host, {self.caution}" if self.caution else "on the host"
        command = self.command and f"{where}: `{self.command}`"
        manual = "; ".join(filter(None, [self.fix, command]))
        if self.fault is Fault.MISCONFIGURED:
            return f"{manual}; then {DEPLOY}" if manual else DEPLOY
        return f"{manual}; then `inv status`" if manual else STATUS_HINT


# The fault and the fix for each of etcd's fatal errors. The first match wins.
FAILURES = {
    messages.DISK_ERROR: (Fault.BAD_DISK, REPAIR_DISK),
    messages.EXEC_DENIED: (
        Fault.STOPPED,
        "allow etcd in the host's security software; for fapolicyd, after each"
        " upgrade: `fapolicyd-cli --file add /opt/etcd/ && fapolicyd-cli"
        " --update`; for SELinux: `restorecon -R"
        " /opt/etcd`; to find the AppArmor profile: `journalctl -k`",
    ),
    messages.DATA_INCONSISTENT: (
        Fault.UNCLEAR,
        "to find the member whose data differs: `inv check-data`; see"
        " docs/runbook.md#check-data-consistency",
    ),
    messages.V2_REQUEST_IN_WAL: (
        Fault.UNCLEAR,
        "its WAL contains v2 API requests, which may just be health checks from when"
        " enable-v2 was set; to return to 3.5, write a Raft snapshot and retry:"
        " `inv upgrade VERSION`",
    ),
    messages.V2_KEYS: (
        Fault.UNCLEAR,
        f"it has v2 API keys, users or roles; under etcd 3.5, {MOVE_CLIENTS_HINT}",
    ),
    messages.DISK_IS_FULL: (
        Fault.STOPPED,
        f"{FREE_SPACE}; check the inodes too (df -i)",
    ),
    messages.DATA_IS_NEWER: (
        Fault.UNCLEAR,
        "its data is from a newer etcd: set cluster.version back to that release",
    ),
    messages.MEMBER_MISMATCH: (
        Fault.UNCLEAR,
        "the members in config.yaml differ from the cluster's; to list the cluster's"
        " members: `inv members`",
    ),
    messages.INVALID_SETTING: (
        Fault.MISCONFIGURED,
        "correct it under cluster.settings in config.yaml, unless it was changed on"
        " the host",
    ),
    messages.FILE_IS_MISSING: (Fault.MISCONFIGURED, ""),
    "permission denied|operation not permitted": (
        Fault.STOPPED,
        "if etcd owns the file, security software on the host or chattr +i is blocking"
        " access; for SELinux: `restorecon -R /var/lib/etcd /etc/etcd`; to find other"
        " rules: `journalctl -k`",
    ),
}


@dataclass(frozen=True)
class ServiceFacts:
    """The facts about a host on which etcd is not serving."""

    active: str = "inactive"  # ActiveState from `systemctl show`
    # How the last process exited: success, exit-code, signal, oom-kill and so on.
    result: str = "success"
    exit_status: str = ""  # the exit code or signal number
    restarts: int = 0  # how often systemd has restarted it since it was last started
    failure: str = ""  # the error that etcd logged during its last start
    is_disabled: bool = False  # the unit does not start at boot
    is_new: bool = False  # nothing has ever been deployed
    lost_data: bool = False  # the host has been a member, but its data is missing
    lost_log: bool = False  # only the WAL is missing
    waits_for_disk: bool = False  # an etcd thread was blocked on I/O for about a second
    disk_error: bool = False  # reading the data causes an I/O error
    cannot_execute: bool = False  # the binary is on a noexec file system
    missing: tuple[str, ...] = ()  # required paths or accounts that do not exist
    # Another tool has replaced the configuration file, so the guard drop-in keeps etcd
    # from starting.
    replaced_conf: bool = False
    drop_ins: tuple[str, ...] = ()  # drop-in files that override the unit
    foreign_file: str = ""  # a file in the data directory that etcd does not own
    read_only: str = ""  # a directory with its data or WAL that is read-only
    free_bytes: int = WAL_FILE_SIZE
    has_old_wal: bool = False  # old WAL files exist that only our hard links keep
    port: str = ""  # a port that etcd needs but another process is using
    port_owner: str = ""  # that process or its unit
    runs: bool = False  # an etcd process exists
    # etcd responds to a query without a password. Logging in needs a quorum.
    responds: bool = False
    is_suspended: bool = False  # a signal or a debugger has stopped the process
    # Open files, such as "905 of 1024". Set only if etcd is so close to the limit that
    # it accepts no more connections.
    files: str = ""
    manager: str = ""  # the tool that runs the container, if any
    pods_stopped: bool = False  # a restore has moved the static pod manifests away
    assertion: str = ""  # the unit assertion that failed at the last start
    denial: str = ""  # the audit log line of an SELinux denial at the last start


def parse(rows: Sequence[Sequence[str]]) -> ServiceFacts | None:
    """Parse the report rows ``["service", NAME, VALUE]``; None if there are none."""
    facts = [(row[1], row[2]) for row in rows if row[0] == "service"]
    if not facts:
        return None
    known = dict(facts)
    free, size = map(int, known.get("room", "1 0").split())
    port, _, owner = known.get("port", "").partition(" ")
    journal = base64.b64decode(known.get("journal", "")).decode(errors="replace")
    failure = messages.explain_journal(journal)
    if "invalid_database" in known and not messages.is_damage(failure):
        failure = "invalid database"  # as etcd would report at its next start
    return ServiceFacts(
        active=known.get("ActiveState", "inactive"),
        result=known.get("Result", "success"),
        exit_status=known.get("ExecMainStatus", ""),
        restarts=int(known.get("NRestarts") or 0),
        failure=failure,
        is_disabled=known.get("UnitFileState") == "disabled",
        is_new="new" in known,
        lost_data="lost_data" in known,
        lost_log="lost_log" in known,
        waits_for_disk="waits_for_disk" in known,
        disk_error="disk_error" in known,
        cannot_execute="noexec" in known,
        missing=tuple(value for name, value in facts if name == "missing"),
        replaced_conf="replaced_conf" in known,
        drop_ins=tuple(
            path for name, path in facts if name == "drop_in" and path != paths.GUARD
        ),
        foreign_file=known.get("foreign", ""),
        read_only=known.get("read_only", ""),
        free_bytes=free * size if size else WAL_FILE_SIZE,
        has_old_wal="old_wal" in known,
        port=port,
        port_owner=owner,
        runs="runs" in known,
        responds="responds" in known,
        is_suspended="suspended" in known,
        files=known.get("files", ""),
        manager=known.get("manager", ""),
        pods_stopped="pods_stopped" in known,
        assertion=known.get("assertion", ""),
        denial=known.get("denial", ""),
    )


def find_cause(
    service: ServiceFacts,
    restore: RestoreState = NO_RESTORE,
    *,
    failure_prefix: str = "etcd fails to start: ",
) -> Cause:
    """Return the reason why etcd is not serving on a host.

    Current problems on the host take precedence over etcd's last error, whose cause may
    have been fixed since. ``failure_prefix`` is the text to put before that error.
    """
    cause = (
        _interrupted_restore(service, restore)
        or disk_problem(service)
        or _data_problem(service)
        or next(_host_problems(service), None)
    )
    if cause:
        return cause
    if service.failure:
        return _failure_cause(service, failure_prefix + service.failure)
    if outcome := _failed_result(service):
        message = f"etcd has failed ({outcome}), and the journal does not say why"
        return Cause(Fault.FAILING, message, FIND_ERROR)
    manager = service.manager and f" (run by {service.manager})"
    return Cause(Fault.STOPPED, f"etcd{manager} is not running")


def _failed_result(service: ServiceFacts) -> str:
    """Return how etcd ended if it failed by itself, or else ''."""
    if service.result == "exit-code":
        is_failure = service.exit_status not in ENDED_BY_SIGNAL
        return f"exit status {service.exit_status}" if is_failure else ""
    # Other tools' units time out while their member waits for a quorum.
    if service.result not in {"success", "timeout"}:
        return f"result {service.result}"
    # systemd resets the result before it runs the pre-start commands of a new attempt.
    is_retrying = service.result == "success" and service.active == "activating"
    return "systemd is restarting it" if is_retrying and service.restarts else ""


def _interrupted_restore(service: ServiceFacts, restore: RestoreState) -> Cause | None:
    # For pods, the task must have been `inv restore --from-member`, because
    # `inv recover` does not support them.
    if restore.blocked_by == paths.RECOVERY and not service.manager:
        return Cause(
            Fault.UNDECIDED,
            "recover was interrupted, so etcd cannot start",
            UNFINISHED_RECOVERY_HINT,
        )
    # The kubelet starts a pod as soon as its manifest is back, even if the restore is
    # unfinished.
    if service.pods_stopped or (restore.unfinished and not service.manager):
        return Cause(
            Fault.UNDECIDED,
            "a restore was interrupted, so etcd cannot start",
            UNFINISHED_RESTORE_HINT,
        )
    return None


def _data_problem(service: ServiceFacts) -> Cause | None:
    """Return a cause if the member's data is missing or unusable."""
    if service.is_new:
        cause = Cause(Fault.NEW, "nothing is deployed here")
    elif service.lost_data:
        cause = Cause(Fault.EMPTY, "its data directory is empty or not mounted")
    elif service.lost_log:
        cause = Cause(Fault.DAMAGED, LOST_WAL)
    elif messages.is_damage(service.failure):
        cause = Cause(Fault.DAMAGED, f"its data is damaged ({service.failure})")
    elif messages.is_data_loss(service.failure):
        message = f"it has lost part of its data ({service.failure})"
        cause = Cause(Fault.DAMAGED, message)
    else:
        return None
    return with_disk_fixes(cause, service)


def with_disk_fixes(cause: Cause, service: ServiceFacts) -> Cause:
    """Add the work that lets a host receive new data to the ``cause`` of its member."""
    if service.free_bytes < WAL_FILE_SIZE:
        cause = replace(cause, fix=FREE_SPACE)
    if directory := service.read_only:
        message = f"{cause.message}, and {directory} is read-only"
        cause = replace(cause, message=message, kind="read-only")
        cause = _with_remount(cause, directory)
    return cause


def _with_remount(cause: Cause, directory: str) -> Cause:
    target = f"$(findmnt -n -o TARGET -T {shlex.quote(directory)})"
    return replace(
        cause,
        command=f"mount -o remount,rw {target}",
        caution="unless the kernel log shows disk errors",
    )


def _host_problems(service: ServiceFacts) -> Iterator[Cause]:
    """Yield each other problem on the host, in order of priority."""
    if service.cannot_execute:
        yield Cause(
            Fault.STOPPED,
            f"etcd cannot start, because {paths.RELEASES} is mounted with noexec",
            "remove that option from /etc/fstab",
            f"mount -o remount,exec $(findmnt -n -o TARGET -T {paths.RELEASES})",
        )
    if service.missing:
        state = "etcd is running, but" if service.runs else "etcd is not running, and"
        yield Cause(Fault.MISCONFIGURED, f"{state} {service.missing[-1]} is missing")
    if service.runs:
        yield _unresponsive_cause(service)
    if service.replaced_conf:
        yield Cause(
            Fault.MISCONFIGURED,
            f"etcd cannot start: another tool has replaced {paths.CONF}",
        )
    if service.read_only:
        message = f"etcd is not running, and {service.read_only} is read-only"
        yield _with_remount(Cause(Fault.BAD_DISK, message), service.read_only)
    if service.free_bytes < WAL_FILE_SIZE:
        left = format_size(service.free_bytes)
        message = f"etcd is not running, and {paths.STATE_DIR} has only {left} left"
        if service.has_old_wal:
            message += "; the start task deletes old WAL files that etcd does not need"
        yield Cause(Fault.STOPPED, message, "" if service.has_old_wal else FREE_SPACE)
    if service.port:
        what = f"port {service.port}, which etcd needs, is in use by"
        message = f"{what} {service.port_owner}"
        # No command: the owner may be a live etcd, or be started by another unit.
        yield Cause(Fault.STOPPED, message, "free that port permanently")
    # The start task corrects the ownership.
    if service.foreign_file and CANNOT_OPEN in (service.failure or CANNOT_OPEN):
        yield Cause(
            Fault.STOPPED,
            f"etcd is not running, and does not own {service.foreign_file}",
        )
    if service.denial:
        yield _selinux_denial(service.denial)
    if service.assertion:
        yield Cause(
            Fault.STOPPED,
            "etcd is not running, because an assertion in its unit failed at the last"
            f" start ({service.assertion})",
            "make sure that the assertion holds",
        )
    if service.result in {"signal", "core-dump", "oom-kill"}:
        is_crash = service.result == "core-dump" or service.restarts > 0
        fault = Fault.FAILING if is_crash else Fault.STOPPED
        if service.exit_status == KILLED:
            yield Cause(
                fault,
                "etcd was killed, probably because the host has too little memory",
                command="journalctl -k -g 'out of memory'",
            )
        yield Cause(
            fault,
            f"etcd was terminated by signal {service.exit_status}",
            command="journalctl -u etcd -e",
        )


def _selinux_denial(line: str) -> Cause:
    """Return the cause for an SELinux denial in the audit log.

    ``line`` looks like this: avc: denied { read } for comm="systemd" name="wal"
    tcontext=...
    """
    fields = dict(re.findall(r'(\w+)="?([^"\s]+)', line))
    access = line.partition("{")[2].partition("}")[0].strip()
    program = fields.get("comm", "etcd").strip("()")
    target = fields.get("path") or fields.get("name") or fields.get("tclass")
    message = (
        f"etcd cannot start: SELinux denied {program} '{access}' access to {target},"
        f" which has the label {fields.get('tcontext')}"
    )
    # The unit that deploy installs does not make systemd follow a symlink.
    if program == "systemd" and target in {"wal", "log"}:
        return Cause(Fault.MISCONFIGURED, message)
    return Cause(
        Fault.STOPPED,
        message,
        "list all denials with ausearch -m avc",
        f"restorecon -R {paths.RELEASES} {paths.CONF_DIR} {paths.STATE_DIR}",
    )


def disk_problem(service: ServiceFacts) -> Cause | None:
    """Return a cause if the disk itself is hung or has failed."""
    if service.waits_for_disk:
        return Cause(
            Fault.BAD_DISK,
            "etcd is waiting for its disk, which is hung, frozen or far too slow",
            "repair the disk, because a restart does not help",
        )
    if service.disk_error:
        return Cause(Fault.BAD_DISK, "its disk has failed", REPAIR_DISK)
    return None


def host_command_hint(command: str, then: str) -> str:
    """Return a hint to run ``command`` on the host, followed by the task ``then``."""
    return f"on the host: `{command}`; then {then}"


def drop_in_reason(path: str, name: str) -> Reason:
    """Report that the drop-in ``path`` overrides the unit of a running member."""
    return Reason(
        f"{path} overrides the etcd unit; first move what you need from it into"
        " cluster.unit or cluster.settings, and deploy that",
        host_command_hint(_remove_drop_in(path), "`inv restart`"),
        name,
    )


def _remove_drop_in(path: str) -> str:
    """Return a command that disables a drop-in without deleting it.

    Renaming is enough, because systemd reads only files that end in .conf.
    """
    return f"mv {path} {path}.off && systemctl daemon-reload"


def _unresponsive_cause(service: ServiceFacts) -> Cause:
    if service.is_suspended:
        return Cause(Fault.HUNG, NOT_RESPONDING)
    if service.active != "active":
        last = f"; its last message: {service.failure}" if service.failure else ""
        return Cause(Fault.WAITING, f"etcd has started but is not ready yet{last}")
    if service.files:
        return Cause(
            Fault.HUNG,
            f"{NOT_RESPONDING}: it has {service.files} files open and accepts no more"
            " connections; if clients need that many, raise LimitNOFILE in"
            " cluster.unit",
        )
    return Cause(Fault.HUNG, NOT_RESPONDING)


def _failure_cause(service: ServiceFacts, message: str) -> Cause:
    """Return the cause for the error that etcd logged at its last start."""
    known = next((key for key in FAILURES if re.search(key, service.failure)), "")
    may_be_drop_in = known in {"", messages.INVALID_SETTING, messages.EXEC_DENIED}
    is_crash = service.failure.startswith(messages.GO_CRASH)
    if service.drop_ins and may_be_drop_in and not is_crash:
        path = service.drop_ins[-1]
        message += f"; {path} overrides its unit"
        fault = Fault.STOPPED if known else Fault.FAILING
        return Cause(fault, message, command=_remove_drop_in(path))
    fault, fix = FAILURES.get(known, (Fault.FAILING, CORRECT_ERROR))
    return Cause(fault, message, fix)
