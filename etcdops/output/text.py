"""Errors, sizes, numbers and foreign text, as the operator reads them."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from datetime import timedelta

from etcdops.errors import HostsFailed, OpsError, reason_lines
from etcdops.output.markup import MARKED

KIB = 1024
MIB = 1024 * KIB
GIB = 1024 * MIB
TIB = 1024 * GIB


def printable(text: str) -> str:
    """Escape control characters in ``text``, which may come from a host, except line
    breaks."""
    # undoes os.fsdecode
    decoded = text.encode("utf-8", "surrogateescape").decode(
        "utf-8", "backslashreplace"
    )
    return "".join(map(_escaped, decoded))


def one_line(text: str) -> str:
    """Escape control characters in ``text``, also line breaks."""
    return printable(text).replace("\n", r"\n")


def _escaped(character: str) -> str:
    if character.isprintable() or character == "\n":
        return character
    return character.encode("unicode_escape").decode()


def group_by_line(by_host: Mapping[str, Sequence[object]]) -> list[str]:
    """``HOSTS  LINE`` for each different line, with all hosts that have it."""
    hosts: dict[str, list[str]] = {}
    for host, lines in by_host.items():
        for line in lines:
            hosts.setdefault(str(line), []).append(host)
    labels = {line: " ".join(names) for line, names in hosts.items()}
    width = max(map(len, labels.values()), default=0)
    return [f"{label:<{width}}  {line}" for line, label in labels.items()]


def error_lines(error: OpsError) -> list[str]:
    """The lines that are printed for an error, one for each thing that went wrong."""
    errors = [*error.reasons, error]
    if isinstance(error, HostsFailed) and not error.hint:
        errors.pop()  # it says no more than the errors of the hosts
    # A line break in a quoted argument must not separate a command's backticks.
    text = "\n".join(reason_lines(errors))
    lines = re.sub(MARKED, lambda command: one_line(command[0]), text).split("\n")
    return [f"{error.label}: {printable(line)}" for line in lines]


def count(number: int, noun: str) -> str:
    """Such as "1 member" or "3 members"."""
    return f"{number} {noun}{'' if number == 1 else 's'}"


def format_size(size: int) -> str:
    """Bytes in the largest unit that fits: ``512 B``, ``20 KiB``, ``4.1 MiB``."""
    for unit, unit_size in (("TiB", TIB), ("GiB", GIB), ("MiB", MIB)):
        if size >= unit_size:
            return f"{size / unit_size:.1f} {unit}"
    if size >= KIB:
        return f"{size / KIB:.0f} KiB"
    return f"{size} B"


def format_duration(time: timedelta) -> str:
    """``time`` in the largest unit that fits: ``45 s``, ``5 min``, ``2 h``, ``3 d``."""
    seconds = max(0, int(time.total_seconds()))
    for unit, size in (("d", 86400), ("h", 3600), ("min", 60)):
        if seconds == size or seconds >= 2 * size:  # 90 s must not become 1 min
            return f"{seconds // size} {unit}"
    return f"{seconds} s"
