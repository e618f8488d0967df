"""Read and rewrite hand-edited text files, such as config.yaml.

Editors save files with different encodings, line endings and invisible characters.
``decode`` returns the text as the user saw it, and ``encode`` converts an edited
version back to the file's original format.
"""

from __future__ import annotations

import codecs
import re
from difflib import SequenceMatcher

# surrogateescape decodes invalid UTF-8 bytes to U+DC80..U+DCFF, which YAML rejects even
# in a comment. Map them to the private-use range U+10FF80..U+10FFFF instead.
_FROM_BYTES = {0xDC00 + byte: 0x10FF00 + byte for byte in range(128, 256)}
_TO_BYTES = {character: byte for byte, character in _FROM_BYTES.items()}
# Concatenated files and pasted text can contain invisible characters, and old DOS
# programs end a file with Ctrl-Z.
_INVISIBLE = "[\ufeff\u200b\u200e\u200f\u2060\xad\x1a\u202a-\u202e\u2066-\u2069]"
_SPACE = "[\xa0\u1680\u2000-\u200a\u202f\u205f\u3000\u2028\u2029]"


def decode(data: bytes) -> str:
    r"""Decode ``data``, normalizing whitespace and removing invisible characters.

    Line endings become ``\n``, and Unicode spaces become plain spaces.

    A byte that is not valid UTF-8 could be any letter of a legacy code page, so it
    becomes a placeholder at or above U+10FF80. That is harmless in a comment, but the
    caller must reject a value that contains one, which ``str.isprintable`` detects.
    """
    return _normalize(data.decode(*_detect_encoding(data)))


def encode(text: str, old: bytes) -> bytes:
    """Encode ``text``, an edited version of ``decode(old)``, in the format of ``old``.

    Unchanged lines are preserved byte for byte.
    """
    encoding = _detect_encoding(old)
    content = old.decode(*encoding)
    # Handle the BOM separately so that it survives an edit to the first line.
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
    """Return the encoding of ``data`` and an error handler that keeps invalid bytes."""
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
    # YAML rejects tabs on blank lines and before a comment line, where they are
    # invisible.
    return re.sub(r"(?m)^ *\t[ \t]*(?=#|$)", "", text)
