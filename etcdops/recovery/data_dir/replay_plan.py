"""Decide how each starting point of a data directory can reach a target revision.

A starting point at or before the revision is *replayed*: the WAL is applied on top of
it. A later one is *rewound*: its key history is truncated at the revision, which works
only if that revision has not been compacted away.
"""

from dataclasses import dataclass, field

from etcdops.recovery.data_dir.start_points import StartPoint
from etcdops.recovery.data_dir.wal_scan import ScannedWal
from etcdops.recovery.plan.recovery_target import END


@dataclass(frozen=True)
class DataDirPlan:
    """The starting points that suit a target revision, in their original order.

    Attributes:
        to_replay: The starting points from which a replay may reach the revision.
            Only the replay itself shows whether the WAL extends that far.
        to_rewind: The starting points whose own history contains the revision.
    """

    to_replay: list[StartPoint] = field(default_factory=list)
    to_rewind: list[StartPoint] = field(default_factory=list)


def plan_data_dir(
    starts: list[StartPoint], wal: ScannedWal, revision: int
) -> DataDirPlan:
    return DataDirPlan(
        to_replay=[start for start in starts if _can_replay(start, wal, revision)],
        to_rewind=[start for start in starts if _can_rewind(start, revision)],
    )


def _can_replay(start: StartPoint, wal: ScannedWal, revision: int) -> bool:
    if not start.snapshot:
        return wal.beginning.is_empty
    if revision in (start.revision, END):  # valid even if there is nothing to apply
        return True
    return start.revision < revision and wal.first <= start.entry + 1


def _can_rewind(start: StartPoint, revision: int) -> bool:
    if not start.snapshot:
        return False
    compacted = start.snapshot.info.compact_revision or 0
    return compacted <= revision < start.revision
