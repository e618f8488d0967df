"""How far the WAL can be replayed from a backup."""

import pytest

from etcdops.recovery.plan.coverage import NO_DAMAGE, Coverage, Damage
from etcdops.recovery.plan.recovery_target import END
from etcdops.recovery.plan.timeline import Timeline
from tests.support.builders.wal_archives import ID, base, file
from tests.unit.recovery.plan.situations import (
    ARCHIVE,
    BACKUPS,
    NEW,
    OLD,
    TO_20,
    TO_30,
    TO_40,
    damaged,
    gap_after,
    wal_from,
)


def coverage(files=ARCHIVE, damage=NO_DAMAGE, wals=()) -> Coverage:
    return Coverage(Timeline(ID, BACKUPS, files, wals), damage)


ENDS = {
    "complete archive": (OLD, NO_DAMAGE, 40),
    "one entry is missing": (base(9, 10), NO_DAMAGE, 9),
    "the backup is newer": (base(41, 5), NO_DAMAGE, 41),
    "the backup records no entry": (base(None, 8, revision=15), NO_DAMAGE, 15),
    "to a damaged segment": (OLD, damaged(TO_30), 20),
    "from within a damaged segment": (base(25, 7.5), damaged(TO_30), 25),
    "from after a damaged segment": (NEW, damaged(TO_30), 40),
    "to a gap": (OLD, gap_after(15, 8.5), 15),
    "gap right after the backup": (OLD, gap_after(10, 9), 10),
    "gap before the backup": (NEW, gap_after(29, 7.5), 40),
    "gap in another timeline": (OLD, gap_after(15, 8.5, "c2"), 40),
}


@pytest.mark.parametrize(("backup", "damage", "revision"), ENDS.values(), ids=ENDS)
def test_coverage_from_a_backup_ends_at_the_first_gap_or_damage(
    backup, damage, revision
):
    assert coverage(damage=damage).end_from(backup).revision == revision


def test_empty_segment_advances_the_end_time():
    quiet = file(31, 30, 2)
    assert coverage([quiet]).end_from(NEW) == quiet.end


def test_a_later_backup_counts_even_if_the_archive_has_more_entries():
    """After a rollback, the extra entries would be the writes that were lost."""
    assert coverage().end_from(base(35, 1, revision=45)).entry == 35


WAYS = {
    "in the archive": (40, OLD, (), NO_DAMAGE, True),
    "beyond the archive": (41, OLD, (), NO_DAMAGE, False),
    "to wherever it ends": (END, OLD, (), NO_DAMAGE, True),
    "continued on a host": (50, OLD, wal_from(41), NO_DAMAGE, True),
    "host WAL starts too late": (50, OLD, wal_from(42), NO_DAMAGE, False),
    "backup entry unknown": (50, base(None, 9), wal_from(42), NO_DAMAGE, True),
    "up to a gap": (45, OLD, wal_from(41), gap_after(45, 5), True),
    "past a gap": (46, OLD, wal_from(41), gap_after(45, 5), False),
    "an earlier gap": (40, NEW, (), gap_after(15, 8), True),
    "from the empty cluster": (5, None, wal_from(0), NO_DAMAGE, True),
    "first WAL file missing": (5, None, wal_from(2), NO_DAMAGE, False),
    "first WAL file damaged": (5, None, wal_from(0), gap_after(0, 10), False),
}


@pytest.mark.parametrize("case", WAYS.values(), ids=WAYS)
def test_revision_is_reachable_only_through_contiguous_wal(case):
    revision, backup, wals, damage, expected = case
    assert (
        coverage(ARCHIVE, damage, wals).reaches_revision(revision, backup) == expected
    )


def test_has_wal_at_requires_wal_from_the_time_of_the_backup():
    for one in (coverage([TO_40]), coverage([], wals=wal_from(30, 7))):
        assert [one.has_wal_at(backup) for backup in BACKUPS] == [False, True]


def test_a_replay_gets_the_usable_segments_after_its_base():
    assert coverage().segments_after(NEW) == [TO_40]
    assert coverage(damage=damaged(TO_30)).segments_after(OLD) == [TO_20, TO_40]
    assert coverage([file(1, 1, 9)]).segments_after(None) == [file(1, 1, 9)]


def test_damage_can_be_combined_and_filtered():
    damage = Damage({"a": "bad"}) | gap_after(5, 1) | Damage({"b": "worse"})
    assert damage.reasons == ["bad", "worse", "a gap"]
    assert damage.without(["a"]).reasons == ["worse", "a gap"]
