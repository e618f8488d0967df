"""Timeouts for host commands that allow for large data and slow links."""

from dataclasses import dataclass
from typing import Self

# The slowest rate at which a working host reads, writes or hashes, in bytes per second.
MIN_HOST_THROUGHPUT = 2 << 20
# The timeout on the host, in seconds, for commands that have no other limit.
WEEK = 7 * 86400.0


def timeout_for_size(size: int) -> int:
    """Return the seconds that the slowest host needs to process ``size`` bytes."""
    return size // MIN_HOST_THROUGHPUT


@dataclass(frozen=True)
class TimeoutPolicy:
    """A timeout of ssh.command_timeout plus ``extra`` seconds for work on the host.

    For a transfer, the timeout restarts whenever data moves in either direction, and
    ``extra`` applies only after all input has been sent.
    """

    extra: float = 0.0
    is_transfer: bool = False

    @classmethod
    def for_transfer(cls, size: int = 0) -> Self:
        """Return a transfer policy with extra time to process ``size`` bytes.

        ``size`` counts only the bytes that the host processes without sending anything.
        """
        return cls(timeout_for_size(size), is_transfer=True)


# A number is a fixed timeout in seconds, which is not configurable. None means
# ``TimeoutPolicy()``.
Timeout = TimeoutPolicy | float | None
