"""The upkeep jobs: when each one is due, and what it does.

Each ``*_due`` function returns the reason why its job is due, or '' if it is not. It
raises ``OpsError`` if the job needs the operator. Some jobs are only such checks, and
have no action. ``JOBS`` lists all of them in the order in which they run: first the
``CLUSTER_JOBS``, which need the cluster lock, and then the ``STORE_JOBS``.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import chain, pairwise

from etcdops.config.settings import Config, KeepSection
from etcdops.errors import NeedsAttention, Reason, Refused, Unhealthy, join_reasons
from etcdops.formats.etcd.quorum_and_leader import (
    cluster_id_of,
    cluster_ids_of,
    is_corrupt,
)
from etcdops.formats.etcd.quota_and_defrag import (
    NEARLY_FULL,
    describe_members_near_quota,
)
from etcdops.output import count, format_duration
from etcdops.pki.renewal import renew_from
from etcdops.recovery.lost_writes.rollback import RECORD
from etcdops.recovery.plan.member_wal import WALS
from etcdops.recovery.plan.timeline import Timeline
from etcdops.recovery.repository.expire import (
    backups_with_lost_writes,
    effective_retention,
)
from etcdops.recovery.repository.last_seen import known_loss
from etcdops.recovery.repository.listing import UnsentRecords
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.repository.retention import kept_by_rule
from etcdops.recovery.repository.scrub import scrub
from etcdops.recovery.repository.store_health import FOLLOW_HINT, max_archive_lag
from etcdops.recovery.repository.timeline_switch import send_records
from etcdops.recovery.snapshots.backups_on_hosts import manifests_by_host
from etcdops.recovery.snapshots.schedule_status import SCHEDULE
from etcdops.recovery.store.manifest import Manifest, by_age, is_future_dated
from etcdops.remote.hosts import desired, runtime_support, unmanaged_files
from etcdops.remote.hosts.resources import diff
from etcdops.remote.runs.local_units import LocalUnits, is_installed
from etcdops.remote.runs.run import Run
from etcdops.task_spec import BUILT_IN
from etcdops.tasks.backup.archiver.follow import archive_once
from etcdops.tasks.backup.backup import backup as back_up
from etcdops.tasks.backup.collect import collect
from etcdops.tasks.backup.prune import prune
from etcdops.tasks.backup.verify_backup import verify
from etcdops.tasks.deploy import guide_steps
from etcdops.tasks.doctor import inspection
from etcdops.tasks.doctor.inspection import Inspection
from etcdops.tasks.doctor.rejections import REJECTIONS
from etcdops.tasks.doctor.rules import certificates, rejected
from etcdops.tasks.doctor.rules.rule import summarize_first
from etcdops.tasks.restore import set_aside
from etcdops.tasks.space.defrag import databases, defrag
from etcdops.tasks.space.space import DELETE_KEYS_HINT, STILL_FULL, StillFull, space
from etcdops.tasks.upkeep.schedule import needs_archiver

# How long to wait before repeating the space job if live keys fill the quota.
DAY = timedelta(days=1)
# The reason given for a job that is part of every run. Such a job is reported only if
# it fails.
ROUTINE = "read and check the stored files"


@dataclass(frozen=True)
class UpkeepState(Inspection):
    """Everything that the jobs need in order to decide whether they are due.

    Attributes:
        backups: The backups of the current and earlier chosen timelines, from the store
            and the hosts, newest first.
        on_hosts: The scheduled backups on each host.
        old_data: When restores set data aside, by the name of that data.
        done: When each job was last done.
    """

    backups: Sequence[Manifest] = ()
    on_hosts: Mapping[str, Sequence[Manifest]] = field(default_factory=dict)
    old_data: Mapping[str, datetime] = field(default_factory=dict)
    done: Mapping[str, datetime] = field(default_factory=dict)

    @property
    def cluster_id(self) -> str:
        return cluster_id_of(self.views)

    @property
    def timeline(self) -> Timeline | None:
        """The timeline to back up.

        It is None if the store could not be read, or if only unchosen timelines are
        running.
        """
        return self.store_health.timeline if self.store_health else None

    @property
    def needs_timeline_choice(self) -> bool:
        """Whether the operator has to choose a timeline before anything is stored."""
        return self.store_health is not None and self.timeline is None

    def was_done(self, job: str, within: timedelta) -> bool:
        """Return whether ``job`` was done recently.

        A time far in the future comes from a wrong clock, and does not count.
        """
        return job in self.done and abs(self.now - self.done[job]) < within


def read_state(repository: Repository, *, backups_on_hosts: bool = True) -> UpkeepState:
    """Inspect the cluster, and add the repository's listing of the store.

    If ``backups_on_hosts`` is False, consider only the backups in the store.
    """
    run = repository.run
    run.fleet.give_up_on_dead_hosts()  # the state is read again after every job
    cluster = inspection.collect(run, SCHEDULE, WALS, RECORD, REJECTIONS)
    cluster = inspection.with_store(repository, cluster)
    state = UpkeepState(
        **vars(cluster),
        old_data=set_aside.newest(run) if run.config.upkeep.delete_old_data else {},
        done=cluster.last_upkeep.done if cluster.last_upkeep else {},
    )
    if not state.store_health:
        return state
    manifests = manifests_by_host(run) if backups_on_hosts else {}
    # Deduplicate by name: two members may have taken a backup in the same second, and
    # one of them is enough.
    followed = state.store_health.catalog.followed
    ids = {timeline.id for timeline in filter(None, [state.timeline])}
    by_name = {
        backup.name: backup
        for backup in chain(*manifests.values())
        if backup.cluster == run.config.cluster.name and backup.cluster_id in ids
    }
    by_name |= {
        backup.name: backup
        for followed_timeline in followed
        for backup in followed_timeline.bases
    }
    by_name |= {
        name: backup
        for name, backup in state.stored.items()
        if backup.purpose == "backup" and backup.cluster_id in ids
    }
    backups_by_age = sorted(by_name.values(), key=by_age, reverse=True)
    return replace(state, backups=backups_by_age, on_hosts=manifests)


def timeline_due(state: UpkeepState) -> str:
    if state.stored and UnsentRecords.of(state.config):
        return "the store has no record of the timeline yet"
    _require_timeline_choice(state)
    return ""


def _require_timeline_choice(state: UpkeepState) -> None:
    if reasons := state.store_health and list(state.store_health.timeline_reasons()):
        raise Unhealthy(details=reasons)


def _send_records(run: Run, state: UpkeepState) -> None:
    send_records(Repository(run))
    _require_timeline_choice(state)


def certificates_due(state: UpkeepState) -> str:
    """Check the member and operator certificates, in pki.dir and on the hosts."""
    if state.runtime.in_container:
        return ""
    if state.pki_error:
        raise state.pki_error
    items = [
        f"{item.path}: {item.why}"
        for item in state.pki_items
        if item.action not in {"keep", "make"}
    ]
    # A CA rotation distributes the files itself, and may wait weeks for clients.
    if rotation := state.ca_rotation:
        if items:
            raise Refused(
                f"{summarize_first(items)}; not finished: {rotation}",
                hint=rotation.hint,
                kind="rotation-under-way",
            )
        return ""
    older = [
        f"the files on {name} differ from those in {state.config.pki.dir}"
        for name, host_state in state.desired.items()
        if host_state.pki
        and host_state.facts.identity
        and _is_outdated(host_state, state.now)
    ]
    return summarize_first(items or older)


def _is_outdated(host_state: desired.DesiredHost, now: datetime) -> bool:
    changes = diff(desired.distribute(host_state), host_state.facts)
    return bool(
        unmanaged_files.without_unmanaged(
            changes, unmanaged_files.find_in_changes(host_state, changes, now)
        )
    )


def unmanaged_files_due(state: UpkeepState) -> str:
    """Fail if files were changed by hand, which only the operator can resolve."""
    if reasons := unmanaged_files.reasons(state.by_hand):
        raise Unhealthy(f"left unchanged: {join_reasons(reasons)}")
    return ""


def expiring_due(state: UpkeepState) -> str:
    """Fail if a certificate that upkeep cannot renew is about to expire.

    That is a CA, a certificate whose CA key is not on this machine, or an API server's.
    """
    # The "certificates" job has failed, and has already reported why.
    if any(item.action == "renew" for item in state.pki_items):
        return ""
    expiring = state.expiring("ca", "member", "operator", "extra ca", "api server")
    due = [item for item in expiring if state.now >= renew_from(item.info)]
    return _require_operator(certificate.reason(state.now) for certificate in due)


def clients_due(state: UpkeepState) -> str:
    """Fail if an application's certificate needs attention.

    Upkeep does not renew it: that would clear the warning while the application still
    uses the old one, because only the operator can install the new certificate.
    """
    locked_out = [
        finding.reason
        for finding in rejected.rejection_findings(state, rejected.EXPIRED)
        if finding.level == "warning"
    ]
    return _require_operator([*certificates.application_reasons(state), *locked_out])


def prometheus_due(state: UpkeepState) -> str:
    return _require_operator(certificates.prometheus_reasons(state))


def _require_operator(reasons: Iterable[Reason]) -> str:
    """Raise ``Unhealthy`` if there are any ``reasons``; otherwise return ''."""
    if details := [*reasons]:
        raise Unhealthy(details=details)
    return ""


def space_due(state: UpkeepState) -> str:
    """Check for an alarm, or for data that nearly fills the quota.

    Free pages do not count as data, because the defrag job reclaims them. Raise
    ``StillFull`` if an attempt within the last day showed that live keys fill the
    quota, and since then no space was freed and the quota was not raised.
    """
    was_tried = state.was_done("space", within=DAY)
    sizes = databases(state.hosts)
    kinds = {kind for host in state.hosts.values() for kind in host.view.alarm_kinds}
    if kinds:
        was_full = state.last_upkeep and state.last_upkeep.is_still_full
        alarm = f"active alarm: {' and '.join(sorted(kinds))}"
        usage = describe_members_near_quota(sizes)
        if was_tried and was_full and usage and not defrag_due(state):
            raise StillFull(f"{STILL_FULL}: {usage}; {alarm}", hint=DELETE_KEYS_HINT)
        return alarm
    if was_tried:
        return ""
    return summarize_first(
        [
            f"{name} uses {100 * size.used / size.quota:.0f} % of its quota"
            for name, size in sizes.items()
            if size.quota and size.used > NEARLY_FULL * size.quota
        ]
    )


def defrag_due(state: UpkeepState) -> str:
    sizes = databases(state.hosts)
    return summarize_first(
        [
            f"{name}: {size}"
            for name, size in sizes.items()
            if size.is_worth_defragmenting
        ]
    )


def collect_due(state: UpkeepState) -> str:
    missing = backups_to_collect(state)
    if not missing:
        return ""
    _, newest = missing[0]
    return f"{count(len(missing), 'backup')} on the hosts, the newest {newest.name}"


def backups_to_collect(state: UpkeepState) -> list[tuple[str, Manifest]]:
    """Return the (host name, manifest) pairs to copy into the store.

    These are the backups that ``backup.keep`` would retain, or only the newest if it is
    not set, plus any that contain writes which the cluster has lost.
    """
    keep = state.config.backup.keep
    if not keep.deletes_backups:
        keep = KeepSection(last=1)
    wanted = {*kept_by_rule(state.backups, keep, state.now)}
    lost = backups_with_lost_writes(known_loss(state.config), state.backups)
    wanted |= {backup.name for backup in lost}
    return [
        (name, backup)
        for backup in state.backups
        if backup.name in wanted and backup.name not in state.stored
        for name, manifests in state.on_hosts.items()
        if backup in manifests
    ]


def backup_due(state: UpkeepState) -> str:
    """Check whether a new backup is needed.

    A backup falls due up to half an upkeep interval early, because the next run might
    be hours too late.
    """
    if state.store_error:
        raise state.store_error
    if state.needs_timeline_choice:
        return ""
    if state.store_health and (why := state.store_health.backup_due_reason):
        return why
    settings = state.config.upkeep
    past = [
        backup for backup in state.backups if not is_future_dated(backup, state.now)
    ]
    if state.timeline:
        past = [backup for backup in past if backup.cluster_id == state.timeline.id]
    if not past:
        return "there is no backup yet"
    age = state.now - past[0].taken
    limit = settings.backup - min(settings.every, settings.backup) / 2
    return f"the newest backup is {format_duration(age)} old" if age > limit else ""


def archiving_due(state: UpkeepState) -> str:
    """Check whether the WAL archive is behind the cluster.

    This job runs even alongside ``backup --follow``, which could hang or exit at any
    time.
    """
    settings = state.config.backup.continuous
    timeline = state.timeline
    if not settings or not timeline or not state.store_health:
        return ""
    applied = max((status.applied for status in state.statuses.values()), default=0)
    is_behind = not timeline.archive_end or timeline.archive_end.entry < applied
    if is_behind or any(state.store_health.archive_reasons(settings, timeline)):
        return "the newest WAL entries are not archived yet"
    return ""


def archiver_due(state: UpkeepState) -> str:
    """Fail if the archiver has stopped, which a killed process cannot report itself.

    An archiver is expected only if its service is installed or the newest files show
    that one was running. Otherwise upkeep may be the only one that archives the WAL.
    """
    config = state.config
    settings = config.backup.continuous
    archive = state.timeline.archive if state.timeline else ()
    if not settings or not archive or not needs_archiver(config):
        return ""
    times = sorted({file.end.time for file in archive})[-4:]
    longest = settings.every + timedelta(seconds=3)
    has_run = len(times) == 4 and all(b - a <= longest for a, b in pairwise(times))
    age = state.now - times[-1]
    is_expected = has_run or is_installed(LocalUnits.of(config).archiver)
    if is_expected and age > max_archive_lag(settings):
        last = state.store_health and state.store_health.archiver_failure
        raise Unhealthy(
            "backup --follow is not archiving: the newest archived WAL is"
            f" {format_duration(age)} old",
            hint=f"{last.reason}; {FOLLOW_HINT}" if last else FOLLOW_HINT,
        )
    return ""


def scrub_due(state: UpkeepState) -> str:
    health = state.store_health
    if health and health.damage.files:
        return "damaged files were found in the store"
    return ROUTINE if health and health.catalog.own_backups else ""


def _scrub(run: Run, state: UpkeepState) -> None:
    """Check the stored files, and take a backup at once if damage requires one."""
    running = cluster_ids_of(state.answers)
    repository = Repository(run, state.cluster_id)
    scrub(repository)
    health = repository.health(running)
    if health.backup_due_reason and health.timeline:
        back_up(run)
        repository.forget_listing()
        health = repository.health(running)
    if reasons := list(health.damage_reasons()):
        raise Unhealthy(details=reasons)


def store_due(state: UpkeepState) -> str:
    """Fail if the operator must correct a key or accept the loss of old files."""
    health = state.store_health
    return _require_operator(health.settings_reasons() if health else ())


def prune_due(state: UpkeepState) -> str:
    """Check for expired backups.

    Never prune during a CORRUPT alarm, when an old backup may be the last good one.
    """
    health = state.store_health
    if not health or state.needs_timeline_choice or is_corrupt(state.answers):
        return ""
    keep = state.config.backup.keep
    retention = effective_retention(state.config, health, keep)
    return summarize_first([backup.name for backup in retention.expired_backups])


def drill_due(state: UpkeepState, job: str) -> str:
    """Check whether a test restore is due.

    ``job`` is "drill" or "drill-key". The latter applies if the age secret key is
    deliberately kept on another machine, and only reminds the operator.
    """
    age = state.config.backup.age
    is_key_missing = bool(age and not age.identity)
    if is_key_missing != (job == "drill-key") or state.needs_timeline_choice:
        return ""
    last = state.done.get(job)
    if last is None:
        return "upkeep has not run a test restore on this machine yet"
    # Upkeep cannot know when a test restore ran on the machine that has the key.
    what = "reminder" if is_key_missing else "test restore"
    drilled_for = state.last_upkeep and state.last_upkeep.drilled_for
    if drilled_for not in (None, recipients_of(state.config)):
        return f"backup.age.recipients has changed since the last {what}"
    since = state.now - last
    if abs(since) <= state.config.upkeep.drill:
        return ""
    if last > state.now:
        return f"the last {what} is dated in the future"
    return f"the last {what} was {format_duration(since)} ago"


def recipients_of(config: Config) -> list[str]:
    return sorted(config.backup.age.recipients) if config.backup.age else []


def expired_data_names(state: UpkeepState) -> list[str]:
    """Return the names of set-aside data older than ``upkeep.delete_old_data``."""
    limit = state.config.upkeep.delete_old_data
    now = min(state.now, datetime.now(UTC))  # the hosts' clocks may jump ahead
    return [
        name for name, time in state.old_data.items() if limit and now - time > limit
    ]


@dataclass(frozen=True)
class Job:
    """One upkeep job.

    Attributes:
        due: Returns why the job is due, or ''.
        do: Runs the job. Raises ``NeedsAttention`` if it leaves work for the operator.
    """

    name: str
    due: Callable[[UpkeepState], str]
    do: Callable[[Run, UpkeepState], object]


def _renew_certificates(run: Run, state: UpkeepState) -> None:
    """Renew and distribute the certificates, skipping hosts that are down.

    One host may be down for weeks, and must not block the others. It receives its files
    from a later run.
    """
    for host in state.hosts.values():
        runtime_support.require(BUILT_IN["distribute"], host.runtime, host.name)
    guide_steps.change_files(run, desired.distribute, unattended=True)


def _delete_old_data(run: Run, state: UpkeepState) -> None:
    run.sync.require_current()
    for name in expired_data_names(state):
        set_aside.drop(run.derive(yes=True), name)


def _request_drill(run: Run, state: UpkeepState) -> None:
    raise NeedsAttention(
        "the age secret key is not on this machine",
        hint="on the machine that has it, run `inv snapshot.verify latest --drill`",
    )


CLUSTER_JOBS = (
    Job("certificates", certificates_due, _renew_certificates),
    Job("by-hand", unmanaged_files_due, lambda run, state: None),
    Job("expiring", expiring_due, lambda run, state: None),
    Job("clients", clients_due, lambda run, state: None),
    Job("prometheus", prometheus_due, lambda run, state: None),
    Job("space", space_due, lambda run, state: space(run)),
    Job("defrag", defrag_due, lambda run, state: defrag(run, "", force=False)),
    Job(
        "old-data",
        lambda state: summarize_first(expired_data_names(state)),
        _delete_old_data,
    ),
)
STORE_JOBS = (
    Job("timeline", timeline_due, _send_records),
    Job(
        "collect",
        collect_due,
        lambda run, state: collect(run, backups_to_collect(state)),
    ),
    Job("backup", backup_due, lambda run, state: back_up(run)),
    Job("follower", archiver_due, lambda run, state: None),
    Job("log", archiving_due, lambda run, state: archive_once(run)),
    Job("scrub", scrub_due, _scrub),
    Job("store", store_due, lambda run, state: None),
    Job("prune", prune_due, lambda run, state: prune(run, state.cluster_id)),
    Job(
        "drill",
        partial(drill_due, job="drill"),
        lambda run, state: verify(run, "latest", state.cluster_id, with_drill=True),
    ),
    Job("drill-key", partial(drill_due, job="drill-key"), _request_drill),
)
JOBS = (*CLUSTER_JOBS, *STORE_JOBS)
