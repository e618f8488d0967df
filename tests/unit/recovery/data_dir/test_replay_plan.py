"""Which starting points of a data directory are replayed and which are rewound."""

import pytest

from etcdops.formats.etcd_files.wal import WalBeginning
from etcdops.recovery.data_dir.replay_plan import DataDirPlan, plan_data_dir
from etcdops.recovery.data_dir.start_points import StartPoint
from etcdops.recovery.data_dir.wal_scan import ScannedWal
from etcdops.recovery.plan.recovery_target import END
from tests.unit.recovery.data_dir.starts import start_at

OWN = start_at("own", revision=100, entry=110, compacted=40)
BASE = start_at("base", revision=50, entry=60)
EMPTY = StartPoint(None)
WHOLE_WAL = ScannedWal([], WalBeginning(7, True, True), [range(1, 120)])


@pytest.mark.parametrize(
    ("revision", "to_replay", "to_rewind"),
    [
        (END, [OWN, BASE, EMPTY], []),
        (100, [OWN, BASE, EMPTY], []),
        (99, [BASE, EMPTY], [OWN]),
        (40, [EMPTY], [OWN, BASE]),
        (39, [EMPTY], [BASE]),
    ],
)
def test_each_start_is_replayed_or_rewound(revision, to_replay, to_rewind) -> None:
    plan = plan_data_dir([OWN, BASE, EMPTY], WHOLE_WAL, revision)
    assert plan == DataDirPlan(to_replay, to_rewind)


def test_the_empty_cluster_counts_only_if_it_is_a_start() -> None:
    assert plan_data_dir([OWN], WHOLE_WAL, 39) == DataDirPlan()


@pytest.mark.parametrize("revision", [END, 100, 101])
def test_a_database_needs_no_wal(revision: int) -> None:
    assert plan_data_dir([OWN], ScannedWal([]), revision) == DataDirPlan([OWN])


@pytest.mark.parametrize(
    ("first", "revision", "is_replayed"),
    [(61, 51, True), (62, 51, False), (62, 50, True), (62, END, True)],
)
def test_replay_needs_the_next_entry_unless_there_is_nothing_to_apply(
    first: int, revision: int, is_replayed: bool
) -> None:
    wal = ScannedWal([], WalBeginning(), [range(first, 120)])
    assert plan_data_dir([BASE, EMPTY], wal, revision).to_replay == [BASE] * is_replayed
