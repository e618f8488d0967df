"""The ``upkeep.schedule`` and ``upkeep.unschedule`` tasks.

They manage two things on the control machine: a systemd timer for upkeep, and a service
for the WAL archiver. Root gets system units, and anyone else user units.
"""

import json
import os
import re
import shlex
import subprocess
import time
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path

from etcdops import local_files, paths
from etcdops.atomic_file import NewFile
from etcdops.config.notify_url import why_unreadable
from etcdops.config.settings import Config
from etcdops.errors import Locked, OpsError, Reason, UsageError
from etcdops.output import format_duration
from etcdops.recovery.repository.store_health import max_archive_lag
from etcdops.remote.hosts.backup_units import calendar, due_offset
from etcdops.remote.hosts.render import render
from etcdops.remote.runs.archiver_record import ArchiverRecord
from etcdops.remote.runs.local_units import LocalUnits, is_installed
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.service_environment import service_environment
from etcdops.remote.runs.steps import execute_plan

NOTHING_TO_DO = "nothing to do"
SYSTEMD = Path("/run/systemd/system")  # exists only if systemd is running
FIRST_ATTEMPT_TIMEOUT = 120  # seconds; the archiver may take a backup first
UNATTENDED_DOCS = "docs/upkeep.md#provide-credentials-to-the-timer"


def schedule(run: Run) -> None:
    """Install and start the units, or print crontab lines if there is no systemd."""
    config = run.config
    _require_installed_file()
    program = [str(paths.program()), "-f", str(config.path)]
    command = [*program, "upkeep"]
    follow = [*program, "backup", "--follow"]
    if not config.backup.keep.deletes_backups:
        run.ui.warn(
            "backup.keep is not set, so no backup is ever deleted, and the store will"
            " fill up"
        )
    if not config.backup.continuous:
        run.ui.line("WAL archiving is off, because backup.continuous is not set")
    if not local_files.is_dir(SYSTEMD):
        run.ui.warn(
            "this machine has no systemd; to use cron instead, add this with crontab"
            " -e:"
        )
        run.ui.data(cron_line(config, command), keep_line_breaks=True)
        if needs_archiver(config):
            run.ui.warn(f"also keep this command running: `{shlex.join(follow)}`")
        return
    units = LocalUnits.of(config)
    steps = units.start_steps(units.timer, unit_files(config, command, units))
    is_started = False
    if needs_archiver(config):
        file = archiver_file(config, follow, units)
        start = units.start_steps(
            units.archiver, [file], is_working=_is_archiving(config)
        )
        is_started = bool(start)
        steps += start
    else:
        steps += units.removal_steps(units.archiver)
    if execute_plan(run, steps, effects=()) is None:
        return
    started = datetime.now(UTC) if is_started else None
    if lingering := units.linger_warning():
        run.ui.warn(lingering.text)
    every = format_duration(config.upkeep.every)
    run.ui.result(
        f"{'done' if steps else NOTHING_TO_DO}: upkeep runs every {every}; to see its"
        f" log: `{units.journal(units.service)}`"
    )
    _test_unattended(run, program, units)
    if needs_archiver(config):
        _report_archiver(run, units, started)


def _require_installed_file() -> None:
    """Refuse a single-file executable that cannot run or that others could replace."""
    if not paths.IS_BUNDLED:
        return
    if paths.is_program_in_shared_directory():
        cause = "it is below a directory that every user can write to"
    elif paths.is_program_of_another_user():
        cause = "it or a directory above it belongs to another user"
    elif not os.access(paths.program(), os.X_OK):
        cause = "it is not executable, or on a noexec mount"
    else:
        return
    install = ["sudo", "install", str(paths.program()), "/usr/local/bin/etcdops"]
    raise UsageError(
        f"cannot schedule {paths.program()}, because {cause}",
        hint=f"install the file, and run that copy instead: `{shlex.join(install)}`",
    )


def unschedule(run: Run) -> None:
    """Stop the units and delete their files, but let a running upkeep finish."""
    units = LocalUnits.of(run.config)
    had_archiver = is_installed(units.archiver)
    steps = units.all_removal_steps()
    if execute_plan(run, steps, effects=()) is None:
        return
    run.ui.result(
        "done: upkeep runs only when you start it" if steps else NOTHING_TO_DO
    )
    if had_archiver:
        run.ui.warn("the WAL archiver is stopped, so new writes are not archived")


def needs_archiver(config: Config) -> bool:
    """Return whether the WAL must be archived more often than upkeep runs."""
    settings = config.backup.continuous
    return settings is not None and settings.every < config.upkeep.every


def unit_files(
    config: Config, command: Sequence[str], units: LocalUnits
) -> list[NewFile]:
    every = config.upkeep.every
    cluster = config.cluster.name
    service = render(
        "etcdops-upkeep.service.j2",
        cluster=cluster,
        command=_quote_for_systemd(command),
        locked=Locked.exit_code,
    )
    timer = render(
        "etcdops-upkeep.timer.j2",
        cluster=cluster,
        interval=format_duration(every),
        calendar=_calendar(config),
        delay=int(every.total_seconds() / 10),
    )
    return [NewFile(units.service, service, 0o644), NewFile(units.timer, timer, 0o644)]


def archiver_file(config: Config, command: Sequence[str], units: LocalUnits) -> NewFile:
    service = render(
        "etcdops-log.service.j2",
        cluster=config.cluster.name,
        command=_quote_for_systemd(command),
    )
    return NewFile(units.archiver, service, 0o644)


def _quote_for_systemd(command: Sequence[str]) -> str:
    """Quote ``command`` for a unit file; systemd accepts JSON-style quoting."""
    quoted = " ".join(json.dumps(arg, ensure_ascii=False) for arg in command)
    return quoted.replace("%", "%%").replace("$", "$$")


def cron_line(config: Config, command: Sequence[str]) -> str:
    """Return crontab lines with the timer's schedule, but in cron's time zone.

    Percent signs are escaped, because cron treats them as the end of the command.
    """
    text = f"{shlex.join(command)} >/dev/null".replace("%", r"\%")
    lines = []
    for entry in _calendar(config):
        if match := re.fullmatch(r"(?:(\w+) )?\*-\*-\* (\S+):(\S+):00 UTC", entry):
            day, hours, minute = match.groups("*")
            lines.append(f"{minute} {hours} * * {day} {text}")
    return "\n".join(lines)


def _calendar(config: Config) -> list[str]:
    return calendar(
        config.upkeep.every, due_offset(config.cluster.name, config.upkeep.every)
    )


def _is_archiving(config: Config) -> bool:
    """Return whether ``backup --follow`` on this machine succeeded recently."""
    last = ArchiverRecord.read(config)
    settings = config.backup.continuous
    return bool(
        last and settings and not last.error and last.age <= max_archive_lag(settings)
    )


def _report_archiver(run: Run, units: LocalUnits, started: datetime | None) -> None:
    """Wait for the result of an attempt by the archiver, and report it.

    If this run has started the service, ignore attempts that ended before ``started``.
    """
    journal = f"to see its log: `{units.journal(units.archiver)}`"
    for _ in range(FIRST_ATTEMPT_TIMEOUT):
        last = ArchiverRecord.read(run.config)
        if last and (not started or started < last.ended <= datetime.now(UTC)):
            break
        run.interrupts.stop_if_interrupted()
        time.sleep(1)
    else:
        run.ui.warn(
            f"the archiver service has stored nothing in {FIRST_ATTEMPT_TIMEOUT} s;"
            f" {journal}"
        )
        return
    if last.error:
        raise OpsError(
            "the archiver service is running, but cannot archive the WAL:"
            f" {last.error}",
            hint=f"it keeps retrying; {journal}; {UNATTENDED_DOCS}",
        )
    run.ui.result(f"the WAL archiver is running as a service; {journal}")


def _test_unattended(run: Run, program: Sequence[str], units: LocalUnits) -> None:
    """Check that the cluster and the store are accessible to the timer.

    The test runs with the service's environment, including its PATH, and cannot prompt
    for passwords.
    """
    run.ui.step("Test that upkeep works without a terminal")
    account = {
        name: os.environ[name] for name in ("HOME", "USER") if name in os.environ
    }
    environment = account | service_environment(units.service.name)
    environment.pop("SSH_AUTH_SOCK", None)  # an agent exits when its user logs out
    for task in (["upkeep", "--dry-run"], ["snapshot.list"]):
        result = subprocess.run(
            [*program, *task],
            capture_output=True,
            text=True,
            check=False,
            stdin=subprocess.DEVNULL,
            env=environment,
        )
        run.interrupts.stop_if_interrupted()  # Ctrl-C also stops the subprocess
        if result.returncode == 0:
            continue
        problem = _explain_failed_test(result.stderr)
        # The dry run checks notify.url last, and a real run only warns about it.
        is_usage_error = (
            task[0] == "upkeep" and result.returncode == UsageError.exit_code
        )
        if not (is_usage_error and why_unreadable(run.config)):
            raise OpsError(problem, hint=UNATTENDED_DOCS)
        run.warn_and_continue(
            problem, Reason("make notify.url readable", UNATTENDED_DOCS)
        )


def _explain_failed_test(stderr: str) -> str:
    """Build an error message from a failed test's stderr, without links to docs."""
    errors = re.findall(r"(?m)^(?:error|refused): (.*?)(?:; [^;\n]*docs/\S+)?$", stderr)
    cause = "; ".join(errors) or stderr.strip()
    return f"the timer is installed, but a test in its environment failed: {cause}"
