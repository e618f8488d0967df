"""Format keys and values for etcdctl transactions, the command line and display."""

import os
import shlex
from typing import NamedTuple

from etcdops.errors import UsageError
from etcdops.output import one_line


class KeyValue(NamedTuple):
    """A key and its value at one revision.

    This is a tuple to save memory, because a snapshot can contain millions of them.
    """

    key: bytes
    value: bytes
    changed: int  # the revision of this change (etcd's mod_revision)
    lease: int = 0  # 0 if the key has no lease
    # The number of writes since the key was created, or 0 if this change deleted it.
    version: int = 1

    @property
    def size(self) -> int:
        return len(self.key) + len(self.value)


def range_end(prefix: bytes) -> bytes:
    """Return the exclusive end of the range of keys that start with ``prefix``.

    If there is no upper bound, return a NUL byte, which etcd reads as "all following
    keys".
    """
    stem = prefix.rstrip(b"\xff")
    if not stem:
        return b"\0"
    return stem[:-1] + bytes([stem[-1] + 1])


def request(command: str, *operands: bytes) -> str:
    """Format one operation of a transaction. ``command`` may include flags."""
    return " ".join([command, "--", *map(quote, operands)])


def unchanged_since(revision: int, key: bytes) -> str:
    """Format a transaction condition that ``key`` was last modified at ``revision``.

    A revision of 0 requires that the key does not exist.
    """
    return f'mod({quote(key)}) = "{revision}"'


def quote(data: bytes) -> str:
    """Quote arbitrary bytes as a Go string literal, for use in a transaction."""
    return f'"{"".join(map(ESCAPED.__getitem__, data))}"'


ESCAPED = [
    chr(byte) if 32 <= byte < 127 and byte not in b'"\\' else f"\\x{byte:02x}"
    for byte in range(256)
]


def parse_key(text: str, in_hex: bool) -> bytes:
    try:
        return bytes.fromhex(text) if in_hex else os.fsencode(text)
    except ValueError:
        raise UsageError(
            f"{text!r} is not a sequence of hexadecimal bytes",
            hint="use two digits per byte, such as 2f61 for /a",
        ) from None


def to_text(data: bytes, in_hex: bool) -> str:
    r"""Decode a key or value for display, escaping invalid UTF-8 as \xNN."""
    return data.hex() if in_hex else data.decode("utf-8", "backslashreplace")


def as_argument(key: bytes) -> str:
    """Format ``key`` as a command-line argument.

    Use hexadecimal and --hex if the key is not printable or starts with a dash.
    """
    text = os.fsdecode(key)
    return (
        shlex.quote(text)
        if text.isprintable() and not text.startswith("-")
        else f"{key.hex()} --hex"
    )


def with_prefix(noun: str, prefix: bytes, in_hex: bool) -> str:
    """Qualify a noun such as "no key" with ``prefix``, unless the prefix is empty."""
    if not prefix:
        return noun
    return f"{noun} that starts with {to_single_line(prefix, in_hex)}"


def to_single_line(name: bytes, in_hex: bool) -> str:
    """Decode like ``to_text``, and escape line breaks and control characters."""
    return one_line(to_text(name, in_hex))
