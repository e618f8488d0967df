"""The result of a command on a host."""

from dataclasses import dataclass


@dataclass(frozen=True)
class CommandResult:
    """The exit status, output and duration of a command.

    Attributes:
        rc: The exit status, which is negative if a signal killed the command.
        stdout: The output, with invalid UTF-8 replaced. The same goes for ``stderr``.
        has_started: Whether the command printed its start marker. If not, the output
            came from the login shell.
    """

    rc: int
    stdout: str
    stderr: str
    seconds: float
    has_started: bool = True

    @property
    def was_killed(self) -> bool:
        """Whether the exit status indicates timeout(1) or a signal."""
        return self.rc in {124, 137, -1}


def last_lines(text: str, lines: int = 3) -> str:
    """Return the last nonblank lines of ``text``, joined into one line."""
    stripped = [line.strip() for line in text[-4000:].splitlines()]
    return "; ".join([line for line in stripped if line][-lines:])


def output_suffix(text: str, lines: int = 3) -> str:
    summary = last_lines(text, lines)
    return f": {summary}" if summary else ""
