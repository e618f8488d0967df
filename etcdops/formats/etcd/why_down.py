"""Diagnose why etcd is not serving on a host, and recommend a command.

etcd-status.sh collects the facts. All tasks use this module, so that they describe a
failure in the same words.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from etcdops import paths
from etcdops.errors import Reason
from etcdops.formats.etcd import messages
from etcdops.formats.etcd.restore_state import (
    NO_RESTORE,
    UNFINISHED_RESTORE_HINT,
    RestoreState,
)
from etcdops.output import format_size

START = messages.START
DEPLOY = "`inv deploy`"
# etcd needs this many free bytes to create a new WAL file.
WAL_FILE_SIZE = 64_000_000
CANNOT_OPEN = "permission denied"  # etcd's error for a file owned by another user
LOST_WAL = "its WAL files are missing, so etcd must not start"
KILLED = "9"  # SIGKILL
# The commands that inspect etcd's container, for each tool that can run it.
CONTAINER_COMMANDS = {
    "kubeadm": "`crictl ps --all --name etcd`; `journalctl -u kubelet`",
    "Docker": "`docker ps --all`",
    "Podman": "`podman ps --all`",
}


class DeployHint(str):
    """The hint for a cause that `inv deploy` removes, but `inv start` does not."""


@dataclass(frozen=True)
class ServiceFacts:
    """The facts about a host on which etcd is not serving."""

    active: str = "inactive"  # ActiveState from `systemctl show`
    # How the last process exited: success, exit-code, signal, oom-kill and so on.
    result: str = "success"
    exit_status: str = ""  # the exit code or signal number
    failure: str = ""  # the error that etcd logged during its last start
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
    read_only: bool = False  # the file system with the data is read-only
    free_bytes: int = WAL_FILE_SIZE
    has_old_wal: bool = False  # old WAL files exist that only our hard links keep
    port: str = ""  # a port that etcd needs but another process is using
    port_owner: str = ""  # that process or its unit
    runs: bool = False  # an etcd process exists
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
    return ServiceFacts(
        active=known.get("ActiveState", "inactive"),
        result=known.get("Result", "success"),
        exit_status=known.get("ExecMainStatus", ""),
        failure=messages.explain_journal(journal),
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
        read_only="read_only" in known,
        free_bytes=free * size if size else WAL_FILE_SIZE,
        has_old_wal="old_wal" in known,
        port=port,
        port_owner=owner,
        runs="runs" in known,
        files=known.get("files", ""),
        manager=known.get("manager", ""),
        pods_stopped="pods_stopped" in known,
        assertion=known.get("assertion", ""),
        denial=known.get("denial", ""),
    )


def find_cause(
    service: ServiceFacts,
    name: str,
    restore: RestoreState = NO_RESTORE,
    *,
    failure_prefix: str = "etcd fails to start: ",
    start: str = START,
) -> Reason:
    """Return the reason why etcd is not serving on the host of member ``name``.

    Current problems on the host take precedence over etcd's last error, whose cause may
    have been fixed since.

    Args:
        failure_prefix: The text to put before etcd's own error.
        start: The command that hints recommend for starting etcd.
    """
    for message, hint in _causes(service, name, restore, start):
        return Reason(message, hint, name)
    if service.failure:
        message, hint = _failure_cause(service, name, start)
        return Reason(failure_prefix + message, hint, name)
    return Reason("etcd is not running", start, name)


def _causes(
    service: ServiceFacts, name: str, restore: RestoreState, start: str
) -> Iterator[tuple[str, str]]:
    """Yield a message and a hint for each problem on the host, in order of priority."""
    # For pods, the task must have been `inv restore MEMBER`, because `inv recover` does
    # not support them.
    if restore.blocked_by == paths.RECOVERY and not service.manager:
        yield (
            "recover was interrupted, so etcd cannot start",
            "continue with: `inv recover`",
        )
    # The kubelet starts a pod as soon as its manifest is back, even if the restore is
    # unfinished.
    if service.pods_stopped or (restore.unfinished and not service.manager):
        yield (
            "a restore was interrupted, so etcd cannot start",
            UNFINISHED_RESTORE_HINT,
        )
    if service.manager and service.failure and not service.runs:
        what = f"etcd (run by {service.manager}) fails to start"
        yield f"{what}: {service.failure}", f"`inv logs {name} --errors`"
    if service.manager:
        remedy = CONTAINER_COMMANDS.get(service.manager, "inspect its container")
        yield (
            f"etcd (run by {service.manager}) is not responding",
            f"on the host: {remedy}",
        )
    if problem := disk_problem(service, name, start):
        yield problem
    if service.is_new:
        yield "nothing is deployed here", DeployHint(DEPLOY)
    if service.lost_data:
        yield (
            "its data directory is empty or not mounted, so etcd cannot start",
            f"mount its disk, then {start}",
        )
    if service.lost_log:
        yield LOST_WAL, f"`inv replace-member {name}`"
    if service.cannot_execute:
        mount = f"mount -o remount,exec $(findmnt -n -o TARGET -T {paths.RELEASES})"
        yield (
            f"etcd cannot start, because {paths.RELEASES} is mounted with noexec",
            f"remove that option from /etc/fstab; {host_command_hint(mount, start)}",
        )
    if service.missing:
        state = "etcd is running, but" if service.runs else "etcd is not running, and"
        yield f"{state} {service.missing[-1]} is missing", DeployHint(DEPLOY)
    if service.runs:
        yield _unresponsive_cause(service, name, start)
    if service.replaced_conf:
        yield (
            f"etcd cannot start: another tool has replaced {paths.CONF}",
            DeployHint(DEPLOY),
        )
    directory = paths.STATE_DIR
    if service.read_only:
        mount = f"mount -o remount,rw $(findmnt -n -o TARGET -T {directory})"
        remedy = (
            f"{host_command_hint(mount, start)}; if its disk has failed,"
            f" {replace_host_hint(name)}"
        )
        yield f"etcd is not running, and {directory} is read-only", remedy
    if service.free_bytes < WAL_FILE_SIZE:
        left = f"only {format_size(service.free_bytes)} left"
        remedy = f"free some space, then {start}"
        if service.has_old_wal:
            remedy = f"to delete the old WAL files that etcd does not need: {start}"
        yield f"etcd is not running, and {directory} has {left}", remedy
    if service.port:
        stop = f"systemctl stop {service.port_owner}"
        if process := re.search(r"\(pid (\d+)\)", service.port_owner):
            stop = f"kill {process[1]}"
        what = f"port {service.port}, which etcd needs, is in use by"
        yield f"{what} {service.port_owner}", host_command_hint(stop, start)
    if service.foreign_file and CANNOT_OPEN in (service.failure or CANNOT_OPEN):
        yield (
            f"etcd is not running, and does not own {service.foreign_file}",
            f"to fix the ownership: {start}",
        )
    if service.denial:
        yield _selinux_denial(service.denial, start)
    if service.assertion:
        yield (
            "etcd is not running, because an assertion in its unit failed at the last"
            f" start ({service.assertion})",
            f"once the assertion holds: {start}",
        )
    if service.result in {"signal", "core-dump", "oom-kill"}:
        if service.exit_status == KILLED:
            yield (
                "etcd was killed, probably because the host has too little memory",
                host_command_hint("journalctl -k -g 'out of memory'", start),
            )
        yield (
            f"etcd was terminated by signal {service.exit_status}",
            host_command_hint("journalctl -u etcd -e", start),
        )


def _selinux_denial(line: str, start: str) -> tuple[str, str]:
    """Return a message and a hint for an SELinux denial in the audit log.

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
    if program == "systemd" and target in {"wal", "log"}:
        return message, DeployHint(
            f"to install a unit that does not make systemd follow a symlink: {DEPLOY}"
        )
    relabel = f"restorecon -R {paths.RELEASES} {paths.CONF_DIR} {paths.STATE_DIR}"
    return (
        message,
        f"{host_command_hint(relabel, start)}; to list all denials: `ausearch -m avc`",
    )


def disk_problem(
    service: ServiceFacts, name: str, start: str = START
) -> tuple[str, str] | None:
    """Return a message and a hint if the disk itself is hung or has failed."""
    if service.waits_for_disk:
        return (
            "etcd is waiting for its disk, which is hung, frozen or far too slow",
            f"a restart does not help: repair the disk, or {replace_host_hint(name)}",
        )
    if service.disk_error:
        hint = messages.REPAIR_DISK_HINT.format(name=name, start=start)
        return "its disk has failed", hint
    return None


def replace_host_hint(name: str) -> str:
    return messages.REPLACE_HOST_HINT.format(name=name)


def host_command_hint(command: str, then: str) -> str:
    """Return a hint to run ``command`` on the host, followed by the task ``then``."""
    return f"on the host: `{command}`; then {then}"


def drop_in_reason(path: str, name: str) -> Reason:
    """Report that the drop-in ``path`` overrides the unit of a running member."""
    return Reason(
        f"{path} overrides the etcd unit; move what you need from it into"
        " cluster.unit or cluster.settings",
        host_command_hint(_remove_drop_in(path), "`inv restart`"),
        name,
    )


def _remove_drop_in(path: str) -> str:
    """Return a command that disables a drop-in without deleting it.

    Renaming is enough, because systemd reads only files that end in .conf.
    """
    return f"mv {path} {path}.off && systemctl daemon-reload"


def _unresponsive_cause(
    service: ServiceFacts, name: str, start: str
) -> tuple[str, str]:
    if service.active != "active":
        last = f"; its last message: {service.failure}" if service.failure else ""
        remedy = messages.find_hint(service.failure, name, start) or start
        return f"etcd has started but is not ready yet{last}", remedy
    if service.files:
        return (
            f"etcd is running but not responding: it has {service.files} files open"
            " and accepts no more connections",
            f"to restart it: {start}; if clients need that many connections, raise"
            " LimitNOFILE in cluster.unit",
        )
    return "etcd is running but not responding", f"to restart it: {start}"


def _failure_cause(service: ServiceFacts, name: str, start: str) -> tuple[str, str]:
    message = service.failure
    hint = messages.find_hint(service.failure, name, start)
    is_setting = re.search(messages.INVALID_SETTING, service.failure)
    is_forbidden = re.search(messages.EXEC_DENIED, service.failure)
    if service.drop_ins and (is_setting or is_forbidden or not hint):
        path = service.drop_ins[-1]
        remedy = host_command_hint(_remove_drop_in(path), start)
        return f"{message}; {path} overrides its unit", remedy
    return message, hint or start
