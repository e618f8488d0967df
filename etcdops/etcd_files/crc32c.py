"""CRC-32C, the checksum in etcd's write-ahead log.

Python needs a second for 8 MB of it. So where only the first bytes of a long record
change, its new checksum is derived from the old one.
"""

from __future__ import annotations

from functools import cache

POLYNOMIAL = 0x82F63B78


def crc32c(previous: int, data: bytes) -> int:
    """The checksum of everything that has the checksum ``previous``, and ``data``."""
    crc = previous ^ 0xFFFFFFFF
    table = _table()
    for byte in data:
        crc = table[(crc ^ byte) & 0xFF] ^ (crc >> 8)
    return crc ^ 0xFFFFFFFF


def difference_after(difference: int, length: int) -> int:
    """How two checksums differ after the same ``length`` bytes, if they had this
    ``difference`` before.

    A checksum is a polynomial, and each further byte multiplies it by x**8. So it does
    not matter which bytes these are. Differences are those of an exclusive or.
    """
    return _product(difference, _factor_of(length))


@cache
def _factor_of(length: int) -> int:
    """x to the power of 8 * ``length``."""
    if length == 0:
        return 1 << 31  # the highest bit is x**0
    half = _factor_of(length // 2)
    square = _product(half, half)
    return _product(square, 1 << 23) if length % 2 else square


def _product(one: int, other: int) -> int:
    """The product of two polynomials, modulo that of the checksum."""
    product = 0
    while one:
        if one & 0x80000000:
            product ^= other
        one = one << 1 & 0xFFFFFFFF
        other = (other >> 1) ^ (POLYNOMIAL if other & 1 else 0)
    return product


@cache
def _table() -> tuple[int, ...]:
    table = []
    for crc in range(256):
        for _ in range(8):
            crc = (crc >> 1) ^ (POLYNOMIAL if crc & 1 else 0)
        table.append(crc)
    return tuple(table)
