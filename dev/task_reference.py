"""Generate docs/tasks.md from the tasks' ``--help``."""

import inspect
import re

from etcdops.cli import help_text
from etcdops.cli.parser import TaskContext
from etcdops.cli.tasks import ns
from etcdops.paths import ROOT

PAGE = ROOT / "docs" / "tasks.md"
WIDTH = 88
INTRODUCTION = """\
# All tasks and flags

This page is generated from the output of `./inv TASK --help`. For the global flags and
the exit codes, see [commands](commands.md)."""


def page() -> str:
    """Return the page, with the tasks in the order of ``--list``."""
    parts = [INTRODUCTION]
    for title, names in help_text.task_groups().items():
        parts.append(f"## {title}")
        parts += [f"### `{name}`\n\n```text\n{_help(name)}\n```" for name in names]
    return "\n\n".join(parts) + "\n"


def _help(name: str) -> str:
    context = TaskContext(name, ns[name])
    synopsis = f"./inv {name} {help_text.usage(context)}".rstrip()
    description = _as_typed(inspect.getdoc(ns[name].body) or "")
    text = help_text.format_task_help(synopsis, description, WIDTH)
    if flags := [(flag, _as_typed(about)) for flag, about in help_text.flags(context)]:
        text += f"\n\nOptions:\n{help_text.format_columns(flags, WIDTH)}"
    return text


def _as_typed(text: str) -> str:
    """Call the program ``./inv`` like the rest of the manual, however it was run."""
    return re.sub(r"(?<![\w/.=-])inv (?=[a-z-])(?!script\b)", "./inv ", text)
