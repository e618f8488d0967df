"""Detect the capabilities of an output stream: width, color and Unicode."""

import locale
import os
import re
import sys
from dataclasses import dataclass
from enum import Enum
from typing import TextIO

DEFAULT_WIDTH = 80


class Style(Enum):
    """A text style, named by purpose. The value is its ANSI SGR code."""

    PLAIN = ""
    BAD = "1;31"  # bold red
    WARNING = "33"  # yellow
    GOOD = "32"  # green
    COMMAND = "36"  # cyan
    HEADING = "1"  # bold
    MINOR = "2"  # dim


@dataclass(frozen=True)
class TerminalInfo:
    """The capabilities of an output stream.

    ``width`` is 0 for a file or a pipe, where lines are never wrapped.
    """

    width: int = 0
    has_colors: bool = False
    has_unicode: bool = True

    @classmethod
    def of(cls, stream: TextIO | None) -> TerminalInfo:
        encoding = getattr(stream, "encoding", None) or "utf-8"
        has_unicode = encoding.lower().startswith("utf") and not _is_legacy_locale()
        if not (stream and stream.isatty()):
            return cls(has_unicode=has_unicode)
        term = os.environ.get("TERM", "")
        # A serial console sets TERM but reports no size. A terminal with neither is
        # assumed to be driven by a program, and its lines are not wrapped.
        width = _columns(stream) or (DEFAULT_WIDTH if term else 0)
        has_colors = term not in ("", "dumb") and not os.environ.get("NO_COLOR")
        return cls(width, has_colors, has_unicode)

    def paint(self, text: str, style: Style) -> str:
        if self.has_colors and style.value and text:
            return f"\x1b[{style.value}m{text}\x1b[0m"
        return text


def _is_legacy_locale() -> bool:
    """Return whether the user chose the C locale, or an encoding such as Latin-1.

    The stream's encoding does not show this because Python defaults to UTF-8 mode.
    """
    ctype = os.environ.get("LC_CTYPE")
    if ctype == "C.UTF-8" and sys.flags.utf8_mode:
        ctype = None  # Python sets this value itself in the C locale
    if (os.environ.get("LC_ALL") or ctype or os.environ.get("LANG")) in ("C", "POSIX"):
        return True
    # ASCII here means that the locale is not installed, as is common over SSH.
    return locale.getencoding() not in ("UTF-8", "ANSI_X3.4-1968", "US-ASCII")


def _columns(terminal: TextIO) -> int:
    """Return the terminal's width, falling back to $COLUMNS and then to 0."""
    try:
        columns = os.get_terminal_size(terminal.fileno()).columns
    except OSError:
        columns = 0
    variable = os.environ.get("COLUMNS", "")
    return columns or (int(variable) if variable.isdecimal() else 0)


def width_of(text: str) -> int:
    """Return the display width of ``text`` in terminal columns.

    Wide characters, such as Chinese ones, count as two, and color codes as zero.
    """
    text = re.sub("\x1b[^m]*m", "", text)
    if text.isascii():
        return len(text)
    from wcwidth import wcswidth

    return max(wcswidth(text), 0) or len(text)  # -1 for a control character
