"""Asks the planner how each start of a data folder leads to a revision.

To the planner, a start is the only backup of a timeline, and the folder has that
timeline's only WAL. A folder records no times, so everything gets the same one.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from etcdops.formats.etcd_files.wal import WalBeginning
from etcdops.recovery.data_dir.start_points import StartPoint
from etcdops.recovery.data_dir.wal_scan import ScannedWal
from etcdops.recovery.plan.catalog import Catalog, Listing
from etcdops.recovery.plan.coverage import NO_DAMAGE
from etcdops.recovery.plan.member_wal import MemberWal, WalFile
from etcdops.recovery.plan.planner import plan_or_none
from etcdops.recovery.plan.recovery_target import AtPoint, RecoveryPoint
from etcdops.recovery.plan.timeline import Timeline
from etcdops.recovery.plan.timeline_history import TimelineHistory
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.revision_times import EARLIEST

NO_STORE = Catalog("", Listing(), TimelineHistory(), {})
NO_TIME = EARLIEST.time


@dataclass(frozen=True)
class DataDirPlan:
    """The starts from which a replay may reach the revision, and those that have it in
    their own history. Both keep the order of the starts."""

    to_replay: list[StartPoint] = field(default_factory=list)
    to_rewind: list[StartPoint] = field(default_factory=list)


def plan_data_dir(
    starts: list[StartPoint], wal: ScannedWal, revision: int
) -> DataDirPlan:
    result = DataDirPlan()
    for start in starts:
        target = AtPoint(_timeline_of(start, wal), RecoveryPoint(revision))
        if plan := plan_or_none(NO_STORE, target, NO_DAMAGE):
            (result.to_rewind if plan.no_wal else result.to_replay).append(start)
    return result


def _timeline_of(start: StartPoint, wal: ScannedWal) -> Timeline:
    member_wal = MemberWal(
        aside="",
        directory="",
        files=(WalFile(0, wal.first, NO_TIME),),
        # A snapshot gets no beginning. Otherwise the planner would fall back on the
        # empty cluster, which is a start of its own.
        beginning=WalBeginning() if start.snapshot else wal.beginning,
        since=NO_TIME,
        until=NO_TIME,
        history_since=None,
        recorded_since=None,
    )
    return Timeline("", _backups_of(start), wals=[("", member_wal)])


def _backups_of(start: StartPoint) -> list[Manifest]:
    if not start.snapshot:
        return []
    info = start.snapshot.info
    backup = Manifest(
        cluster="folder",
        member="",
        member_id="",
        etcd_version=info.cluster_version,
        taken=NO_TIME,
        revision=info.revision,
        entry=start.entry,
        compact_revision=info.compact_revision,
        size=info.size,
        sha256=info.sha256,
        tool_version="",
        stored_size=info.size,
        stored_sha256=info.sha256,
    )
    return [backup]
