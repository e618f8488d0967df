"""Diagnosis of why etcd is not serving on a host, and the suggested remedy."""

import base64
import json
import os
import re
import socket
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from etcdops import host_scripts, paths
from etcdops.formats.etcd.messages import is_damage
from etcdops.formats.etcd.why_down import Cause, Fault, ServiceFacts, find_cause, parse
from etcdops.remote.hosts.script_report import Report
from tests.support.fake_journal import service_with_journal
from tests.support.fakes.hosts import FakeHosts

pytestmark = pytest.mark.linux

DROP_IN = "/etc/systemd/system/etcd.service.d/override.conf"
FORBIDDEN = "Failed at step EXEC spawning /usr/local/bin/etcd: Operation not permitted"
SHADOWED = "environment variable is shadowed by corresponding command-line flag"

# The facts, the fault, and the message followed by the manual work.
CAUSES: dict[str, tuple[dict[str, Any], Fault, str]] = {
    "stopped": ({}, Fault.STOPPED, "etcd is not running"),
    "new": ({"is_new": True}, Fault.NEW, "nothing is deployed here"),
    "an assertion has failed": (
        {"assertion": "AssertPathExists=/mnt/disk"},
        Fault.STOPPED,
        "etcd is not running, because an assertion in its unit failed at the last"
        " start (AssertPathExists=/mnt/disk); make sure that the assertion holds",
    ),
    "SELinux keeps systemd from the link to the log": (
        {
            "assertion": "its guard",
            "denial": 'avc:  denied  { read } for  pid=1 comm="systemd" name="wal"'
            " tcontext=system_u:object_r:default_t:s0 tclass=lnk_file permissive=0",
        },
        Fault.MISCONFIGURED,
        "etcd cannot start: SELinux denied systemd 'read' access to wal, which has"
        " the label system_u:object_r:default_t:s0",
    ),
    "a file is gone": (
        {"missing": ("/etc/etcd/etcd.conf",)},
        Fault.MISCONFIGURED,
        "etcd is not running, and /etc/etcd/etcd.conf is missing",
    ),
    "etcdctl is gone": (
        {"missing": ("/usr/local/bin/etcdctl",), "runs": True},
        Fault.MISCONFIGURED,
        "etcd is running, but /usr/local/bin/etcdctl is missing",
    ),
    "hangs": (
        {"runs": True, "active": "active"},
        Fault.HUNG,
        "etcd is running but not responding",
    ),
    "too many connections": (
        {"runs": True, "active": "active", "files": "905 of 1024"},
        Fault.HUNG,
        "etcd is running but not responding: it has 905 of 1024 files open and"
        " accepts no more connections; if clients need that many, raise LimitNOFILE"
        " in cluster.unit",
    ),
    "waits for its peers": (
        {"runs": True, "active": "activating", "failure": "prober failed"},
        Fault.WAITING,
        "etcd has started but is not ready yet; its last message: prober failed",
    ),
    "tries again with damaged data": (
        {"runs": True, "active": "activating", "failure": "crc mismatch"},
        Fault.DAMAGED,
        "its data is damaged (crc mismatch)",
    ),
    "full disk": (
        {"free_bytes": 47_000_000, "failure": "no space left on device"},
        Fault.STOPPED,
        "etcd is not running, and /var/lib/etcd has only 44.8 MiB left; free some"
        " space, but delete none of etcd's files",
    ),
    "full disk, with old files of the log": (
        {"free_bytes": 0, "has_old_wal": True},
        Fault.STOPPED,
        "etcd is not running, and /var/lib/etcd has only 0 B left; the start task"
        " deletes old WAL files that etcd does not need",
    ),
    "read-only disk": (
        {"read_only": "/var/lib/etcd"},
        Fault.BAD_DISK,
        "etcd is not running, and /var/lib/etcd is read-only; `mount -o remount,rw"
        " $(findmnt -n -o TARGET -T /var/lib/etcd)`",
    ),
    "disk hangs": (
        {"runs": True, "active": "active", "waits_for_disk": True},
        Fault.BAD_DISK,
        "etcd is waiting for its disk, which is hung, frozen or far too slow;"
        " repair the disk, because a restart does not help",
    ),
    "disk has failed, so that the data seems to be gone": (
        {"disk_error": True, "lost_data": True},
        Fault.BAD_DISK,
        "its disk has failed; it needs a working disk (journalctl -k shows the errors):"
        " docs/members.md#change-a-members-disk",
    ),
    "log is gone": (
        {"lost_log": True},
        Fault.DAMAGED,
        "its WAL files are missing, so etcd must not start",
    ),
    "noexec": (
        {"cannot_execute": True, "missing": ("the program of etcd 3.6.16",)},
        Fault.STOPPED,
        "etcd cannot start, because /opt/etcd is mounted with noexec; remove that"
        " option from /etc/fstab; `mount -o remount,exec $(findmnt -n -o TARGET -T"
        " /opt/etcd)`",
    ),
    "security software": (
        {"failure": FORBIDDEN},
        Fault.STOPPED,
        f"etcd fails to start: {FORBIDDEN}; allow etcd in the host's security"
        " software; for fapolicyd, after each upgrade: `fapolicyd-cli --file add"
        " /opt/etcd/ && fapolicyd-cli --update`; for SELinux: `restorecon -R"
        " /opt/etcd`; to find the AppArmor profile: `journalctl -k`",
    ),
    "files of root": (
        {"foreign_file": "/var/lib/etcd/default.etcd/member/snap/db"},
        Fault.STOPPED,
        "etcd is not running, and does not own"
        " /var/lib/etcd/default.etcd/member/snap/db",
    ),
    "files of root, and another error": (
        {"foreign_file": "/var/lib/etcd/x", "failure": "unknown name"},
        Fault.FAILING,
        "etcd fails to start: unknown name; correct that error; see"
        " docs/runbook.md#if-a-command-does-not-help",
    ),
    "its port is taken by a service": (
        {"port": "2380", "port_owner": "other.service"},
        Fault.STOPPED,
        "port 2380, which etcd needs, is in use by other.service; free that port"
        " permanently",
    ),
    "its port is taken by a program": (
        {"port": "2380", "port_owner": "nc (pid 12)"},
        Fault.STOPPED,
        "port 2380, which etcd needs, is in use by nc (pid 12); free that port"
        " permanently",
    ),
    "a drop-in has a flag": (
        {"failure": SHADOWED, "drop_ins": (DROP_IN,), "result": "exit-code"},
        Fault.STOPPED,
        f"etcd fails to start: {SHADOWED}; {DROP_IN} overrides its unit; `mv"
        f" {DROP_IN} {DROP_IN}.off && systemctl daemon-reload`",
    ),
    "a drop-in has a limit": (
        {"failure": "limit is too low", "drop_ins": (DROP_IN,), "result": "exit-code"},
        Fault.FAILING,
        f"etcd fails to start: limit is too low; {DROP_IN} overrides its unit; `mv"
        f" {DROP_IN} {DROP_IN}.off && systemctl daemon-reload`",
    ),
    "killed": (
        {"result": "signal", "exit_status": "9", "failure": "prober failed"},
        Fault.STOPPED,
        "etcd was killed, probably because the host has too little memory;"
        " `journalctl -k -g 'out of memory'`",
    ),
    "crashed": (
        {"result": "core-dump", "exit_status": "11"},
        Fault.FAILING,
        "etcd was terminated by signal 11; `journalctl -u etcd -e`",
    ),
    "killed at every start": (
        {"result": "oom-kill", "exit_status": "9", "restarts": 4},
        Fault.FAILING,
        "etcd was killed, probably because the host has too little memory;"
        " `journalctl -k -g 'out of memory'`",
    ),
    "fails, and logs elsewhere": (
        {"result": "exit-code", "exit_status": "1"},
        Fault.FAILING,
        "etcd has failed (exit status 1), and the journal does not say why; find the"
        " error in etcd's own log file, if it has one, and correct it",
    ),
    "damaged, on a read-only disk": (
        {"failure": "invalid database", "read_only": "/my wal"},
        Fault.DAMAGED,
        "its data is damaged (invalid database), and /my wal is read-only; `mount -o"
        " remount,rw $(findmnt -n -o TARGET -T '/my wal')`",
    ),
    "suspended while starting": (
        {"runs": True, "active": "activating", "is_suspended": True},
        Fault.HUNG,
        "etcd is running but not responding",
    ),
}


@pytest.mark.parametrize(("known", "fault", "text"), CAUSES.values(), ids=CAUSES.keys())
def test_cause_and_hint_match_the_service_facts(
    known: dict[str, Any], fault: Fault, text: str
) -> None:
    cause = find_cause(ServiceFacts(**known))
    parts = [cause.message, cause.fix, cause.command and f"`{cause.command}`"]
    assert (cause.fault, "; ".join(filter(None, parts))) == (fault, text)


@pytest.mark.parametrize(
    ("known", "fault"),
    [
        ({"result": "start-limit-hit"}, Fault.FAILING),
        ({"result": "protocol"}, Fault.FAILING),
        ({"active": "activating", "restarts": 3}, Fault.FAILING),
        ({"failure": "fatal error: x", "drop_ins": (DROP_IN,)}, Fault.FAILING),
        ({"failure": "write db: input/output error"}, Fault.BAD_DISK),
        ({"restarts": 3}, Fault.STOPPED),
        ({"result": "timeout", "active": "activating", "restarts": 3}, Fault.STOPPED),
        ({"result": "exit-code", "exit_status": "143"}, Fault.STOPPED),
        ({"runs": True, "active": "activating", "restarts": 3}, Fault.WAITING),
    ],
)
def test_only_a_failure_of_etcd_itself_is_a_crash(known, fault):
    assert find_cause(ServiceFacts(**known)).fault is fault


@pytest.mark.parametrize(
    ("cause", "hint"),
    [
        (Cause(Fault.DAMAGED, ""), "for the repair steps: `inv status`"),
        (
            Cause(Fault.STOPPED, "", "edit it", "mount -a"),
            "edit it; on the host: `mount -a`; then `inv status`",
        ),
        (
            Cause(Fault.BAD_DISK, "", command="mount -a", caution="unless it fails"),
            "on the host, unless it fails: `mount -a`; then `inv status`",
        ),
        (Cause(Fault.MISCONFIGURED, ""), "`inv deploy`"),
        (Cause(Fault.MISCONFIGURED, "", "edit it"), "edit it; then `inv deploy`"),
    ],
)
def test_hint_lists_the_manual_work_before_the_task(cause: Cause, hint: str) -> None:
    assert cause.hint == hint


FAILED = '{"level":"panic","msg":"failed to open database","error":"invalid database"}'
WHY = "failed to open database: invalid database"
PARTED = '{"level":"info","msg":"failed to detect","error":"no default route"}'
ENDED = [
    "etcd.service: Main process exited, code=exited, status=2/INVALIDARGUMENT",
    "etcd.service: Failed with result 'exit-code'.",
    "Failed to start etcd.service - etcd.",
]
STARTING, STARTED = "Starting etcd.service - etcd...", "Started etcd.service - etcd."
TRACE = ["goroutine 1 [running]:", "main.main()", "\t/go/main.go:1 +0x1"]


@pytest.mark.parametrize(
    ("state", "result", "journal", "failure"),
    [
        ("activating", "exit-code", [STARTING, FAILED, *TRACE, *ENDED], WHY),
        ("activating", "exit-code", [STARTING, FAILED, *ENDED, STARTING], WHY),
        ("activating", "exit-code", [STARTING, FAILED, *ENDED, STARTING, STARTED], ""),
        ("activating", "exit-code", [STARTING, STARTED, FAILED, *ENDED], WHY),
        ("inactive", "exit-code", [STARTING, FAILED, *ENDED], WHY),
        ("inactive", "success", [STARTING, FAILED, *ENDED], ""),
        ("activating", "signal", [STARTING, PARTED], ""),
    ],
    ids=[
        "it fails again and again",
        "the next try has begun",
        "it has served since",
        "it was up",
        "it was stopped after that",
        "it was stopped later",
        "it says nothing that matters",
    ],
)
def test_last_failure_is_reported_only_while_relevant(
    tmp_path: Path, state: str, result: str, journal: list[str], failure: str
) -> None:
    shown = [f"ActiveState={state}", f"Result={result}", "MainPID=0"]
    for program, output in {"systemctl": shown, "journalctl": journal}.items():
        lines = ("#!/bin/sh", "cat <<'END'", *output, "END", "")
        (tmp_path / program).write_text("\n".join(lines))
        (tmp_path / program).chmod(0o755)
    env = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "QUERIES": "", "WAIT": "1"}
    argv = ["sh", "-c", host_scripts.SERVICE_STATUS.text]
    done = subprocess.run(
        argv, capture_output=True, text=True, env=env, timeout=60, check=True
    )
    service = parse(Report(done.stdout).rows)
    assert service and service.failure == failure


PERMISSION = '{"level":"warn","msg":"check file permission","error":"is 0755"}'
REFUSED = '{"level":"warn","msg":"failed hash kv request","error":"refused"}'
FAULT = ["fatal error: fault", "[signal SIGBUS: bus error code=0x2 addr=0x7f]"]
RAFT_PANIC = "panic: tocommit(81) is out of range [lastIndex(3)]"
CRASHES = {
    "a later line has a keyword": ([STARTING, *FAULT], FAULT[0]),
    "a long trace": ([STARTING, *FAULT, *["", *TRACE] * 1000, *ENDED], FAULT[0]),
    "a warning with an error": ([STARTING, REFUSED, RAFT_PANIC], RAFT_PANIC),
    "the panic omits the error": ([STARTING, FAILED, "panic: failed to open"], WHY),
    "only a routine warning": ([STARTING, PERMISSION, *ENDED], ""),
    "before the last start": ([STARTING, *FAULT, *ENDED, STARTING, STARTED], ""),
    "a unit that only logs its starts": ([STARTED, *FAULT, *ENDED, STARTED], ""),
    "the last start of such a unit": ([STARTED, FAILED, STARTED, *FAULT], FAULT[0]),
}


@pytest.mark.parametrize(("journal", "failure"), CRASHES.values(), ids=CRASHES)
def test_crash_is_explained_by_its_most_severe_line(tmp_path, journal, failure):
    assert service_with_journal(tmp_path, "\n".join(journal)).failure == failure


def test_crash_of_a_pod_is_found_before_a_long_trace(fake_hosts: FakeHosts) -> None:
    host = fake_hosts["etcd01"]
    host.put(paths.ADOPTED, f"MANAGER=kubeadm\nDATA_DIR={paths.STATE_DIR}\n")
    lines = [*FAULT, *["", *TRACE] * 300]
    host.put(
        f"/var/log/pods/kube-system_etcd-etcd01_{'0a' * 16}/etcd/0.log",
        "".join(f"2026-12-20T14:31:02Z stderr F {line}\n" for line in lines),
    )
    assert service_on(fake_hosts).failure == FAULT[0]


@pytest.mark.parametrize("directory", ["", "/default.etcd/member/wal"])
def test_read_only_data_or_wal_directory_is_reported(fake_hosts, directory):
    host = fake_hosts["etcd01"]
    host.put(f"{paths.DATA_DIR}/member/wal/0.wal")
    assert not service_on(fake_hosts).read_only
    host.path(paths.STATE_DIR + directory).chmod(0o500)
    assert service_on(fake_hosts).read_only == paths.STATE_DIR + directory


@pytest.mark.parametrize("is_main", [True, False])
def test_port_owner_is_a_unit_only_for_its_main_process(
    tmp_path: Path, is_main: bool
) -> None:
    """A program started from a login session may be in the cgroup of ssh.service."""
    cgroup = tmp_path / "cgroup"
    cgroup.write_text("0::/system.slice/ssh.service\n")
    own = os.getpid()
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        fakes = {
            "systemctl": f"""case $2 in
                ssh.service) echo {own if is_main else 1} ;;
                *) echo ActiveState=failed Result=exit-code ;; esac""",
            "journalctl": f"echo 'listen tcp :{port}: bind: address already in use'",
        }
        for program, text in fakes.items():
            (tmp_path / program).write_text(f"#!/bin/sh\n{text}\n")
            (tmp_path / program).chmod(0o755)
        script = host_scripts.SERVICE_STATUS.text.replace(
            "/proc/$each/cgroup", str(cgroup)
        )
        env = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "QUERIES": "", "WAIT": "1"}
        done = subprocess.run(
            ["sh", "-c", script], capture_output=True, text=True, env=env, timeout=60
        )
    service = parse(Report(done.stdout).rows)
    name = Path(f"/proc/{own}/comm").read_text().strip()
    assert service and service.port == str(port)
    assert service.port_owner == ("ssh.service" if is_main else f"{name} (pid {own})")


def test_adopted_etcd_is_inspected_through_its_own_unit(tmp_path: Path) -> None:
    record = tmp_path / "adopted.conf"
    record.write_text("UNIT=my-etcd.service\n")
    systemctl = tmp_path / "systemctl"
    systemctl.write_text('#!/bin/sh\necho "ActiveState=$2"\n')
    systemctl.chmod(0o755)
    drop_in = tmp_path / "my-etcd.service.d/flags.conf"
    drop_in.parent.mkdir()
    drop_in.touch()
    script = host_scripts.SERVICE_STATUS.text.replace(
        "/etc/etcd/adopted.conf", str(record)
    )
    script = script.replace("/etc/systemd/system", str(tmp_path))
    env = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "QUERIES": "", "WAIT": "1"}
    done = subprocess.run(
        ["sh", "-c", script], capture_output=True, text=True, env=env, timeout=60
    )
    service = parse(Report(done.stdout).rows)
    assert service and service.active == "my-etcd.service"
    assert service.drop_ins == ()  # so no hint suggests removing it


def test_service_facts_are_parsed() -> None:
    journal = json.dumps({"level": "fatal", "msg": "no"})
    encoded = base64.b64encode(journal.encode()).decode()
    facts = {
        "room": "11500 4096",
        "Result": "signal",
        "ExecMainStatus": "9",
        "runs": "yes",
        "files": "905 of 1024",
        "port": "2380 nc (pid 12)",
        "journal": encoded,
    }
    service = parse([["service", *fact] for fact in facts.items()])
    assert service
    assert (service.free_bytes, service.runs) == (47_104_000, True)
    assert (service.result, service.exit_status) == ("signal", "9")
    assert service.files == "905 of 1024"
    assert (service.port, service.port_owner) == ("2380", "nc (pid 12)")
    assert service.failure == "no"
    assert parse([["answer", "health", ""]]) is None


def reported(state: str, journal: str = "") -> ServiceFacts | None:
    """Return what etcd-status.sh reports for this systemd state and journal.

    The shell expands ``state``, and is limited to 100 open files.
    """
    program = f"""
    ulimit -n 100
    systemctl() {{ printf '%s\n' {state}; }}
    journalctl() {{ printf %s "$JOURNAL"; }}
    QUERIES= WAIT=1
    {host_scripts.SERVICE_STATUS.text}
    """
    done = subprocess.run(
        ["sh", "-c", program],
        env={"PATH": "/usr/bin:/bin", "JOURNAL": journal},
        capture_output=True,
        text=True,
        timeout=60,
        check=True,
    )
    return parse(Report(done.stdout).rows)


def service_on(fake_hosts: FakeHosts) -> ServiceFacts:
    script = host_scripts.SERVICE_STATUS.with_variables(QUERIES="", WAIT=1)
    service = parse(Report(fake_hosts.run().fleet["etcd01"].run(script).stdout).rows)
    assert service
    return service


def test_process_near_its_open_file_limit_is_reported() -> None:
    service = reported("ActiveState=active Result=success MainPID=$$")
    assert service and service.runs
    assert re.fullmatch("[0-9]+ of 100", service.files)


def test_register_dump_is_not_taken_as_the_failure() -> None:
    """Go prints the CPU registers last when a signal terminates the process."""
    state = "ActiveState=failed Result=exit-code ExecMainStatus=2 MainPID=0"
    trace = "created by main in goroutine 7\nrax    0xca\nrflags 0x286\ngs     0x0\n"
    service = reported(state, "Starting etcd\n" + trace)
    assert service
    assert (service.exit_status, service.failure) == ("2", "")


def test_error_ignored_by_systemd_does_not_hide_damage() -> None:
    state = "ActiveState=failed Result=exit-code ExecMainStatus=2 MainPID=0"
    journal = (
        "Starting etcd\n"
        "panic: assertion failed: Page expected to be: 67, but self identifies as 0\n"
        "etcd.service: Failed to kill control group /system.slice/etcd.service,"
        " ignoring: Input/output error\n"
    )
    service = reported(state, journal)
    assert service
    assert is_damage(service.failure)


@pytest.mark.parametrize(
    ("time", "program", "permissive", "is_named"),
    [
        (1767225600, "(etcd)", 0, True),
        (1767222000, "(etcd)", 0, False),
        (1767225600, "httpd", 0, False),
        (1767225600, "etcd", 1, False),
    ],
    ids=["at its last start", "an hour before", "of another program", "only logged"],
)
def test_only_relevant_selinux_denials_are_reported(
    fake_hosts: FakeHosts, time: int, program: str, permissive: int, is_named: bool
) -> None:
    denial = (
        f"type=AVC msg=audit({time}.123:45): avc:  denied  {{ execute }} for  pid=7"
        f' comm="{program}" name="etcd" tclass=file permissive={permissive}'
    )
    host = fake_hosts["etcd01"]
    host.put("/var/log/audit/audit.log", f"{denial}\n")
    host.program(
        "systemctl",
        "case $* in *AssertTimestamp*) echo Thu 2026-01-01 00:00:00 UTC ;;"
        " *) echo ActiveState=failed Result=exit-code MainPID=0 ;; esac",
    )
    service = service_on(fake_hosts)
    assert service.denial == (denial if is_named else "")


# The size of the file, the offsets of its intact meta pages, and the failure.
DATABASES = {
    "intact": (20480, [0, 4096], ""),
    "only the first meta page": (20480, [0], ""),
    "only the second meta page": (20480, [4096], ""),
    "only the second meta page, 64 KiB pages": (262144, [65536], ""),
    "not initialized yet": (0, [], ""),
    "no meta page": (20480, [], "invalid database"),
}


@pytest.mark.parametrize(
    ("size", "pages", "failure"), DATABASES.values(), ids=DATABASES
)
def test_database_is_invalid_only_without_any_meta_page(
    fake_hosts: FakeHosts, size: int, pages: list[int], failure: str
) -> None:
    content = bytearray(size)
    for page in pages:
        content[page + 16 : page + 20] = 0xED0CDAED.to_bytes(4, sys.byteorder)
    database = fake_hosts["etcd01"].path(f"{paths.DATA_DIR}/member/snap/db")
    database.parent.mkdir(parents=True)
    database.write_bytes(content)
    assert service_on(fake_hosts).failure == failure


@pytest.mark.parametrize(
    ("state", "is_suspended"),
    [("T (stopped)", True), ("t (tracing stop)", True), ("S (sleeping)", False)],
)
def test_suspended_process_is_reported(
    fake_hosts: FakeHosts, state: str, is_suspended: bool
) -> None:
    host = fake_hosts["etcd01"]
    pid = host.process("/usr/local/bin/etcd", ["etcd"])
    host.put(f"/proc/{pid}/fd/0")
    host.put(f"/proc/{pid}/status", f"Name:\tetcd\nState:\t{state}\n")
    host.program("systemctl", f"echo ActiveState=active Result=success MainPID={pid}")
    service = service_on(fake_hosts)
    assert (service.runs, service.is_suspended) == (True, is_suspended)
