"""Record timeline changes in the store, and keep unchosen timelines out of it.

A first deploy, a restore and a recovery each give the cluster a new ID, which starts a
new timeline. The store's timeline records determine which one is *chosen*, that is,
backed up and restored. A record that cannot be stored yet is queued on this machine.
"""

from collections.abc import Sequence
from datetime import timedelta
from operator import attrgetter

from etcdops.errors import OpsError, Refused
from etcdops.formats.etcd.quorum_and_leader import cluster_id_of
from etcdops.recovery.plan.catalog import Catalog
from etcdops.recovery.plan.recovery_target import restore_command_for
from etcdops.recovery.plan.timeline_history import TimelineHistory
from etcdops.recovery.plan.timeline_record import TIMELINES_DIR, TimelineRecord
from etcdops.recovery.repository.last_seen import (
    MOUNT_HINT,
)
from etcdops.recovery.repository.listing import UnsentRecords
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.repository.store_health import (
    NEW_TIMELINE_HINT,
    unchosen_reason,
)
from etcdops.recovery.snapshots.snapshot_ref import Latest
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.store import Store
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.runs.run import Run
from etcdops.tolerated import tolerate

_id_and_cause = attrgetter("cluster_id", "cause")


class TimelineNotChosen(Refused):
    """A refusal to store a timeline that the operator has not chosen."""


def require_chosen(catalog: Catalog, id_: str) -> None:
    if not catalog.history.accepts(id_):
        reason = unchosen_reason(catalog, id_)
        raise TimelineNotChosen(
            reason.message, hint=reason.hint, kind="timeline-not-chosen"
        )


def start_timeline(
    repository: Repository,
    cause: str,
    source: Manifest | None = None,
    last_entry: int = 0,
    first_revision: int = 0,
) -> None:
    """Record that a task has just started the cluster with a new cluster ID.

    The cluster is already running, so a failure is only a warning.

    Args:
        cause: The name of the task.
        source: The manifest of the data that the cluster started with.
        last_entry: The last WAL entry in that data, if a restore replayed it.
        first_revision: See ``TimelineRecord``.
    """
    run = repository.run
    id_ = cluster_id_of(query_members(run.without_password(), queries="status"))
    if not id_:
        run.ui.warn(
            f"no member reported the ID of the new timeline; {NEW_TIMELINE_HINT}"
        )
        return
    record = _new_record(repository, cause, id_)
    if source and source.cluster == record.cluster:
        fork = {
            "parent": source.cluster_id,
            "fork_revision": source.revision,
            "fork_entry": last_entry,
            "first_revision": first_revision,
        }
        record = record.model_copy(update=fork)
    repository.forget_listing()  # an unavailable store may have recovered
    try:
        catalog = _add_record(repository, record)
    except OpsError as error:
        run.ui.warn(
            f"could not record the new timeline {id_} in the store: {error}; the next"
            " backup or upkeep from this directory will store the record"
        )
        with tolerate(OpsError):  # status will then ask the operator to choose
            _queue(run, record)
        return
    if not catalog.history.accepts(id_):
        run.ui.warn(unchosen_reason(catalog, id_).text)


def choose_timeline(repository: Repository, id_: str) -> None:
    """Make this timeline the one that is backed up and restored."""
    run = repository.run
    before = repository.catalog(id_).history.chosen
    _add_record(repository, _new_record(repository, "backup", id_))
    for other in sorted(set(before) - {id_}):
        run.ui.line(
            f"timeline {id_} replaces {other}; until retention deletes the old"
            " timeline, you can restore it in place of the current data:"
            f" {restore_command_for(Latest(other))}"
        )


def _new_record(repository: Repository, cause: str, id_: str) -> TimelineRecord:
    run = repository.run
    now = run.now()
    return TimelineRecord(
        cluster=run.config.cluster.name,
        cluster_id=id_,
        cause=cause,
        chosen=cause != "deploy",
        takes_over=repository.takes_over,
        began=now,
        order=now,
        addresses=tuple(sorted(run.config.peer_hosts)),
    )


def _add_record(repository: Repository, record: TimelineRecord) -> Catalog:
    """Store a record that sorts after all others, and return the updated catalog."""
    before = repository.catalog(record.cluster_id, record.parent)
    last = before.history.switches[-1:]
    if record.cause != "backup" and _id_and_cause(record) in map(_id_and_cause, last):
        send_records(repository)  # a killed run already created this record
        return repository.catalog(record.cluster_id)
    replaced = [*map(before.timeline, {*before.history.chosen} - {record.cluster_id})]
    later = [other.order + timedelta(seconds=1) for other in before.history.records]
    later += [timeline.last_stored for timeline in replaced]
    fields = {
        "order": max([record.order, *later]),
        "replaced_revision": max(
            (timeline.stored_revision for timeline in replaced), default=0
        ),
    }
    _queue(repository.run, record.model_copy(update=fields))
    send_records(repository)
    return repository.catalog(record.cluster_id)


def _queue(run: Run, record: TimelineRecord) -> None:
    records = UnsentRecords.of(run.config)
    identity = attrgetter("cluster_id", "cause", "began")
    if identity(record) not in map(identity, records):
        UnsentRecords(records=(*records, record)).write(run.config)


def send_records(repository: Repository) -> None:
    """Store the timeline records that are queued on this machine.

    They stay queued while the store has no backups, because it may be an empty mount
    point.
    """
    config = repository.run.config
    records = UnsentRecords.of(config)
    if not records:
        return
    catalog = repository.catalog(*(record.cluster_id for record in records))
    if catalog.listing.missing_backup_reason:
        raise OpsError(catalog.listing.missing_backup_reason, hint=MOUNT_HINT)
    if not catalog.listing.backups:
        return
    with repository.writing() as store:
        _put_records(store, records, catalog.history)
    newer = [record for record in UnsentRecords.of(config) if record not in records]
    UnsentRecords(records=tuple(newer)).write(config)


def _put_records(
    store: Store, records: Sequence[TimelineRecord], history: TimelineHistory
) -> None:
    names = tuple(record.name for record in records)
    existing = store.files(TIMELINES_DIR)
    for record in records:
        # The timeline of a deploy is chosen if it replaces no data. Save that decision,
        # so that files stored later cannot change it.
        is_chosen = record.chosen or record in history.switches
        text = record.model_copy(update={"chosen": is_chosen}).model_dump_json(indent=2)
        if record.name not in existing:
            store.put(f"{TIMELINES_DIR}/{record.name}", f"{text}\n".encode())
    for name in existing:  # delete partial files left by a killed run
        if name.endswith(".part") and name.startswith(names):
            store.delete(f"{TIMELINES_DIR}/{name}")
