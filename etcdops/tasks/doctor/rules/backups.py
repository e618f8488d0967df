"""Rules for backups, the stored copy of the project directory, and upkeep."""

from dataclasses import replace
from datetime import timedelta

from etcdops import paths
from etcdops.config.notify_url import resolve_notify_url
from etcdops.errors import OpsError
from etcdops.formats.etcd import api_v2
from etcdops.output import count, format_duration
from etcdops.recovery.plan.recovery_window import describe_window
from etcdops.recovery.snapshots import schedule_status
from etcdops.recovery.store.age_keys import key_mismatch
from etcdops.remote.hosts import backup_units
from etcdops.tasks.doctor.inspection import Inspection
from etcdops.tasks.doctor.rules.certificates import (
    application_reasons,
    prometheus_reasons,
)
from etcdops.tasks.doctor.rules.rule import (
    Finding,
    FindingsAndSummary,
    findings,
)
from etcdops.tasks.status.status import describe_schedule

# The maximum age without a schedule: one backup a day, plus an hour to take it.
MAX_AGE = timedelta(hours=25)
BACKUP_HINT = (
    "to take one now: `inv backup`; to take them regularly: `inv snapshot.schedule`"
)


def backup_key(cluster: Inspection) -> FindingsAndSummary:
    """Check the backup encryption key, which is possible before any backup exists."""
    age = cluster.config.backup.age
    if mismatch := key_mismatch(cluster.config):
        yield from findings([mismatch], level="warning")
    elif age and age.identity:
        yield "the age secret key matches"
    elif age:
        yield "the age secret key is kept elsewhere"
    else:
        yield "no key is needed; to encrypt the backups, set backup.age"


def backup(cluster: Inspection) -> FindingsAndSummary:
    """Check the backup schedule, the store, and the age of the newest backup."""
    if cluster.is_new:
        yield from findings(
            filter(None, [key_mismatch(cluster.config)]), level="warning"
        )
        return
    if v2 := api_v2.v2_backup_warning(cluster.config.cluster.settings):
        yield from findings([v2], level="warning")
    summary = []
    schedule = schedule_status.summarize(cluster.answers)
    if schedule:
        summary.append(describe_schedule(schedule))
        yield from findings(
            schedule.reasons,
            "to take one now: `inv backup`; for the cause, on the host:"
            " `journalctl -u etcdops-backup`",
            "warning",
        )
    has_url = True
    try:
        resolve_notify_url(cluster.config)
    except OpsError as unreadable:
        has_url = False
        yield Finding("warning", unreadable.message, "", unreadable.hint)
    script = backup_units.program()
    for name, fact in cluster.hosts.items():
        reports_backups = cluster.config.notify.url and paths.BACKUP in fact.paths
        if reports_backups and not fact.has_http_client:
            yield Finding(
                "warning",
                "its scheduled backups cannot call notify.url",
                name,
                "install curl or GNU wget on that host",
            )
        if script.replaces_content(fact) and not fact.is_manually_edited(script.path):
            yield Finding(
                "note",
                "its scheduled backup script is from a different version of etcdops",
                name,
                "to install the current one: `inv snapshot.schedule`",
            )
        elif (
            paths.BACKUP in fact.paths
            and has_url
            and any(
                notice.why(fact)
                for notice in backup_units.notifications(cluster.config, fact)
            )
        ):
            yield Finding(
                "warning",
                "its scheduled backups do not use the current 'notify' settings in"
                " config.yaml yet",
                name,
                "`inv snapshot.schedule`",
            )
    age = timedelta()
    if newest := cluster.newest_backup:
        age = cluster.now - newest.taken
        summary.append(f"{format_duration(age)} ago in {cluster.store}")
    health = cluster.store_health
    if error := cluster.store_error:
        yield Finding(
            "warning", f"could not read the backup store: {error}", hint=error.hint
        )
    elif health and health.catalog.listing.missing_backup_reason:
        yield from findings(filter(None, [health.shortfall]), level="error")
        health = replace(health, shortfall=None)
    elif not summary:
        yield Finding(
            "warning", f"there is no backup in {cluster.store}", hint=BACKUP_HINT
        )
    elif schedule and schedule.newest and not newest:
        yield Finding(
            "warning",
            f"there is no backup in {cluster.store}, only on the hosts",
            hint="to store one now: `inv backup`; to collect the hosts' backups"
            " regularly: `inv upkeep.schedule`",
        )
    elif not schedule and age > MAX_AGE:
        yield Finding(
            "warning",
            f"the newest backup in {cluster.store} is {format_duration(age)} old",
            hint=BACKUP_HINT,
        )
    if health:
        reasons = health.reasons(cluster.config.backup.continuous)
        yield from findings(reasons, level="warning")
        archived = health.catalog.listing.archived
        if cold := [
            manifest
            for manifest in health.catalog.own_backups
            if manifest.file in archived
        ]:
            yield Finding(
                "note",
                f"cold storage has {count(len(cold), 'backup')}, up to {cold[0].name}",
                hint="to see how to read them: `inv snapshot.list`",
            )
        summary += [describe_window(health.window)] if health.window else []
    yield "; ".join(summary)


def folder(cluster: Inspection) -> FindingsAndSummary:
    """Check that config.yaml and pki.dir could be recovered along with the data."""
    config = cluster.config
    yield from findings(filter(None, [cluster.project_dir_warning]), level="warning")
    if not cluster.stored:
        return
    if config.backup.include_folder is None:
        cost = "all settings are lost"
        if config.cluster.tls:
            cost += ", and every client needs a new certificate"
        include = "`inv config backup.include_folder true`"
        if not config.backup.age:
            include = f"set backup.age, then {include}"
        yield Finding(
            "note",
            "the backups do not include the project directory: if it is lost along"
            f" with the hosts, {cost}",
            hint=(
                f"{include}; or set that to false, and copy the directory yourself"
                " after each change"
            ),
        )
    yield (
        "the project directory is in the store"
        if config.backup.include_folder
        else "you back up the project directory yourself"
    )


def upkeep(cluster: Inspection) -> FindingsAndSummary:
    """Report problems with the upkeep timer, and jobs that the last run left undone."""
    yield from findings(filter(None, [cluster.lingering]), level="warning")
    if last := cluster.last_upkeep:
        shown = [file.reason for file in cluster.by_hand]
        shown += [*application_reasons(cluster), *prometheus_reasons(cluster)]
        if health := cluster.store_health:
            shown += health.reasons(cluster.config.backup.continuous)
            last = last.after_restore(health.switched_at)
        yield from findings(last.reasons(cluster.now, shown), "`inv upkeep`", "warning")
        yield last.age_text
    if cluster.has_upkeep_timer:
        yield "the timer is installed, but upkeep has not run yet"
    yield (
        "has not run from here yet; to install a timer for it: `inv upkeep.schedule`"
    )
