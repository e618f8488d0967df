"""Format errors, counts, sizes, durations and untrusted text for display."""

import re
from collections.abc import Mapping, Sequence
from datetime import timedelta

from etcdops.errors import HostsFailed, OpsError, Reason, reason_lines
from etcdops.output.markup import MARKED

KIB = 1024
MIB = 1024 * KIB
GIB = 1024 * MIB
TIB = 1024 * GIB


def printable(text: str) -> str:
    """Escape control characters, except newlines, in untrusted ``text``."""
    # Show the invalid bytes that os.fsdecode() turned into surrogates as \xNN.
    decoded = text.encode("utf-8", "surrogateescape").decode(
        "utf-8", "backslashreplace"
    )
    return "".join(map(_escaped, decoded))


def one_line(text: str) -> str:
    """Escape all control characters in ``text``, including newlines."""
    return printable(text).replace("\n", r"\n")


def _escaped(character: str) -> str:
    if character.isprintable() or character == "\n":
        return character
    return character.encode("unicode_escape").decode()


def group_by_line(by_host: Mapping[str, Sequence[object]]) -> list[str]:
    """Return each distinct line once, prefixed with the hosts that share it."""
    hosts: dict[str, list[str]] = {}
    for host, lines in by_host.items():
        for line in lines:
            hosts.setdefault(str(line), []).append(host)
    labels = {line: " ".join(names) for line, names in hosts.items()}
    width = max(map(len, labels.values()), default=0)
    return [f"{label:<{width}}  {line}" for line, label in labels.items()]


def error_lines(error: OpsError) -> list[str]:
    """Return the lines to print for ``error``, one per distinct failure."""
    return [f"{error.label}: {text}" for text in error_texts(error)]


def error_texts(error: OpsError) -> list[str]:
    """Return the lines of ``error_lines`` without their label."""
    errors: list[Reason | OpsError] = [*error.reasons, *error.details]
    if not error.details:
        # Without a hint, the summary adds nothing to the host errors.
        if error.hint or not isinstance(error, HostsFailed):
            errors.append(error)
    elif parts := [*filter(None, [error.headline, error.hint])]:
        errors.append(Reason("; ".join(parts), host=error.host))
    # A line break in a quoted argument must not separate a command's backticks.
    text = "\n".join(reason_lines(errors))
    lines = re.sub(MARKED, lambda command: one_line(command[0]), text).split("\n")
    return [printable(line) for line in lines]


def count(number: int, noun: str) -> str:
    """Return a count with its noun, such as "1 member" or "3 members"."""
    return f"{number} {noun}{'' if number == 1 else 's'}"


def format_size(size: int) -> str:
    """Format a size in bytes, such as ``512 B``, ``20 KiB`` or ``4.1 MiB``."""
    for unit, unit_size in (("TiB", TIB), ("GiB", GIB), ("MiB", MIB)):
        if size >= unit_size:
            return f"{size / unit_size:.1f} {unit}"
    if size >= KIB:
        return f"{size / KIB:.0f} KiB"
    return f"{size} B"


def format_duration(time: timedelta) -> str:
    """Format a duration in one unit: ``45 s``, ``5 min``, ``2 h`` or ``3 d``."""
    seconds = max(0, int(time.total_seconds()))
    for unit, size in (("d", 86400), ("h", 3600), ("min", 60)):
        if seconds == size or seconds >= 2 * size:  # 90 s must not become 1 min
            return f"{seconds // size} {unit}"
    return f"{seconds} s"
