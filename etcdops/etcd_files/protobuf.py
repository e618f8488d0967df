"""Reads and writes the protobuf messages in etcd's files: integers and byte strings,
without a schema."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from functools import lru_cache

LONGEST_VARINT = 10  # bytes


def read_varint(data: bytes, at: int) -> tuple[int, int]:
    """The integer that begins at ``at``, and where it ends."""
    number = shift = 0
    for byte in data[at : at + LONGEST_VARINT]:
        number |= (byte & 0x7F) << shift
        shift += 7
        if byte < 0x80:
            break
    return number, at + shift // 7


@lru_cache(maxsize=1024)  # lengths, and the revision that is being written
def varint(number: int) -> bytes:
    """``number`` as protobuf writes it."""
    encoded = bytearray()
    while number > 0x7F:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes((*encoded, number))


def message(*fields: tuple[int, int | bytes]) -> bytes:
    """A message with these fields: the number and the value of each."""
    encoded = b""
    for field, value in fields:
        if isinstance(value, int):
            encoded += varint(field << 3) + varint(value)
        else:
            encoded += varint(field << 3 | 2) + varint(len(value)) + value
    return encoded


def all_fields(message: bytes) -> list[tuple[int, int | bytes]]:
    """The number of each field of a message, and its value: an integer or bytes; in
    order, and some may be repeated.

    Stops at the first field that is neither an integer nor a byte string.
    """
    fields: list[tuple[int, int | bytes]] = []
    at = 0
    last = len(message) - 1
    while at < last:
        tag = message[at]
        value = message[at + 1]
        if tag | value < 0x80:  # as most are; a log has millions
            at += 2
        elif tag < 0x80:
            value, at = read_varint(message, at + 1)
        else:
            tag, at = read_varint(message, at)
            value, at = read_varint(message, at)
        if tag & 7 == 0:
            fields.append((tag >> 3, value))
        elif tag & 7 == 2:
            fields.append((tag >> 3, message[at : at + value]))
            at += value
        else:
            break
    return fields


def all_strings(message: bytes) -> Iterator[tuple[int, bytes]]:
    """``all_fields`` without the integers, which a damaged message may have in the
    place of a byte string."""
    for field, value in all_fields(message):
        if isinstance(value, bytes):
            yield field, value


def read_fields(
    message: bytes,
) -> tuple[defaultdict[int, int], defaultdict[int, bytes]]:
    """The integers and the byte strings of a message, by field number.

    As in protobuf, a field that is not there is 0 or b''.
    """
    numbers: defaultdict[int, int] = defaultdict(int)
    strings: defaultdict[int, bytes] = defaultdict(bytes)
    for field, value in all_fields(message):
        if isinstance(value, int):
            numbers[field] = value
        else:
            strings[field] = value
    return numbers, strings
