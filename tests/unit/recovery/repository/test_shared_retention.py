"""A machine with a shorter retention deletes nothing that another machine keeps."""

import pytest

from etcdops.config.settings import KeepSection
from etcdops.recovery.plan.coverage import NO_DAMAGE
from etcdops.recovery.repository.expire import effective_retention
from etcdops.recovery.repository.shared_retention import longest_retention
from etcdops.recovery.repository.store_health import StoreHealth
from etcdops.recovery.store.retention_settings import RetentionSettings
from tests.support.builders.wal_archives import HOUR, base, catalog, file
from tests.support.recordings.snapshots import NOW, config

LONG = {"keep": {"last": 9}, "continuous": {"keep": "7d"}}
SHORT = {"keep": {"last": 1}, "continuous": {"keep": "1h"}}


@pytest.mark.parametrize(
    ("directory", "days_later", "deletes"),
    [("other", 0, False), ("same", 0, True), ("other", 8, True)],
)
def test_shorter_retention_defers_to_another_active_directory(
    tmp_path, directory, days_later, deletes
):
    long = RetentionSettings.of(config(tmp_path / "same", **LONG))
    store = catalog(
        [file(10 * n + 1, 10 * n + 10, 8 - n) for n in range(9)],
        [base(10 * n, 9 - n, retention=long) for n in range(9)],
    )
    short = config(tmp_path / directory, **SHORT)
    now = NOW + 24 * days_later * HOUR
    health = StoreHealth(store, NO_DAMAGE, {}, now)
    retention = effective_retention(short, health, short.backup.keep)
    assert (
        bool(retention.expired_backups) is bool(retention.expired_segments) is deletes
    )
    # snapshot.prune --keep=2
    assert effective_retention(short, health, KeepSection(last=2), True).expired_backups


def test_machine_without_retention_does_not_start_deleting(tmp_path):
    nothing = RetentionSettings.of(config(tmp_path))
    assert nothing.at_least(RetentionSettings.of(config(tmp_path, **LONG))) == nothing


# Each backup is given as its directory, its `keep.last` and its age in hours.
@pytest.mark.parametrize(
    ("stored", "last", "evidence"),
    [
        pytest.param([("a", 9, 7 * 24)], 9, [0], id="active"),
        pytest.param([("a", 9, 7 * 24 + 1)], 3, [], id="inactive"),
        pytest.param([("own", 9, 1)], 3, [], id="own earlier settings"),
        pytest.param([("a", 2, 1)], 3, [], id="shorter"),
        pytest.param([("a", 5, 1), ("a", 9, 2)], 5, [0], id="newest listed first"),
        pytest.param([("a", 9, 2), ("a", 5, 1)], 5, [1], id="newest listed last"),
        pytest.param([("a", 5, 2), ("b", 9, 1)], 9, [0, 1], id="longer follows"),
        pytest.param([("a", 9, 2), ("b", 5, 1)], 9, [0], id="shorter follows"),
    ],
)
def test_longest_retention_uses_the_newest_backup_of_each_active_directory(
    stored, last, evidence
):
    backups = [
        base(1, hours, retention=RetentionSettings(folder=directory, last=number))
        for directory, number, hours in stored
    ]
    own = RetentionSettings(folder="own", last=3)
    assert longest_retention(own, [*backups, base(1, 0)], NOW) == (
        RetentionSettings(folder="own", last=last),
        [backups[index] for index in evidence],
    )
