"""A fake clock for tests that wait at the health gate."""

from __future__ import annotations

import pytest

from etcdops.remote.cluster import health_gate


class Clock:
    """A clock that advances only when ``sleep`` is called."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now = 1000.0
        monkeypatch.setattr(health_gate, "time", self)

    def monotonic(self) -> float:
        return self.now

    def sleep(self, seconds: float) -> None:
        self.now += seconds
