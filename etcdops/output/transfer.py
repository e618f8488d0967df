"""Compute and format the progress, rate and remaining time of transfers."""

import math
from collections.abc import Collection
from dataclasses import dataclass
from datetime import timedelta

from etcdops.output.text import format_duration, format_size

MIN_RATE_SECONDS = 1.0  # a rate measured over less time is unreliable


@dataclass(frozen=True)
class Transfer:
    """The progress of one transfer.

    Attributes:
        began: The monotonic time of the first sample.
        first: The bytes transferred at the first sample.
        now: The monotonic time of the latest sample.
        done: The bytes transferred at the latest sample.
        total: The total size in bytes, or 0 if unknown.
    """

    began: float
    first: int
    now: float
    done: int
    total: int

    @property
    def rate(self) -> float:
        """The average rate in bytes per second, or 0 if it is too early to tell."""
        seconds = self.now - self.began
        return (
            (self.done - self.first) / seconds if seconds >= MIN_RATE_SECONDS else 0.0
        )


def describe(transfers: Collection[Transfer]) -> str:
    """Summarize parallel transfers: '2.0 MiB of 8.0 MiB, 512 KiB/s, 12 s left'.

    The remaining time is that of the transfer expected to finish last.
    """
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
