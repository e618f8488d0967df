"""How far transfers have come, how fast they are, and how long they will still take."""

from __future__ import annotations

import math
from collections.abc import Collection
from dataclasses import dataclass
from datetime import timedelta

from etcdops.output.text import format_duration, format_size

MIN_RATE_SECONDS = 1.0  # seconds; a rate over less time says little


@dataclass(frozen=True)
class Transfer:
    """It had ``first`` bytes at the time ``began``, and has ``done`` bytes ``now``.
    ``total`` is 0 if it is unknown."""

    began: float
    first: int
    now: float
    done: int
    total: int

    @property
    def rate(self) -> float:
        """Bytes a second; 0 if that is not known yet."""
        seconds = self.now - self.began
        return (
            (self.done - self.first) / seconds if seconds >= MIN_RATE_SECONDS else 0.0
        )


def describe(transfers: Collection[Transfer]) -> str:
    """Transfers that run side by side, such as '2.0 MiB of 8.0 MiB, 512 KiB/s, 12 s
    left'. The slowest one decides how much time is left."""
    done = sum(transfer.done for transfer in transfers)
    total = sum(transfer.total for transfer in transfers)
    parts = [format_size(done) + (f" of {format_size(total)}" if total else "")]
    running = [
        transfer
        for transfer in transfers
        if transfer.rate and transfer.done != transfer.total
    ]
    if running:
        parts.append(
            f"{format_size(int(sum(transfer.rate for transfer in running)))}/s"
        )
    seconds_left = [
        (transfer.total - transfer.done) / transfer.rate
        for transfer in running
        if transfer.total > transfer.done
    ]
    if seconds_left:
        parts.append(
            f"{format_duration(timedelta(seconds=math.ceil(max(seconds_left))))} left"
        )
    return ", ".join(parts)
