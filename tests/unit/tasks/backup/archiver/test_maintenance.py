"""What the maintenance of the WAL archive bundles and deletes."""

from __future__ import annotations

from datetime import timedelta
from unittest.mock import Mock, call

import pytest

from etcdops.tasks.backup.archiver import maintenance
from tests.unit.recovery.plan.situations import TO_20

PART = ".0a1b2c3d.part"


@pytest.mark.parametrize(
    ("hours", "is_deleted"), [(-25, False), (0, False), (24, False), (25, True)]
)
def test_partial_upload_is_deleted_after_a_day(hours: int, is_deleted: bool) -> None:
    store = Mock(files={"log": {TO_20.name: 1, TO_20.name + PART: 1}}.get)
    sample = Mock(time=TO_20.end.time + timedelta(hours=hours))
    maintenance._bundle(store, Mock(followed=[]), Mock(), sample)
    assert store.mock_calls == ([call.delete(TO_20.path + PART)] if is_deleted else [])


def test_ranges_of_all_followed_timelines_are_bundled(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    store = Mock(files=lambda directory: {})
    damage = Mock()
    bundle = Mock()
    monkeypatch.setattr(maintenance, "bundle_segments", bundle)
    monkeypatch.setattr(maintenance, "Coverage", lambda *args: Mock(ranges=[args]))
    sample = Mock(time=TO_20.end.time)
    maintenance._bundle(store, Mock(followed=["a", "b"]), damage, sample)
    bundle.assert_called_once_with(store, ("b", damage), ("a", damage))
