"""Reads and writes the protobuf messages in etcd's files: integers and byte strings,
without a schema."""

from __future__ import annotations

from collections import defaultdict

LONGEST_VARINT = 10  # bytes


def read_varint(data: bytes, at: int) -> tuple[int, int]:
    """The integer that begins at ``at``, and where it ends."""
    if at < len(data) and data[at] < 0x80:
        return data[at], at + 1
    number = shift = 0
    for byte in data[at : at + LONGEST_VARINT]:
        number |= (byte & 0x7F) << shift
        shift += 7
        if byte < 0x80:
            break
    return number, at + shift // 7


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


def read_fields(
    message: bytes, in_order: list[tuple[int, bytes]] | None = None
) -> tuple[defaultdict[int, int], defaultdict[int, bytes]]:
    """The integers and the byte strings of a message, by field number. As in protobuf,
    a field that is not there is 0 or b''. ``in_order`` gets each byte string, too.

    Stops at the first field that is neither an integer nor a byte string. Most of the
    time of a replay is spent here, so it reads short numbers itself.
    """
    numbers: defaultdict[int, int] = defaultdict(int)
    strings: defaultdict[int, bytes] = defaultdict(bytes)
    at = 0
    last = len(message) - 1
    while at < last:
        tag = message[at]
        value = message[at + 1]
        if tag | value < 0x80:
            at += 2
        elif tag >= 0x80:
            tag, at = read_varint(message, at)
            value, at = read_varint(message, at)
        elif at + 1 < last and message[at + 2] < 0x80:
            value = value & 0x7F | message[at + 2] << 7
            at += 3
        else:
            value, at = read_varint(message, at + 1)
        if tag & 7 == 0:
            numbers[tag >> 3] = value
        elif tag & 7 == 2:
            strings[tag >> 3] = string = message[at : at + value]
            at += value
            if in_order is not None:
                in_order.append((tag >> 3, string))
        else:
            break
    return numbers, strings


def all_strings(message: bytes) -> list[tuple[int, bytes]]:
    """The byte strings of a message with the numbers of their fields, in order; some
    may be repeated."""
    strings: list[tuple[int, bytes]] = []
    read_fields(message, strings)
    return strings
