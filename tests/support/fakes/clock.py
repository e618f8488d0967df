"""The fake clock behind the ``clock`` fixture."""

import sys
import time
from collections.abc import Callable

import pytest


class FakeClock:
    """A replacement for the ``time`` module in which only sleeping takes time.

    Attributes:
        now: The value of ``monotonic()``. A test may also advance it.
        wall: The value of ``time()``, or None to use the real wall clock.
        sleeps: The duration of each sleep so far.
        on_sleep: Called with the duration after each sleep, to simulate what happens in
            the meantime.
    """

    def __init__(self) -> None:
        self.now = 1000.0
        self.wall: float | None = None
        self.sleeps: list[float] = []
        self.on_sleep: Callable[[float], object] = lambda seconds: None

    def install(self, monkeypatch: pytest.MonkeyPatch) -> None:
        """Replace ``time`` in every loaded module of etcdops, but not in libraries."""
        for name, module in [*sys.modules.items()]:
            if name.startswith("etcdops.") and vars(module).get("time") is time:
                monkeypatch.setattr(module, "time", self)

    def monotonic(self) -> float:
        return self.now

    def time(self) -> float:
        return time.time() if self.wall is None else self.wall

    def sleep(self, seconds: float) -> None:
        self.now += seconds
        self.sleeps.append(seconds)
        self.on_sleep(seconds)

    def __getattr__(self, name: str) -> object:
        """Provide the rest of the ``time`` module."""
        return getattr(time, name)
