"""The ``snapshot.schedule`` and ``snapshot.unschedule`` tasks.

Scheduled backups are taken on the hosts, by a systemd timer. All timers fire at the
same times, and backup.sh decides which member takes the backup.
"""

import re
from collections.abc import Iterator, Mapping, Sequence

from etcdops import host_scripts, paths
from etcdops.config import edit_config
from etcdops.config.notify_url import why_unreadable
from etcdops.config.settings import Config, NotifySection
from etcdops.errors import Reason, Refused
from etcdops.formats.etcd.credentials import PASSWORD_ENV_VAR
from etcdops.output import format_duration
from etcdops.recovery.snapshots.create import warn_about_v2_keys
from etcdops.recovery.snapshots.schedule_status import SCHEDULE
from etcdops.remote.cluster import host_timers
from etcdops.remote.cluster.host_changes import on_hosts
from etcdops.remote.cluster.host_timers import HostTimer
from etcdops.remote.hosts import backup_units, preflight
from etcdops.remote.hosts.facts import HostFacts, read_facts
from etcdops.remote.runs.local_units import LocalUnits, is_installed
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, execute_plan, plan_lines
from etcdops.tasks.backup.first_backup import first_backup

# Directories that must never be handed to the etcd user, even if they are empty, as
# /srv often is.
SYSTEM_DIRS = re.compile(
    "/(bin|boot|dev|etc|lib[0-9]*|proc|run|sbin|sys|tmp|usr)(/.*)?|/(home|media|mnt|opt|root|srv|var)|/var/[a-z]+"
)

# BusyBox wget cannot read the URL from stdin, as notify.sh requires. It has no
# --version either, which tells it apart from GNU wget.
FIND_HTTP_CLIENT = "command -v curl || wget --version 2>/dev/null || :"


def schedule(run: Run, given: Mapping[str, object]) -> None:
    """Install and start the timer on every host, and take the first backup.

    Hosts that are already up to date are left alone. ``given`` holds
    ``backup.schedule`` settings to write to config.yaml first; empty values are
    ignored.
    """
    changes = {
        f"backup.schedule.{name}": value for name, value in given.items() if value
    }
    edit = edit_config.change_settings(run.config, changes) if changes else None
    if edit:
        run = run.with_config(edit.config)
    facts = _read_hosts(run)
    preflight.refuse_hosts(facts, lambda fact: _readiness_refusals(run.config, fact))
    preflight.refuse(_foreign_dir_refusals(run, facts))
    warn_about_v2_keys(run)
    if unreadable := why_unreadable(run.config):
        run.warn_and_continue(
            f"{unreadable}, so the hosts' notifications are not installed or updated",
            Reason(
                "make notify.url readable on this machine",
                "then repeat: `inv snapshot.schedule`",
            ),
        )
    steps = [_install(run, facts), first_backup(run, facts)]
    if edit and edit.new != edit.old:
        line = f"here  {edit.path.name}: {', '.join(changes)}"
        steps.insert(0, Step([line], lambda: run.sync.write_config(edit)))
    execute_plan(run, steps, effects=())
    if run.dry_run:
        return
    if run.config.notify.url:
        http_clients = run.fleet.all(lambda host: host.run(FIND_HTTP_CLIENT))
        if without_client := [
            name for name, result in http_clients.items() if not result.stdout
        ]:
            run.ui.warn(
                f"{', '.join(without_client)}: curl and GNU wget are both missing, so"
                " backups taken there cannot call notify.url"
            )
    settings = run.config.backup.schedule
    offset = backup_units.backup_offset(run.config)
    due = backup_units.next_due(settings.every, offset, run.now())
    run.ui.result(
        f"{'done' if plan_lines(steps) else 'nothing to do'}: a backup every"
        f" {format_duration(settings.every)}, the next at {due:%Y-%m-%d %H:%M} UTC;"
        f" each host keeps its newest {settings.keep} in {settings.dir}"
    )


def update(run: Run, hosts: Sequence[str]) -> Step:
    """Return the step of ``deploy`` that updates the timers on ``hosts``."""
    facts = _read_hosts(run, hosts)
    preflight.refuse(_foreign_dir_refusals(run, facts))
    return _install(run, facts)


def _install(run: Run, facts: Mapping[str, HostFacts]) -> Step:
    """Return the step that installs the timers.

    If this machine cannot read notify.url, the hosts keep their notification files.
    """
    preserved: Sequence[str] = ()
    if why_unreadable(run.config):
        placeholder = {"notify": NotifySection(command=":")}
        run = run.with_config(run.config.model_copy(update=placeholder))
        preserved = backup_units.NOTIFICATIONS
    unwanted = [] if run.config.notify else backup_units.NOTIFICATIONS
    timers = {}
    for name, fact in facts.items():
        installed = SCHEDULE.of(fact.view)
        files = backup_units.resources(run.config, fact)
        timers[name] = HostTimer(
            fact,
            [file for file in files if file.path not in preserved],
            runs=installed is not None and installed.is_timer_active,
            unwanted=[path for path in unwanted if path in fact.paths],
            writes_to=[run.config.backup.schedule.dir],
        )
    return host_timers.install(run, "Schedule backups on", "etcdops-backup", timers)


def unschedule(run: Run) -> None:
    """Stop the timer on every host and remove its files, but keep the backups."""
    installed = {
        name: backup_units.installed_paths(fact)
        for name, fact in _read_hosts(run).items()
    }
    lines = {
        name: [f"remove {path}" for path in files] for name, files in installed.items()
    }
    step = on_hosts(
        run,
        "Remove the schedule from",
        lines,
        lambda host: host.run(host_scripts.REMOVE_SCHEDULE, *installed[host.name]),
    )
    execute_plan(run, [step], effects=())
    if not run.dry_run:
        run.ui.result(
            "done: scheduled backups are turned off; the hosts keep their existing"
            " backups"
            if step.lines
            else "nothing to do"
        )
    if warning := remaining_writers_warning(run.config):
        run.ui.warn(warning)


def remaining_writers_warning(config: Config) -> str:
    """Return a warning if upkeep or the archiver still writes to the store, or ''."""
    units = LocalUnits.of(config)
    if config.backup.continuous or is_installed(units.archiver):
        return (
            "this does not stop the WAL archiver; to stop it together with upkeep:"
            " `inv upkeep.unschedule`; to stop only the archiver:"
            " `inv config --unset backup.continuous`; then `inv upkeep.schedule`"
        )
    if is_installed(units.timer):
        return "upkeep still takes backups; to stop it: `inv upkeep.unschedule`"
    return ""


def _read_hosts(run: Run, names: Sequence[str] | None = None) -> dict[str, HostFacts]:
    """Read the facts of the hosts; refuse if one belongs to a different cluster."""
    directory = run.config.backup.schedule.dir
    facts = run.fleet.all(
        lambda host: read_facts(host, directory, also=(SCHEDULE,)), names
    )
    preflight.refuse_other_members(run.config, facts)
    return facts


def _readiness_refusals(config: Config, facts: HostFacts) -> Iterator[Refused]:
    yield from preflight.host.nothing_to_start(config, facts)
    yield from preflight.host.missing_programs(facts)
    has_certificate = facts.runtime.in_container or paths.CLIENT in facts.paths
    if config.cluster.tls and not has_certificate:
        yield facts.refused(
            f"{paths.CLIENT} does not exist yet",
            "`inv distribute`",
            kind="not-deployed",
        )
    if config.auth.user and not config.cluster.tls:
        yield facts.refused(
            f"without TLS a backup needs the password of {config.auth.user}, and"
            " etcdops stores no password on a host",
            "instead, run the backup task from cron on the control machine, with the"
            f" password in {PASSWORD_ENV_VAR}",
            kind="schedule-needs-password",
        )


def _foreign_dir_refusals(
    run: Run, facts: Mapping[str, HostFacts]
) -> Iterator[Refused]:
    """Refuse a backup directory that is a system directory or holds others' files.

    The directory is handed over to the etcd user, and other users lose access to it.
    """
    directory = run.config.backup.schedule.dir
    owners = {
        name: fact.paths[directory].owner
        for name, fact in facts.items()
        if directory in fact.paths
        and fact.paths[directory].owner != backup_units.owner(fact)
    }
    find = 'find "$1" -mindepth 1 ! -name lost+found -print -quit'
    files = run.fleet.all(lambda host: host.run(find, directory), list(owners))
    for name, result in files.items():
        content = result.stdout.strip()
        if content or SYSTEM_DIRS.fullmatch(directory):
            detail = f" and contains {content}" if content else ""
            yield facts[name].refused(
                f"{directory} belongs to {owners[name]}{detail}, but scheduled backups"
                " need their own directory",
                "set backup.schedule.dir in config.yaml to a different directory, such"
                " as /var/backups/etcd",
                kind="folder-of-other-owner",
            )
