"""The result of a command on a host."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class Completed:
    """The exit status of a command, its output, and how long it took.

    ``rc`` is negative if a signal ended it. In the output, what is not UTF-8 is
    replaced. ``began``: whether the command has printed its first line. If not, the
    output is from the login shell.
    """

    rc: int
    stdout: str
    stderr: str
    seconds: float
    began: bool = True

    @property
    def was_ended(self) -> bool:
        """Whether the exit status is that of `timeout`, or of a signal."""
        return self.rc in {124, 137, -1}


def last_words(text: str, lines: int = 3) -> str:
    """The last ``lines`` that are not blank, as one line."""
    said = [line.strip() for line in text[-4000:].splitlines()]
    return "; ".join([line for line in said if line][-lines:])


def saying(text: str, lines: int = 3) -> str:
    words = last_words(text, lines)
    return f": {words}" if words else ""
