"""Fixtures for the tests of the backup tasks."""

from pathlib import Path

import pytest

from tests.unit.tasks.backup.replayable_store import (
    ReplayableStore,
    replace_etcd_with_model,
)


@pytest.fixture
def store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> ReplayableStore:
    replace_etcd_with_model(monkeypatch)
    return ReplayableStore(tmp_path)
