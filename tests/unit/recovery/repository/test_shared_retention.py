"""A machine with a shorter retention deletes nothing that another machine keeps."""

from __future__ import annotations

import pytest

from etcdops.config.settings import KeepSection
from etcdops.recovery.plan.coverage import NO_DAMAGE
from etcdops.recovery.repository.expire import effective_retention
from etcdops.recovery.repository.store_health import StoreHealth
from etcdops.recovery.store.retention_settings import RetentionSettings
from tests.unit.snapshots import NOW, config
from tests.unit.stored_log import HOUR, base, catalog, file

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
