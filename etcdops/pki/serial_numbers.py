"""Serial numbers that show which of two certificates is newer.

Validity dates are unreliable for this, because clocks may be wrong. Instead, a serial
number consists of a fixed marker, a generation counter and random bits. Each
certificate gets a higher generation than all the certificates it replaces.
"""

import secrets
from collections.abc import Iterable

MARK = 0x7CD0
GENERATION_BITS = 24
RANDOM_BITS = 112


def next_serial(replaced: Iterable[int]) -> int:
    """Return a new serial number with a higher generation than any in ``replaced``."""
    generation = max(map(generation_of, replaced), default=-1) + 1
    high_bits = (MARK << GENERATION_BITS) + generation
    return (high_bits << RANDOM_BITS) + secrets.randbits(RANDOM_BITS)


def has_mark(serial: int) -> bool:
    """Return whether this serial number has our mark, which external CAs do not set."""
    return serial >> (GENERATION_BITS + RANDOM_BITS) == MARK


def generation_of(serial: int) -> int:
    """Return the generation encoded in a serial number.

    It is 0 for a first certificate, and for one without our mark.
    """
    generation = (serial >> RANDOM_BITS) % (1 << GENERATION_BITS)
    return generation if has_mark(serial) else 0
