"""Keep a run from recommending itself.

A hint is written once for all tasks: "etcd does not run; `inv start`". In the output of
`inv start`, it would send the operator in a circle.
"""

from __future__ import annotations

import re
import shlex
import sys
from collections.abc import Sequence

from etcdops.output import markup

# what an error says instead
FALLBACK_HINT = (
    "the same command does not help: docs/night.md#if-a-command-does-not-help"
)
# With or without these, a command does the same to the cluster.
IGNORED_FLAGS = re.compile(r" (-f|--config)[ =]('[^']*'|\S+)| (-y|--yes|--json)(?= |$)")


def remove_circular_hints(line: str, replacement: str = "") -> str:
    """Return ``line`` with ``replacement`` for each hint that is the running command."""
    statement, *hints = markup.clauses(line)
    kept = [
        replacement if is_circular(hint, sys.argv[1:]) else str(hint) for hint in hints
    ]
    if kept == [*map(str, hints)]:
        return line
    return markup.SEPARATOR.join([str(statement), *filter(None, kept)])


def is_circular(hint: markup.Clause, argv: Sequence[str]) -> bool:
    """Return whether ``hint`` only recommends the command with these arguments."""
    if not markup.remedy(hint):
        return False
    _, space, hint_arguments = hint.command.partition(" ")
    typed = f" {shlex.join(argv)}"
    return IGNORED_FLAGS.sub("", space + hint_arguments) == IGNORED_FLAGS.sub("", typed)
