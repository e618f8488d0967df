"""Fixtures for testing the checks for lost writes."""

from pathlib import Path

import pytest

from tests.unit.recovery.lost_writes.fake_cluster import FakeCluster


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeCluster:
    return FakeCluster(tmp_path, monkeypatch)
