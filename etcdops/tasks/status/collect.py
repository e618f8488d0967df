"""Collect the state of the cluster, the store and the control machine for status.

All members are queried in parallel, each on its own host, so that one host being down
does not hide the others. The store is listed in the background at the same time.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from etcdops.config.settings import Config
from etcdops.errors import (
    OpsError,
    Reason,
    Refused,
    UsageError,
)
from etcdops.formats.etcd.closed_port import ClosedPort
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.quorum_and_leader import (
    Views,
    cluster_ids_of,
    has_quorum,
)
from etcdops.formats.etcd.running_restore import running_restore
from etcdops.formats.etcd.split_brain import find_split_brain
from etcdops.formats.etcd.why_unhealthy import IN_OLD_CLUSTER
from etcdops.formats.etcd_files.stored_data import StoredData
from etcdops.host_results import HostResults
from etcdops.pki import ca_rollover
from etcdops.recovery.lost_writes import diverged_member, rollback
from etcdops.recovery.plan.catalog import Listing, catalog_of
from etcdops.recovery.plan.coverage import NO_DAMAGE
from etcdops.recovery.plan.high_water_mark import HighWaterMark
from etcdops.recovery.plan.member_wal import WALS
from etcdops.recovery.project_dir.comparison import check_project_dir
from etcdops.recovery.repository.last_seen import known_loss
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.repository.store_health import StoreHealth
from etcdops.recovery.store.factory import wait_for_store
from etcdops.remote.cluster.compare_data import find_skipped_writes
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.firewall import ports
from etcdops.remote.hosts import preflight, stored_data
from etcdops.remote.hosts.facts import Facts, read_facts
from etcdops.remote.hosts.probe import Probes
from etcdops.remote.hosts.restart_state import NEXT_START
from etcdops.remote.runs.local_units import LocalUnits
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.upkeep_record import UpkeepRecord
from etcdops.remote.ssh.background import in_background
from etcdops.tasks.monitoring import expiry
from etcdops.tasks.status.other_causes import with_causes
from etcdops.tasks.status.unenforced import read_limits
from etcdops.tolerated import tolerate

if TYPE_CHECKING:
    from etcdops.tasks.certificates.rotate_ca import CaRotation


STORE_TIMEOUT = 15.0  # seconds of silence, counted once the hosts have responded

PROBES: Probes = (*rollback.PROBES, *expiry.PROBES, WALS, NEXT_START)


@dataclass(frozen=True)
class Situation:
    """Everything that status has collected.

    Attributes:
        split: The reasons why the hosts are not a single cluster, if any.
        store: The state of the store, which is empty if it could not be read.
        store_error: The error from reading the store, if any.
        expiring: The certificates that have expired or are due for renewal.
        recovery_hint: A line with the command that recreates the project directory from
            the store, or ''.
        stored: What is on the disks of the members that are not serving.
        warnings: Problems with the control machine's project directory and timer, and
            limits that are not enforced.
    """

    config: Config
    now: datetime
    views: Views
    split: Sequence[Reason]
    closed_ports: Sequence[ClosedPort]
    lost_writes: Sequence[Reason]
    known_loss: HighWaterMark | None
    store: StoreHealth
    store_error: OpsError | None
    expiring: Sequence[expiry.Certificate]
    ca_rotation: CaRotation | None
    upkeep: UpkeepRecord | None
    recovery_hint: str = ""
    warnings: Sequence[Reason] = ()
    stored: Mapping[str, StoredData] = field(default_factory=dict)


def collect_situation(run: Run, views: Views | None = None) -> Situation:
    """Collect the state.

    A task that needs only the repair plan passes the ``views`` that it has queried with
    ``PROBES``. If they show a quorum, no restore is planned, so the store is not read.
    """
    config = run.config
    repository = Repository(run)
    reads_store = views is None or not has_quorum(views)
    listing = in_background(
        lambda: _read_store(repository) if reads_store else ("", None)
    )
    if views is None:
        views = query_members(run, also=PROBES)
    is_split = find_split_brain(views) is not None
    tokens_differ = _tokens_differ(views)
    needs_facts = is_split or tokens_differ or any(map(_is_suspect, views.values()))
    facts = run.fleet.try_all(read_facts, views) if needs_facts else HostResults({})
    facts = HostResults({**facts, **facts.errors, **views.errors})
    is_restoring = running_restore(views) is not None
    split = _split_reasons(run, facts) if is_split and not is_restoring else []
    if tokens_differ and not (split or is_restoring):
        split = _as_reasons(preflight.data.newer_cluster_is_stopped(facts))
    if is_split:
        views = _with_older_clusters(views, facts)
    deployed = [name for name, view in views.items() if not view.is_new]
    closed_ports = ports.find_closed(run, deployed)
    views = with_causes(config, views, facts, closed_ports)
    error = None
    try:
        recovery_hint, project_dir_warning = wait_for_store(run, listing, STORE_TIMEOUT)
    except OpsError as store_error:
        error = store_error
        recovery_hint = ""
        project_dir_warning = None
    store = _store_health(repository, views, is_listed=reads_store and not error)
    upkeep = UpkeepRecord.read(config)
    restored_at = datetime.now(UTC) if is_restoring else store.switched_at
    warnings = [project_dir_warning, LocalUnits.of(config).linger_warning()]
    if reads_store and not is_restoring:
        warnings.append(read_limits(run, views).reason)
    return Situation(
        config=config,
        now=run.now(),
        views=views,
        split=split,
        closed_ports=closed_ports,
        lost_writes=[] if split or is_restoring else _lost_writes(repository, views),
        known_loss=known_loss(config),
        store=store,
        store_error=error,
        expiring=expiry.expiring(expiry.in_use(run, views), run.now()),
        ca_rotation=_ca_rotation(run),
        upkeep=upkeep and upkeep.after_restore(restored_at),
        recovery_hint=recovery_hint,
        stored=stored_data.read_unless_serving(run.fleet, views),
        warnings=[*filter(None, warnings)],
    )


def _read_store(repository: Repository) -> tuple[str, Reason | None]:
    config = repository.run.config
    clusters = {backup.cluster for backup in repository.listing().backups}
    recovery_hint, warning = check_project_dir(config, repository.store)
    return recovery_hint if config.cluster.name in clusters else "", warning


def _store_health(
    repository: Repository, views: Views, *, is_listed: bool
) -> StoreHealth:
    running = cluster_ids_of(views)
    if is_listed:
        health = repository.health(running)
        if not health.timeline:  # a restore may have finished since the listing
            repository.forget_listing()
            with tolerate(OpsError):  # keep the result of the first listing
                health = repository.health(running)
        return health
    run = repository.run
    empty = catalog_of(Listing(), run.config, run.now(), running.values())
    return StoreHealth(empty, NO_DAMAGE, running, run.now())


def _lost_writes(repository: Repository, views: Views) -> list[Reason]:
    if missing := rollback.find(repository, views):
        reasons = [missing.reason]
    elif differing := find_skipped_writes(repository.run, views):
        reasons = [differing]
    else:
        reasons = [*diverged_member.find_in_former_members(repository.run, views)]
    return [replace(reason, kind="lost-writes") for reason in reasons]


def _tokens_differ(views: Views) -> bool:
    """Return whether the members, running or not, are set up for different clusters."""
    starts = map(NEXT_START.of, views.values())
    tokens = {start.settings.get("initial-cluster-token") for start in starts}
    return len(tokens - {""}) > 1


def _is_suspect(view: View) -> bool:
    """Return whether a host may have a new address or another tool's etcd."""
    start = NEXT_START.of(view)
    return not start.has_identity or bool(start.foreign_addresses and not view.healthy)


def _split_reasons(run: Run, facts: Facts) -> list[Reason]:
    """Return the reasons why the hosts are not a single cluster.

    Hosts that merely missed a restore are marked in their table rows instead.
    """
    if preflight.member_list.hosts_in_old_cluster(facts):
        return []
    causes = [
        cause
        for fact in facts.values()
        for cause in preflight.host.member_mismatch(run.config, fact)
    ] or preflight.data.members_in_different_clusters(facts)
    return _as_reasons(causes)


def _as_reasons(causes: Iterable[Refused]) -> list[Reason]:
    return [
        Reason(cause.message, cause.hint, cause.host, kind=cause.kind)
        for cause in causes
    ]


def _with_older_clusters(views: Views, facts: Facts) -> Views:
    """Mark the members that are still running in the cluster from before a restore."""
    older = preflight.member_list.hosts_in_old_cluster(facts)
    marked = {
        name: replace(views[name], healthy=False, error=IN_OLD_CLUSTER, members=None)
        for name in older
        if name in views  # it may have failed the first query
    }
    return HostResults({**views, **views.errors, **marked}) if marked else views


def _ca_rotation(run: Run) -> CaRotation | None:
    """Return the progress of a CA rotation, or None if pki.dir shows none."""
    try:
        stage = ca_rollover.current_stage(run.config.resolve(run.config.pki.dir))
    except PermissionError:  # status must work even if pki.dir is unreadable
        return None
    if not (stage and run.config.cluster.tls):
        return None
    from etcdops.remote.cluster import host_changes  # slow to import
    from etcdops.tasks.certificates.rotate_ca import CaRotation, find_pending

    facts = run.fleet.try_all(read_facts)
    try:
        missing = find_pending(host_changes.desired_states(run, facts))
    except UsageError as error:  # status must work even if pki.dir is damaged
        return CaRotation(stage, dict.fromkeys(run.names, error.message))
    missing |= dict.fromkeys(facts.errors, "does not answer")
    return CaRotation(stage, missing)
