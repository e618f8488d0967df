"""Tell the time by the hosts' clocks rather than the control machine's."""

import time
from datetime import UTC, datetime


def boot_time_seconds() -> float:
    """Return monotonic time in seconds, including time spent suspended on Linux."""
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


class Clock:
    """A clock that follows the hosts, because the control machine's may be wrong.

    The local clock is used until a host has reported its time.
    """

    def __init__(self) -> None:
        self._offsets: dict[str, float] = {}  # seconds, by host
        # The hosts' time and ``boot_time_seconds()`` at the same instant.
        self._reference: tuple[float, float] | None = None

    def record_offset(self, host: str, offset: float) -> None:
        """Record that the clock of ``host`` is ``offset`` seconds ahead of ours."""
        self._offsets.setdefault(host, offset)

    def now(self) -> datetime:
        """Return the median of the hosts' times.

        The offset is fixed at the first call after any host has reported. From then on
        the time never goes backward, even if the local clock is adjusted.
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
