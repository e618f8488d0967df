"""Serial numbers that say which of two certificates is the newer one.

Their dates cannot, because clocks may be wrong. So a serial number consists of a fixed
mark, a generation, and random bits. A certificate gets a higher generation than all
that it replaces.
"""

from __future__ import annotations

import secrets
from collections.abc import Iterable

MARK = 0x7CD0
GENERATION_BITS = 24
RANDOM_BITS = 112


def next_serial(replaced: Iterable[int]) -> int:
    """A new serial number that is newer than those ``replaced``."""
    generation = max(map(generation_of, replaced), default=-1) + 1
    high_bits = (MARK << GENERATION_BITS) + generation
    return (high_bits << RANDOM_BITS) + secrets.randbits(RANDOM_BITS)


def generation_of(serial: int) -> int:
    """0 for a first certificate, and for one of etcdops 0.1.0 or another program."""
    mark, generation = divmod(serial >> RANDOM_BITS, 1 << GENERATION_BITS)
    return generation if mark == MARK else 0
