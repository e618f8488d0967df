"""Fixtures for the tests of whole tasks."""

from pathlib import Path

import pytest

from tests.support.fakes.clock import FakeClock
from tests.unit.tasks.simulated_cluster import SimulatedCluster


@pytest.fixture
def etcd(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, clock: FakeClock
) -> SimulatedCluster:
    """Empty hosts in memory, and a config.yaml for three members without TLS."""
    monkeypatch.chdir(tmp_path)
    return SimulatedCluster(tmp_path, monkeypatch)


@pytest.fixture
def declines(monkeypatch: pytest.MonkeyPatch) -> None:
    """Put an operator at a terminal, who answers every question with no."""
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("etcdops.output.Reporter.ask", lambda *_: "no")
