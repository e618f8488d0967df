"""The result of a command on a host."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class CommandResult:
    """The exit status of a command, its output, and how long it took.

    ``rc`` is negative if a signal ended it. In the output, what is not UTF-8 is
    replaced. ``has_started``: whether the command has printed its first line. If not, the
    output is from the login shell.
    """

    rc: int
    stdout: str
    stderr: str
    seconds: float
    has_started: bool = True

    @property
    def was_killed(self) -> bool:
        """Whether the exit status is that of `timeout`, or of a signal."""
        return self.rc in {124, 137, -1}


def last_lines(text: str, lines: int = 3) -> str:
    """The last ``lines`` that are not blank, as one line."""
    stripped = [line.strip() for line in text[-4000:].splitlines()]
    return "; ".join([line for line in stripped if line][-lines:])


def output_suffix(text: str, lines: int = 3) -> str:
    summary = last_lines(text, lines)
    return f": {summary}" if summary else ""
