"""The fake clock behind the ``clock`` fixture."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable

import pytest


class FakeClock:
    """A replacement for the ``time`` module in which only sleeping takes time.

    Attributes:
        now: The value of ``monotonic()``. A test may also advance it.
        sleeps: The duration of each sleep so far.
        on_sleep: Called with the duration after each sleep, to simulate what happens in
            the meantime.
    """

    def __init__(self) -> None:
        self.now = 1000.0
        self.sleeps: list[float] = []
        self.on_sleep: Callable[[float], object] = lambda seconds: None

    def install(self, monkeypatch: pytest.MonkeyPatch) -> None:
        """Replace ``time`` in every loaded module of etcdops, but not in libraries."""
        for name, module in [*sys.modules.items()]:
            if name.startswith("etcdops.") and vars(module).get("time") is time:
                monkeypatch.setattr(module, "time", self)

    def monotonic(self) -> float:
        return self.now

    def sleep(self, seconds: float) -> None:
        self.now += seconds
        self.sleeps.append(seconds)
        self.on_sleep(seconds)

    def __getattr__(self, name: str) -> object:
        """Provide the rest of the ``time`` module, including the real wall clock."""
        return getattr(time, name)
