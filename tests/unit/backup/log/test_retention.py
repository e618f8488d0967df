"""What is deleted of the stored log, and which backups it keeps and asks for."""

from __future__ import annotations

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from etcdops.backup.log.file_names import stretches_of
from etcdops.backup.log.retention import LONGEST_LOG, Retention, why_backup_is_due
from etcdops.backup.prune import expired
from etcdops.config.settings import KeepSection
from tests.unit.snapshots import NOW, config
from tests.unit.stored_log import HOUR, base, file

KEEP = 48 * HOUR


def hourly(hours: int, size: int = 100) -> list:
    """Ten entries in each of the last hours."""
    return [
        file(10 * hour + 1, 10 * hour + 10, hours - hour - 1, size=size)
        for hour in range(hours)
    ]


def backup_at(hour: int, hours: int):
    return base(10 * hour, hours - hour)


def test_the_log_stays_from_the_last_backup_before_the_time_that_is_kept() -> None:
    backups = [backup_at(hour, 100) for hour in range(0, 100, 6)]
    retention = Retention.of(stretches_of(hourly(100), backups), KEEP, NOW)
    assert [one.entry for one in retention.needed_backups()] == [480, 720, 960]
    assert max(one.end.entry for one in retention.expired_files()) == 470


def test_backups_stay_where_the_log_between_them_is_long() -> None:
    backups = [backup_at(hour, 10) for hour in range(10)]
    stretches = stretches_of(hourly(10, LONGEST_LOG // 4), backups)
    needed = Retention.of(stretches, KEEP, NOW).needed_backups()
    assert [one.entry for one in needed] == [0, 40, 80]


def test_after_a_disaster_the_log_does_not_run_out() -> None:
    stretches = stretches_of(hourly(10), [backup_at(0, 10)])
    retention = Retention.of(stretches, KEEP, NOW + 1000 * HOUR)
    assert list(retention.expired_files()) == []


def test_the_log_from_before_a_restore_goes_when_its_time_is_over() -> None:
    old = file(11, 20, 49, cluster_id="c0")
    backups = [base(10, 50, cluster_id="c0"), backup_at(0, 10)]
    retention = Retention.of(stretches_of([old, *hourly(10)], backups), KEEP, NOW)
    assert list(retention.expired_files()) == [old]
    assert list(retention.needed_backups()) == backups[1:]


@given(st.sets(st.integers(0, 99)), st.sets(st.integers(0, 99), max_size=3))
def test_pruning_takes_no_moment_of_the_time_that_is_kept(taken, lost) -> None:
    def reached(files, backups) -> set[int]:
        return {
            entry
            for stretch in stretches_of(files, backups)
            for backup in stretch.bases[:1]
            for entry in range(max(backup.entry, 520), stretch.end.entry + 1)
        }

    settings = config(Path("/nowhere"), continuous={"keep": "48h"})
    files = [one for hour, one in enumerate(hourly(100)) if hour not in lost]
    backups = [backup_at(hour, 100) for hour in taken]
    old_backups = expired(settings, backups, KeepSection(last=1), NOW, files)
    retention = Retention.of(stretches_of(files, backups), KEEP, NOW)
    left = {*files} - {*retention.expired_files()}, {*backups} - {*old_backups}
    assert reached(*left) == reached(files, backups)


@pytest.mark.parametrize(
    ("entry", "size", "version", "words"),
    [
        (0, 100, "3.6.18", ""),
        (None, 100, "3.6.16", "no backup leads into"),
        (0, 100, "3.7.4", "is of etcd 3.6.16"),
        (0, LONGEST_LOG // 10, "3.6.16", "is long"),
        (10, LONGEST_LOG // 10, "3.6.16", ""),
    ],
)
def test_when_the_log_needs_a_backup(entry, size, version, words) -> None:
    backups = [base(entry, 10)]
    (stretch,) = stretches_of(hourly(10, size), backups)
    why = why_backup_is_due(stretch, backups, version)
    assert words in why
    assert bool(why) == bool(words)


def test_a_quiet_log_gets_backups_too_or_none_of_it_could_be_deleted() -> None:
    backups = [backup_at(0, 31)]
    (stretch,) = stretches_of(hourly(31), backups)
    assert why_backup_is_due(stretch, backups, "3.6.16")


def test_the_backup_of_a_restore_that_was_undone_does_not_stay_the_latest() -> None:
    backups = [backup_at(0, 10), base(3, 1, cluster_id="c2")]
    (stretch,) = stretches_of(hourly(10), backups)
    assert "undone" in why_backup_is_due(stretch, backups, "3.6.16")
    assert not why_backup_is_due(stretch, [*backups, base(95, 0.5)], "3.6.16")
