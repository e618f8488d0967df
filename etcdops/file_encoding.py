"""Texts that a user wrote: read as an editor shows them, and written again in the form
in which they were saved."""

from __future__ import annotations

import codecs
import re
from difflib import SequenceMatcher

# Python reads a byte that is not UTF-8 as U+DC80... (surrogateescape), which YAML
# refuses even in a comment. So such a byte is U+10FF80... in the text.
_FROM_BYTES = {0xDC00 + byte: 0x10FF00 + byte for byte in range(128, 256)}
_TO_BYTES = {character: byte for byte, character in _FROM_BYTES.items()}
# Joined files and copied texts have marks that nobody sees, and old DOS programs end a
# file with Ctrl-Z.
_INVISIBLE = "[\ufeff\u200b\u200e\u200f\u2060\xad\x1a\u202a-\u202e\u2066-\u2069]"
_SPACE = "[\xa0\u1680\u2000-\u200a\u202f\u205f\u3000\u2028\u2029]"


def decode(data: bytes) -> str:
    r"""The text in ``data``, with ``\n`` after each line, plain spaces, and without
    invisible characters.

    A byte that is not UTF-8 becomes a character from U+10FF80 on, since it may be any
    letter of an old code page. That does not matter in a comment, but a value that has
    one must be refused (``str.isprintable`` is false for it).
    """
    return _normalize(data.decode(*_detect_encoding(data)))


def encode(text: str, old: bytes) -> bytes:
    """``text``, which was ``decode(old)`` before it was edited, as ``old`` was saved.

    Other lines keep every byte.
    """
    encoding = _detect_encoding(old)
    content = old.decode(*encoding)
    # not a part of the first line, which may be edited
    bom = "\ufeff" if content.startswith("\ufeff") else ""
    line_end = _detect_line_ending(content)
    original_lines = content.removeprefix(bom).splitlines(keepends=True)
    before = [_normalize(line) for line in original_lines]
    after = text.splitlines(keepends=True)
    changes = SequenceMatcher(a=before, b=after, autojunk=False).get_opcodes()
    result = bom
    for change, old_start, old_end, new_start, new_end in changes:
        if change == "equal":
            result += "".join(original_lines[old_start:old_end])
        else:
            result += "".join(after[new_start:new_end]).replace("\n", line_end)
    return result.translate(_TO_BYTES).encode(*encoding)


def _detect_line_ending(content: str) -> str:
    for ending in ("\r\n", "\n", "\r"):
        if ending in content:
            return ending
    return "\n"


def _detect_encoding(data: bytes) -> tuple[str, str]:
    """The encoding, and what Python does with bytes that it does not allow: they are
    kept."""
    is_little_endian = data.startswith(codecs.BOM_UTF16_LE) or data[1:2] == b"\0"
    is_big_endian = data.startswith((codecs.BOM_UTF16_BE, b"\0"))
    if len(data) % 2 == 0 and (is_little_endian or is_big_endian):
        return "utf-16-le" if is_little_endian else "utf-16-be", "surrogatepass"
    return "utf-8", "surrogateescape"


def _normalize(text: str) -> str:
    text = text.translate(_FROM_BYTES)
    text = re.sub(_INVISIBLE, "", text)
    text = re.sub(_SPACE, " ", text)
    text = re.sub("\r\n?", "\n", text)
    # YAML allows no tab there, although nobody sees it
    return re.sub(r"(?m)^ *\t[ \t]*(?=#|$)", "", text)
