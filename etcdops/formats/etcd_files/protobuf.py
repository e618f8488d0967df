"""Reads and writes the protobuf messages in etcd's files: integers and byte strings,
without a schema."""

from __future__ import annotations

from collections import defaultdict

MAX_VARINT_SIZE = 10  # bytes


def read_varint(data: bytes, offset: int) -> tuple[int, int]:
    """The integer that begins at ``offset``, and where it ends."""
    if offset < len(data) and data[offset] < 0x80:
        return data[offset], offset + 1
    number = shift = 0
    for byte in data[offset : offset + MAX_VARINT_SIZE]:
        number |= (byte & 0x7F) << shift
        shift += 7
        if byte < 0x80:
            break
    return number, offset + shift // 7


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
    offset = 0
    last = len(message) - 1
    while offset < last:
        tag = message[offset]
        value = message[offset + 1]
        if tag | value < 0x80:
            offset += 2
        elif tag >= 0x80:
            tag, offset = read_varint(message, offset)
            value, offset = read_varint(message, offset)
        elif offset + 1 < last and message[offset + 2] < 0x80:
            value = value & 0x7F | message[offset + 2] << 7
            offset += 3
        else:
            value, offset = read_varint(message, offset + 1)
        if tag & 7 == 0:
            numbers[tag >> 3] = value
        elif tag & 7 == 2:
            strings[tag >> 3] = string = message[offset : offset + value]
            offset += value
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
