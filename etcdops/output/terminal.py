"""What is behind a stream: how wide it is, and whether it shows colours."""

from __future__ import annotations

import os
import re
from dataclasses import dataclass
from enum import Enum
from typing import TextIO

DEFAULT_WIDTH = 80


class Style(Enum):
    """What a text means, with the code of its colour."""

    PLAIN = ""
    BAD = "1;31"  # bold red
    WARNING = "33"  # yellow
    GOOD = "32"  # green
    COMMAND = "36"  # cyan
    HEADING = "1"  # bold
    MINOR = "2"  # dim


@dataclass(frozen=True)
class TerminalInfo:
    """``width`` is 0 for a file or a pipe, where lines have no limit."""

    width: int = 0
    has_colors: bool = False
    has_unicode: bool = True

    @classmethod
    def of(cls, stream: TextIO | None) -> TerminalInfo:
        encoding = getattr(stream, "encoding", None) or "utf-8"
        has_unicode = encoding.lower().startswith("utf")
        if not (stream and stream.isatty()):
            return cls(has_unicode=has_unicode)
        term = os.environ.get("TERM", "")
        # A serial console tells only its kind. What tells neither is a program.
        width = _columns(stream) or (DEFAULT_WIDTH if term else 0)
        has_colors = term not in ("", "dumb") and not os.environ.get("NO_COLOR")
        return cls(width, has_colors, has_unicode)

    def paint(self, text: str, style: Style) -> str:
        if self.has_colors and style.value and text:
            return f"\x1b[{style.value}m{text}\x1b[0m"
        return text


def _columns(terminal: TextIO) -> int:
    """The width that the terminal tells, or else COLUMNS; 0 if neither does."""
    try:
        columns = os.get_terminal_size(terminal.fileno()).columns
    except OSError:
        columns = 0
    variable = os.environ.get("COLUMNS", "")
    return columns or (int(variable) if variable.isdecimal() else 0)


def width_of(text: str) -> int:
    """The columns that ``text`` takes: a Chinese character takes two, a colour
    none."""
    text = re.sub("\x1b[^m]*m", "", text)
    if text.isascii():
        return len(text)
    from wcwidth import wcswidth

    return max(wcswidth(text), 0) or len(text)  # -1 with a control character
