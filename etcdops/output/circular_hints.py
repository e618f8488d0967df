"""Keep a run from recommending the command that is already running.

Hints are shared between tasks, as in "etcd is not running; `inv start`". In the output
of `inv start` itself, that hint would send the operator in circles.
"""

import re
import shlex
import sys
from collections.abc import Sequence

from etcdops.output import markup

# Replaces a circular hint in an error. Other messages simply drop the hint.
FALLBACK_HINT = (
    "repeating the command will not help: docs/runbook.md#if-a-command-does-not-help"
)
# Flags that are ignored when comparing a hint with the running command.
IGNORED_FLAGS = re.compile(r" (-f|--config)[ =]('[^']*'|\S+)| (-y|--yes|--json)(?= |$)")


def remove_circular_hints(line: str, replacement: str = "") -> str:
    """Substitute ``replacement`` for each hint that recommends the running command."""
    statement, *hints = markup.clauses(line)
    kept = [
        replacement if is_circular(hint, sys.argv[1:]) else str(hint) for hint in hints
    ]
    if kept == [*map(str, hints)]:
        return line
    return markup.SEPARATOR.join([str(statement), *filter(None, kept)])


def is_circular(hint: markup.Clause, argv: Sequence[str]) -> bool:
    """Return whether ``hint`` only recommends running the command in ``argv``."""
    if not markup.remedy(hint):
        return False
    _, space, hint_arguments = hint.command.partition(" ")
    typed = f" {shlex.join(argv)}"
    return IGNORED_FLAGS.sub("", space + hint_arguments) == IGNORED_FLAGS.sub("", typed)
