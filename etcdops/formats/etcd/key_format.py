"""Keys and values: how etcdctl reads them in a transaction, and how an operator types
and sees them."""

from __future__ import annotations

import os
import shlex
from typing import NamedTuple

from etcdops.errors import UsageError
from etcdops.output import one_line


class KeyValue(NamedTuple):
    """A key at some revision. A tuple, because a snapshot may have millions."""

    key: bytes
    value: bytes
    changed: int  # the revision that has set this value
    lease: int = 0  # 0: none
    # how often the key has been set since it was created; 0: ``changed`` has deleted it
    version: int = 1

    @property
    def size(self) -> int:
        return len(self.key) + len(self.value)


def range_end(prefix: bytes) -> bytes:
    """The first key beyond those that begin with ``prefix``.

    For etcd a NUL as the end means: all that follow.
    """
    stem = prefix.rstrip(b"\xff")
    if not stem:
        return b"\0"
    return stem[:-1] + bytes([stem[-1] + 1])


def request(command: str, *operands: bytes) -> str:
    """A get, put or del in a transaction, such as "get --limit=5" of a key."""
    return " ".join([command, "--", *map(quote, operands)])


def unchanged_since(revision: int, key: bytes) -> str:
    """The condition in a transaction that nobody has changed ``key`` since
    ``revision``; 0: that it does not exist."""
    return f'mod({quote(key)}) = "{revision}"'


def quote(data: bytes) -> str:
    """Any bytes as one word of a transaction, with the escapes of a string in Go."""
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
            f"{text!r} is no hexadecimal number of whole bytes",
            hint="as in 2f61 for /a",
        ) from None


def to_text(data: bytes, in_hex: bool) -> str:
    """A key or value as text; bytes that are not UTF-8 become \\x.."""
    return data.hex() if in_hex else data.decode("utf-8", "backslashreplace")


def as_argument(key: bytes) -> str:
    """``key`` as it has to be typed in a command: in hexadecimal if a terminal cannot
    show it, or if it has a dash."""
    text = os.fsdecode(key)
    return (
        shlex.quote(text)
        if text.isprintable() and not text.startswith("-")
        else f"{key.hex()} --hex"
    )


def prefix_clause(prefix: bytes, in_hex: bool) -> str:
    """The words behind 'no key' in a message; '' if ``prefix`` is empty, which means
    all keys."""
    return f" that begins with {to_single_line(prefix, in_hex)}" if prefix else ""


def to_single_line(name: bytes, in_hex: bool) -> str:
    """``to_text``, with line breaks and control characters escaped."""
    return one_line(to_text(name, in_hex))
