"""Make a cluster recoverable again right after a restore or recovery.

The new cluster has a different ID, and no WAL connects it to an older backup.
Point-in-time recovery is therefore impossible until it has a backup of its own.
"""

from collections.abc import Callable, Collection, Iterator, Sequence
from functools import partial

from etcdops import paths
from etcdops.errors import OpsError, Reason, Unhealthy, join_reasons, reason_lines
from etcdops.formats.etcd.quorum_and_leader import Views
from etcdops.pki.client_advice import CLIENTS_NEED_NEW_CA
from etcdops.recovery.plan.catalog import Catalog
from etcdops.recovery.repository import new_backup
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.repository.timeline_switch import send_records
from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.firewall import ports
from etcdops.remote.hosts.facts import Facts
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, run_steps
from etcdops.remote.runs.upkeep_record import UpkeepRecord
from etcdops.tasks.backup import schedule
from etcdops.tasks.monitoring import expiry, export_metrics
from etcdops.tasks.restore.access_cutover import AccessCutover

APPLICATIONS_UNCHECKED = Reason("the applications were not checked", "`inv doctor`")
NO_BACKUP = Reason("the new cluster has no backup", "`inv backup`")
NO_ARCHIVE = Reason(
    "the WAL is no longer being archived",
    "`inv config backup.continuous.keep DURATION`",
)
NO_METRICS = Reason("the hosts are not exporting metrics", "`inv export-metrics`")
NO_SCHEDULE = Reason(
    "scheduled backups were not reinstalled on all hosts", "`inv snapshot.schedule`"
)


def steps(
    repository: Repository,
    facts: Facts,
    stored: Catalog,
    finish_cutover: Callable[[], Sequence[Reason]],
    timers: Collection[str] = (),
    *,
    may_be_new: bool = False,
) -> list[Step]:
    """Return the steps that follow a successful restore.

    They wait for the applications, take a backup, reinstall the timers that the cluster
    had, and list the follow-ups for the operator. An ``OpsError`` in any of them
    becomes a follow-up and does not fail the restore.

    Args:
        facts: The host facts from before the restore.
        stored: The store's catalog from before the restore.
        finish_cutover: Completes the application cutover and returns its follow-ups.
        timers: The tasks that had timers on the hosts, according to the store.
        may_be_new: Whether the hosts may have been empty before the restore, even if
            ``facts`` show a cluster.
    """
    run = repository.run
    without_timer = [
        name for name in facts if paths.BACKUP_TIMER not in facts[name].paths
    ]
    had_schedule = len(without_timer) < len(facts)
    had_metrics = False
    were_empty = may_be_new or not any(fact.identity for fact in facts.values())
    if were_empty:
        had_schedule |= "snapshot.schedule" in timers
        had_schedule |= was_scheduled(stored.own_backups)
        had_metrics = "export-metrics" in timers
    follow_ups = list(_follow_ups(run, were_empty=were_empty))
    with_data = [timeline for timeline in stored.followed if timeline.bases]
    was_archived = any(timeline.archive for timeline in with_data[:1])
    if was_archived and not run.config.backup.continuous:
        follow_ups.insert(0, NO_ARCHIVE)

    def back_up() -> None:
        """Take a backup; its query of the members also finds expiring certificates."""
        restored = run.without_password()
        views = query_members(restored, also=expiry.PROBES)
        run.left_to_do += _renewals(run, views)
        manifest = new_backup.backup_without_pruning(restored, views, repository)
        run.ui.line(manifest.file)
        send_records(repository)  # the store may have been empty until now

    def attempt(work: Callable[[], object], missing: Reason) -> None:
        try:
            work()
        except OpsError as error:
            run.warn_and_continue(error.summary, missing)

    def reinstall(install: Callable[[Run], None], missing: Reason) -> None:
        with run.ui.nested():
            attempt(lambda: install(run.without_password()), missing)

    def check_applications() -> None:
        run.left_to_do[:0] = finish_cutover()  # these are the most urgent

    return [
        Step([], lambda: attempt(check_applications, APPLICATIONS_UNCHECKED)),
        Step(
            ["here  store a backup of the new cluster"],
            lambda: attempt(back_up, NO_BACKUP),
        ),
        Step.on(
            without_timer if had_schedule else [],
            "reinstall the backup schedule",
            lambda: reinstall(partial(schedule.schedule, given={}), NO_SCHEDULE),
        ),
        Step.on(
            facts if had_metrics else [],
            "reinstall the metrics export",
            lambda: reinstall(export_metrics.install, NO_METRICS),
        ),
        Step([], lambda: run.left_to_do.extend(follow_ups)),
    ]


def finish_interrupted(
    repository: Repository,
    facts: Facts,
    finish_cutover: Callable[[], Sequence[Reason]] | None = None,
    timers: Collection[str] = (),
) -> None:
    """Run ``steps`` for a restore that was killed after its cluster had started.

    Without ``finish_cutover``, only the users and permissions are brought up to date.
    """
    run = repository.run
    failures: list[Reason] = []

    def finish_access() -> list[Reason]:
        access = AccessCutover.of_restored_cluster(run)
        access.finish()
        failures.extend(access.failures)
        return [APPLICATIONS_UNCHECKED]

    finish = finish_cutover or finish_access
    stored = repository.catalog()
    run_steps(steps(repository, facts, stored, finish, timers, may_be_new=True))
    ports.for_restore(run.without_password(), facts).remove.do()
    if failures:
        raise Unhealthy(f"the data is restored, but {join_reasons(failures)}")


def was_scheduled(backups: Sequence[Manifest]) -> bool:
    """Return whether backups were scheduled when the newest regular one was taken."""
    newest = next((backup for backup in backups if backup.purpose == "backup"), None)
    return newest is not None and newest.scheduled


def _renewals(run: Run, views: Views) -> list[Reason]:
    now = run.now()
    due = expiry.expiring(expiry.in_use(run, views), now)
    lines = reason_lines(certificate.reason(now) for certificate in due)
    return [Reason(line) for line in lines]


def _follow_ups(run: Run, *, were_empty: bool) -> Iterator[Reason]:
    if run.config.cluster.tls and not any(ca for _, ca in run.keystore.cas()):
        yield Reason(
            f"the CAs are new, so {CLIENTS_NEED_NEW_CA}",
            "for each application: `inv client.add NAME`",
        )
    # A restore in place does not affect upkeep. With empty hosts, the machine that ran
    # it may have been lost as well, and the store does not record whether one did.
    upkeep = UpkeepRecord.read(run.config)
    if were_empty and not (upkeep and upkeep.next_by):
        yield Reason(
            "upkeep has not run on a schedule on this machine", "`inv upkeep.schedule`"
        )
