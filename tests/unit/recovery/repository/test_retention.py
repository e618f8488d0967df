"""Which WAL files and backups are deleted or kept, and when a backup is due."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from etcdops.config.settings import KeepSection
from etcdops.errors import Reason
from etcdops.recovery.plan.coverage import NO_DAMAGE, Damage
from etcdops.recovery.repository.retention import (
    MAX_WAL_BETWEEN_BASES,
    Retention,
    backup_due_reason,
    plan_retention,
)
from etcdops.recovery.store.archive.file_names import ranges_of
from etcdops.recovery.store.key_check import WRONG_RECIPIENTS_MESSAGE, KeyCheck
from tests.support.builders.wal_archives import (
    HOUR,
    ID,
    THERE,
    base,
    catalog,
    file,
    record,
)
from tests.support.recordings.snapshots import NOW
from tests.unit.recovery.plan.situations import (
    ARCHIVE,
    BACKUPS,
    NEW,
    OLD,
    TO_20,
    TO_30,
    TO_40,
    ago,
    damaged,
)

KEEP = 48 * HOUR


def hourly(hours: int, size: int = 100) -> list:
    """Return a segment of ten entries for each of the last ``hours`` hours."""
    return [
        file(10 * hour + 1, 10 * hour + 10, hours - hour - 1, size=size)
        for hour in range(hours)
    ]


def backup_at(hour: int, hours: int):
    return base(10 * hour, hours - hour)


def retain(files, backups, records=(), keep=KEEP, now=NOW):
    store = catalog(files, backups, records)
    return plan_retention(store, NO_DAMAGE, KeepSection(last=1), keep, now)


def kept_entries(retention, backups) -> list[int]:
    return [one.entry for one in backups if one not in retention.expired_backups]


def test_wal_is_kept_from_the_last_backup_before_the_window() -> None:
    backups = [backup_at(hour, 100) for hour in range(0, 100, 6)]
    retention = retain(hourly(100), backups)
    assert kept_entries(retention, backups) == [480, 720, 960]
    assert max(one.end.entry for one in retention.expired_segments) == 470
    assert [one.entry for one in retention.successors] == [960, 480]


def test_a_machine_without_the_setting_keeps_the_archive_and_its_backups() -> None:
    backups = [backup_at(hour, 100) for hour in range(0, 100, 6)]
    retention = retain(hourly(100), backups, keep=None)
    assert kept_entries(retention, backups) == [0, 240, 480, 720, 960]
    assert retention.expired_segments == []


def test_backups_are_kept_where_the_wal_between_them_is_large() -> None:
    backups = [backup_at(hour, 10) for hour in range(10)]
    retention = retain(hourly(10, MAX_WAL_BETWEEN_BASES // 4), backups)
    assert kept_entries(retention, backups) == [0, 40, 80, 90]


def test_wal_does_not_expire_after_archiving_stops() -> None:
    backups = [backup_at(0, 10), backup_at(9, 10)]
    assert retain(hourly(10), backups, now=NOW + 1000 * HOUR).expired_segments == []


def test_wal_from_before_a_restore_expires_with_the_window() -> None:
    old = file(11, 20, 49, cluster_id="c0")
    backups = [base(10, 50, cluster_id="c0"), backup_at(0, 10)]
    restored = record(ID, "restore", NOW - 11 * HOUR, parent="c0")
    assert retain([old, *hourly(10)], backups, [restored]).expired_segments == [old]


def test_backups_of_an_empty_cluster_displace_no_others() -> None:
    backups = [
        base(10, 5),
        base(20, 4),
        base(1, 2, cluster_id="c2"),
        base(2, 1, cluster_id="c2"),
    ]
    store = catalog([], backups, [record("c2", "deploy", NOW - 3 * HOUR)])
    retention = plan_retention(store, NO_DAMAGE, KeepSection(last=2), None, NOW)
    assert retention.expired_backups == []


@pytest.mark.parametrize(
    ("files", "unreadable", "damage"),
    [
        (hourly(100), ["a.json: is not a manifest"], NO_DAMAGE),
        (hourly(100), [], Damage({"a": "is damaged"})),
        (hourly(100)[:97] + hourly(100)[98:], [], NO_DAMAGE),
    ],
)
def test_nothing_is_deleted_if_files_are_damaged_or_missing(
    files, unreadable, damage
) -> None:
    backups = [backup_at(hour, 100) for hour in range(0, 100, 6)]
    store = catalog(files, backups, unreadable=unreadable)
    retention = plan_retention(store, damage, KeepSection(last=1), KEEP, NOW)
    assert retention.blocker
    assert not retention.expired_backups and not retention.expired_segments


@given(st.sets(st.integers(0, 99)), st.sets(st.integers(0, 99), max_size=3))
def test_pruning_preserves_every_point_in_the_window(taken, lost) -> None:
    def reached(files, backups) -> set[int]:
        return {
            entry
            for stretch in ranges_of(files, backups)
            for backup in stretch.bases[:1]
            for entry in range(max(backup.entry, 520), stretch.end.entry + 1)
        }

    files = [one for hour, one in enumerate(hourly(100)) if hour not in lost]
    backups = [backup_at(hour, 100) for hour in taken]
    retention = retain(files, backups)
    left = (
        {*files} - {*retention.expired_segments},
        {*backups} - {*retention.expired_backups},
    )
    assert reached(*left) == reached(files, backups)


@pytest.mark.parametrize(
    ("entry", "size", "version", "words"),
    [
        (0, 100, "3.6.18", ""),
        (None, 100, "3.6.16", "reaches only revision 0"),
        (0, 100, "3.7.4", "is from etcd 3.6.16"),
        (0, MAX_WAL_BETWEEN_BASES // 10, "3.6.16", "is too large"),
        (10, MAX_WAL_BETWEEN_BASES // 10, "3.6.16", ""),
    ],
)
def test_backup_is_due_if_the_wal_has_no_suitable_base(
    entry, size, version, words
) -> None:
    backups = [base(entry, 10)]
    why = backup_due_reason(catalog(hourly(10, size), backups), NO_DAMAGE, ID, version)
    assert words in why
    assert bool(why) == bool(words)


def test_idle_cluster_gets_backups_so_that_its_wal_can_expire() -> None:
    backups = [backup_at(0, 31)]
    assert backup_due_reason(catalog(hourly(31), backups), NO_DAMAGE, ID, "3.6.16")


@pytest.mark.parametrize(
    ("files", "backups", "why"),
    [
        ([file(11, 20, 0)], [base(10, 30)], ""),
        (
            [file(11, 20, 0)],
            [base(10, 31)],
            "the WAL since the newest backup is too large or spans too much time",
        ),
        ([], [base(None, 1)], "the WAL archive has no base backup"),
        ([], [NEW, base(20, 1)], ""),  # a new backup would not correct the dates
        ([], [NEW, base(20, 1, cluster_id="c2")], ""),
    ],
)
def test_backup_due_reason_names_the_cause(files, backups, why) -> None:
    assert backup_due_reason(catalog(files, backups), NO_DAMAGE, ID, "3.6.16") == why


def test_a_backup_is_due_after_damage_and_after_a_restore() -> None:
    fork = record("c2", "restore", NOW, parent=ID, fork_revision=30)
    store = catalog(ARCHIVE, BACKUPS, [fork])
    assert "damage 1" in backup_due_reason(store, damaged(TO_40), ID, "3.6.16")
    assert "has no base backup" in backup_due_reason(store, NO_DAMAGE, "c2", "3.6.16")


def test_a_backup_is_due_if_the_newest_manifest_cannot_be_read():
    unreadable = [f"{base(41, 7).document}: is bad"]
    store = catalog(ARCHIVE, BACKUPS, unreadable=unreadable)
    assert "omits 1 later write" in backup_due_reason(store, NO_DAMAGE, ID)


@pytest.mark.parametrize(
    ("backups", "words"),
    [([], "has no backup"), ([base(None, 1)], "has no base backup")],
)
def test_only_the_archiver_requires_a_base_backup(backups, words):
    store = catalog([], backups)
    assert backup_due_reason(store, NO_DAMAGE, ID) == ""
    assert words in backup_due_reason(store, NO_DAMAGE, ID, "3.6.16")


def test_a_backup_is_due_for_a_restored_cluster_without_one():
    store = catalog([], BACKUPS, [record("c2", "restore", NOW)])
    assert "has no backup" in backup_due_reason(store, NO_DAMAGE, "c2")


def test_retention_ignores_an_empty_store_and_other_clusters() -> None:
    for store in (
        catalog(records=[record(ID, "deploy", NOW)]),
        catalog(ARCHIVE, BACKUPS, address=THERE),
    ):
        retention = plan_retention(store, NO_DAMAGE, KeepSection(last=1), HOUR, NOW)
        assert retention == Retention()


def test_each_backup_that_stays_has_a_reason() -> None:
    middle, spare = base(20, 8), base(15, 8.5)
    fork = record("c2", "restore", NOW, parent=ID, fork_revision=25)
    retention = retain(ARCHIVE, [*BACKUPS, middle, spare], [fork])
    assert retention == Retention(
        kept={
            OLD.name: "WAL replay starts from it",
            middle.name: "restore latest needs it",
            NEW.name: "one of the newest 1",
        },
        expired_backups=[spare],
        expired_segments=[],
        successors=[middle, NEW],
    )


@pytest.mark.parametrize(
    ("hours", "segments", "backups"), [(1, [TO_20], [OLD]), (1.01, [], [])]
)
def test_backup_exactly_at_the_start_of_the_window_is_enough(
    hours, segments, backups
) -> None:
    retention = retain(ARCHIVE, BACKUPS, keep=hours * HOUR)
    assert retention.expired_segments == segments
    assert retention.expired_backups == backups


def test_a_segment_from_the_future_does_not_move_the_window() -> None:
    files = [*ARCHIVE, file(41, 50, -999)]
    assert retain(files, BACKUPS).expired_segments == []


def test_segments_up_to_a_fork_stay_until_the_fork_has_a_backup() -> None:
    fork = record("c2", "restore", NOW, parent=ID, fork_revision=15)
    assert retain(ARCHIVE, BACKUPS, [fork], keep=HOUR).expired_segments == []


@pytest.mark.parametrize(
    ("hours", "backups", "expired"),
    [(7, [OLD], []), (6.9, [OLD], [TO_20, TO_30]), (7, [], [TO_20])],
)
def test_wal_before_a_gap_expires_with_the_window(hours, backups, expired) -> None:
    files = [TO_20, TO_30, file(51, 60, 0)]
    retention = retain(files, [*backups, base(50, 1)], keep=hours * HOUR)
    assert retention.expired_segments == expired


@pytest.mark.parametrize(("hours", "goes"), [(7, False), (5, True)])
def test_stop_marker_expires_only_with_the_last_segment(hours, goes) -> None:
    old = [TO_40, file(41, 40, 6, kind="stop", size=0)]
    files = [*old, file(6, 9, 0, cluster_id="c2")]
    backups = [NEW, base(5, 1, cluster_id="c2")]
    retention = retain(files, backups, [record("c2", "restore", ago(2))], hours * HOUR)
    assert retention.expired_segments == (old if goes else [])


def test_backups_that_are_twenty_hours_apart_stay() -> None:
    backups = [backup_at(hour, 22) for hour in (0, 19, 20, 22)]
    assert kept_entries(retain(hourly(22), backups), backups) == [0, 200, 220]


@pytest.mark.parametrize(
    ("keys", "why"),
    [
        (KeyCheck(("age1new",)), WRONG_RECIPIENTS_MESSAGE),
        (KeyCheck(("age1old",), None, [NEW.name]), "damage 1"),
        (KeyCheck(("age1old",), Reason("wrong identity"), [NEW.name]), ""),
    ],
)
def test_a_backup_is_due_for_a_new_key_unless_it_would_not_help(keys, why) -> None:
    newest = base(30, 7, encrypted=True, recipients=["age1old"])
    store = catalog([], [OLD, base(20, 8), newest])
    store = replace(store, listing=replace(store.listing, keys=keys))
    assert backup_due_reason(store, damaged(NEW), ID, "3.6.16").split(": ")[-1] == why


def test_retention_works_without_an_archive_or_without_a_window() -> None:
    assert retain([], BACKUPS).expired_backups == [OLD]
    assert retain(ARCHIVE, [NEW], keep=None).expired_segments == []
