"""What is deleted of the stored log, and which backups it keeps and asks for."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from etcdops.config.settings import KeepSection
from etcdops.pitr.archive.file_names import ranges_of
from etcdops.pitr.coverage import NO_DAMAGE, Damage
from etcdops.pitr.retention import LONGEST_WAL, retention_of, why_backup_is_due
from tests.unit.snapshots import NOW
from tests.unit.stored_log import HOUR, ID, base, catalog, file, record

KEEP = 48 * HOUR


def hourly(hours: int, size: int = 100) -> list:
    """Ten entries in each of the last hours."""
    return [
        file(10 * hour + 1, 10 * hour + 10, hours - hour - 1, size=size)
        for hour in range(hours)
    ]


def backup_at(hour: int, hours: int):
    return base(10 * hour, hours - hour)


def retain(files, backups, records=(), keep=KEEP, now=NOW):
    store = catalog(files, backups, records)
    return retention_of(store, NO_DAMAGE, KeepSection(last=1), keep, now)


def kept_entries(retention, backups) -> list[int]:
    return [one.entry for one in backups if one not in retention.expired_backups]


def test_the_log_stays_from_the_last_backup_before_the_time_that_is_kept() -> None:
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


def test_backups_stay_where_the_log_between_them_is_long() -> None:
    backups = [backup_at(hour, 10) for hour in range(10)]
    retention = retain(hourly(10, LONGEST_WAL // 4), backups)
    assert kept_entries(retention, backups) == [0, 40, 80, 90]


def test_after_a_disaster_the_log_does_not_run_out() -> None:
    backups = [backup_at(0, 10), backup_at(9, 10)]
    assert retain(hourly(10), backups, now=NOW + 1000 * HOUR).expired_segments == []


def test_the_log_from_before_a_restore_goes_when_its_time_is_over() -> None:
    old = file(11, 20, 49, cluster_id="c0")
    backups = [base(10, 50, cluster_id="c0"), backup_at(0, 10)]
    restored = record(ID, "restore", NOW - 11 * HOUR, parent="c0")
    assert retain([old, *hourly(10)], backups, [restored]).expired_segments == [old]


def test_backups_of_an_empty_cluster_push_nothing_out() -> None:
    backups = [
        base(10, 5),
        base(20, 4),
        base(1, 2, cluster_id="c2"),
        base(2, 1, cluster_id="c2"),
    ]
    store = catalog([], backups, [record("c2", "deploy", NOW - 3 * HOUR)])
    retention = retention_of(store, NO_DAMAGE, KeepSection(last=2), None, NOW)
    assert retention.expired_backups == []


@pytest.mark.parametrize(
    ("files", "unreadable", "damage"),
    [
        (hourly(100), ["a.json: is not a manifest"], NO_DAMAGE),
        (hourly(100), [], Damage({"a": "is damaged"})),
        (hourly(100)[:97] + hourly(100)[98:], [], NO_DAMAGE),
    ],
)
def test_nothing_is_deleted_on_a_doubt(files, unreadable, damage) -> None:
    backups = [backup_at(hour, 100) for hour in range(0, 100, 6)]
    store = catalog(files, backups, unreadable=unreadable)
    retention = retention_of(store, damage, KeepSection(last=1), KEEP, NOW)
    assert retention.doubt
    assert not retention.expired_backups and not retention.expired_segments


@given(st.sets(st.integers(0, 99)), st.sets(st.integers(0, 99), max_size=3))
def test_pruning_takes_no_moment_of_the_time_that_is_kept(taken, lost) -> None:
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
        (None, 100, "3.6.16", "leads only to revision 0"),
        (0, 100, "3.7.4", "is of etcd 3.6.16"),
        (0, LONGEST_WAL // 10, "3.6.16", "is long"),
        (10, LONGEST_WAL // 10, "3.6.16", ""),
    ],
)
def test_when_the_log_needs_a_backup(entry, size, version, words) -> None:
    backups = [base(entry, 10)]
    why = why_backup_is_due(catalog(hourly(10, size), backups), NO_DAMAGE, ID, version)
    assert words in why
    assert bool(why) == bool(words)


def test_a_quiet_log_gets_backups_too_or_none_of_it_could_be_deleted() -> None:
    backups = [backup_at(0, 31)]
    assert why_backup_is_due(catalog(hourly(31), backups), NO_DAMAGE, ID, "3.6.16")
