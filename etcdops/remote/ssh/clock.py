"""The time by the clocks of the hosts."""

from __future__ import annotations

import time
from datetime import UTC, datetime


def boot_time_seconds() -> float:
    """Seconds by a clock that nobody sets, and that goes on while this machine
    sleeps."""
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


class Clock:
    """Tells the time by the clocks of the hosts, because that of the control machine
    may be wrong.

    As long as no host has told its time, the clock of the control machine counts.
    """

    def __init__(self) -> None:
        self._offsets: dict[str, float] = {}  # seconds, by host
        # the time on the hosts, and that of ``boot_time_seconds`` then
        self._reference: tuple[float, float] | None = None

    def record_offset(self, host: str, offset: float) -> None:
        """Note by how many seconds the clock of ``host`` is ahead of ours."""
        self._offsets.setdefault(host, offset)

    def now(self) -> datetime:
        """The time on most hosts.

        The first call after an answer sets the clock for good. So the time never goes
        back during a run, also if the clock of the control machine is corrected
        meanwhile.
        """
        if self._reference is None:
            if not self._offsets:
                return datetime.now(UTC)
            offset = sorted(self._offsets.values())[len(self._offsets) // 2]
            self._reference = time.time() + offset, boot_time_seconds()
        host_time, reference_time = self._reference
        return datetime.fromtimestamp(
            host_time + boot_time_seconds() - reference_time, UTC
        )
