"""Keeps a run from advising itself.

A hint is written once for all tasks: "etcd does not run; inv start". In the output of
`inv start`, it would send the operator in a circle. A hint may still name the command
of the run after something else: "free some space, then inv start".
"""

from __future__ import annotations

import re
import shlex
import sys
from collections.abc import Sequence

from etcdops.output import message

# what an error says instead
WAY_OUT = "the same command does not help: docs/night.md#if-a-command-does-not-help"
# With or without these, a command does the same to the cluster.
SAME_WITHOUT = re.compile(r" (-f|--config)[ =]('[^']*'|\S+)| (-y|--yes|--json)(?= |$)")


def without_own_advice(line: str, instead: str = "") -> str:
    """``line`` without the hints that only name the command of this run."""
    what, *hints = line.split("; ")
    left = [instead if names_only(hint, sys.argv[1:]) else hint for hint in hints]
    if left == hints:
        return line
    return "; ".join([what, *filter(None, left)])


def names_only(hint: str, words: Sequence[str]) -> bool:
    """Whether ``hint`` begins with the command that has these words after its program.

    "inv recover again" does not count: it goes on with what was interrupted.
    """
    first = next(message.split(hint), message.Piece(""))
    if not first.is_command or hint.startswith(f"{first.text} again"):
        return False
    _, space, advised = first.text.partition(" ")
    typed = f" {shlex.join(words)}"
    return SAME_WITHOUT.sub("", space + advised) == SAME_WITHOUT.sub("", typed)
