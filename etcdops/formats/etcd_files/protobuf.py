"""Read and write protobuf messages without a schema.

Only varints and byte strings are supported.
"""

from collections import defaultdict

MAX_VARINT_SIZE = 10  # bytes


def read_varint(data: bytes, offset: int) -> tuple[int, int]:
    """Return the varint at ``offset``, and the offset that follows it."""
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
    encoded = bytearray()
    while number > 0x7F:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes((*encoded, number))


def message(*fields: tuple[int, int | bytes]) -> bytes:
    """Encode a message from pairs of field number and value."""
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
    """Return a message's integers and byte strings, each by field number.

    As in protobuf, a missing field reads as 0 or b''. If ``in_order`` is given, also
    append every byte string to it. Parsing stops at the first field of any other type.

    A replay spends most of its time here, so short varints are decoded inline.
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
    """Return the field number and value of every byte string, including repeats."""
    strings: list[tuple[int, bytes]] = []
    read_fields(message, strings)
    return strings


def repeated_field(message: bytes, number: int) -> list[bytes]:
    """Return every value of the length-delimited field ``number``."""
    return [value for field, value in all_strings(message) if field == number]
