"""How long a command on a host may take, so that neither much data nor a slow link
makes it fail."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Self

# Bytes a second at which the slowest host that still works reads, writes or hashes
MIN_HOST_THROUGHPUT = 2 << 20
# Seconds after which a host ends a command that has no limit of its own
WEEK = 7 * 86400.0


def timeout_for_size(size: int) -> int:
    """The longest time that a host needs to work on ``size`` bytes."""
    return size // MIN_HOST_THROUGHPUT


@dataclass(frozen=True)
class TimeoutPolicy:
    """ssh.command_timeout, and ``extra`` seconds for the work on the host.

    For a transfer, the time counts from the last byte that has moved in either
    direction, and the ``extra`` is given only once all input is sent.
    """

    extra: float = 0.0
    is_transfer: bool = False

    @classmethod
    def for_transfer(cls, size: int = 0) -> Self:
        """``size``: the bytes on which the host works without sending anything."""
        return cls(timeout_for_size(size), is_transfer=True)


# A number is a fixed limit in seconds, which no setting changes. None is ``TimeoutPolicy()``.
Timeout = TimeoutPolicy | float | None
