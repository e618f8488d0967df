"""The time by the clocks of the hosts."""

from __future__ import annotations

import time
from datetime import UTC, datetime


def steady() -> float:
    """Seconds by a clock that nobody sets, and that goes on while this machine
    sleeps."""
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


class Clock:
    """Tells the time by the clocks of the hosts, because that of the control machine
    may be wrong.

    As long as no host has told its time, the clock of the control machine counts.
    """

    def __init__(self) -> None:
        self._ahead: dict[str, float] = {}  # seconds, by host
        # the time on the hosts, and that of ``steady`` then
        self._set: tuple[float, float] | None = None

    def compare(self, host: str, ahead: float) -> None:
        """Note by how many seconds the clock of ``host`` is ahead of ours."""
        self._ahead.setdefault(host, ahead)

    def now(self) -> datetime:
        """The time on most hosts.

        The first call after an answer sets the clock for good. So the time never goes
        back during a run, also if the clock of the control machine is corrected
        meanwhile.
        """
        if self._set is None:
            if not self._ahead:
                return datetime.now(UTC)
            ahead = sorted(self._ahead.values())[len(self._ahead) // 2]
            self._set = time.time() + ahead, steady()
        on_hosts, then = self._set
        return datetime.fromtimestamp(on_hosts + steady() - then, UTC)
