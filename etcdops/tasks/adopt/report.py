"""Lay out adopt's report so that it fits on one screen, even in a log.

Only the --json document lists etcdops's default settings and the files of the deploy.
"""

import re
import sys
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from etcdops.errors import Reason, reason_lines
from etcdops.output import markup
from etcdops.output.message import fill
from etcdops.tasks.adopt.differences import ADDED_DEFAULT, Difference

WIDTH = 120
INDENT = "    "


def difference_lines(by_member: Mapping[str, Sequence[Difference]]) -> list[str]:
    """Return one line for all the differences that have the same reason."""
    reasons = []
    for name, differences in by_member.items():
        subjects: dict[str, list[str]] = {}
        for what, why in differences:
            subjects.setdefault(why, []).append(what)
        subjects.pop(ADDED_DEFAULT, None)
        for why, whats in subjects.items():
            reasons.append(Reason(f"{', '.join(whats)}: {why}", host=name))
    return member_lines(reasons, by_member)


def member_lines(reasons: Sequence[Reason], names: Collection[str]) -> list[str]:
    """Return indented lines, which name the members only if some are not affected."""
    shown = []
    for reason in reasons:
        is_common = all(replace(reason, host=name) in reasons for name in names)
        shown.append(replace(reason, host="") if is_common else reason)
    return [INDENT + line for line in reason_lines(shown)]


def locations(places: Iterable[str]) -> str:
    """Join locations of the form MEMBER:PATH, naming each path once."""
    members: dict[str, list[str]] = {}
    for place in places:
        name, _, path = place.partition(":")
        members.setdefault(path, []).append(name)
    return " and ".join(f"{path} on {', '.join(members[path])}" for path in members)


def wrapped(lines: Iterable[str]) -> Iterator[str]:
    """Break long lines, unless the reporter will fit them to a terminal."""
    for line in lines:
        if sys.stdout.isatty():
            yield line
            continue
        first = INDENT if line.startswith(INDENT) else ""
        yield from fill(_pieces(line.lstrip()), WIDTH, first, len(first) + 2)


def _pieces(line: str) -> Iterator[str]:
    """Yield the clauses of ``line``, or the words and commands of a long clause."""
    for clause in re.finditer(rf"(?:{markup.MARKED}|[^;])+;*", line):
        if len(clause[0]) <= WIDTH - len(INDENT) - 2:
            yield clause[0]
        else:
            words = re.finditer(rf" *(?:{markup.MARKED}|[^ ])+", clause[0])
            yield from (word[0] for word in words)
