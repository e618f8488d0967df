"""What ``--list`` and ``--help`` print."""

from __future__ import annotations

import textwrap
from collections.abc import Mapping

from invoke.parser import Argument

from etcdops.cli.parser import TaskContext
from etcdops.cli.task import FLAGS

COMMON_FLAGS = (
    "--dry-run changes nothing, --json is for scripts, -f FILE names a config.yaml."
)
WIDTH = 22  # of the column with the names of tasks
# What stands for the value of an argument, if that is not its name in capitals.
VALUES = {
    "address": "IP",
    "after": "KEY",
    "at": "TIME",
    "before": "COMMAND",
    "client.renew name": "APPLICATION",
    "client.revoke name": "APPLICATION",
    "by": "WHAT",
    "config key": "SETTING",
    "csr": "FILE",
    "days": "N",
    "dir": "FOLDER",
    "every": "DURATION",
    "for": "PROGRAM",
    "hosts": "IP",
    "keep": "N",
    "lab.up hosts": "N",
    "limit": "N",
    "lines": "N",
    "max-gap": "SECONDS",
    "move-leader to": "MEMBER",
    "move-member name": "MEMBER",
    "namespace": "NAME",
    "object": "KIND/NAME",
    "of-cluster": "CLUSTER",
    "old": "MEMBER",
    "remove-member name": "MEMBER",
    "restore-keys to": "PREFIX",
    "revision": "N",
    "since": "TIME",
    "snapshot": "BACKUP",
    "snapshot.rebuild to": "FILE",
    "snapshot.verify to": "FILE",
    "ssh": "HOST",
    "to": "VERSION",
    "ttl": "DURATION",
    "which": "RUN",
    "with": "NAME",
    "without": "MEMBER",
}


def usage(context: TaskContext) -> str:
    """The arguments of a task: '[BACKUP] [--at=TIME] [--revision=N]'.

    Flags that many tasks have are only in the table below.
    """
    required = [
        argument
        for argument in context.positional_args
        if argument.name != context.optional
    ]
    words = [value_of(context, argument) for argument in required]
    if context.works_alone:
        words = [f"[{word}]" for word in words]
    shown = {*FLAGS, *(argument.name for argument in required)}
    if context.optional:
        more = "..." if context.takes_several else ""
        words.append(f"[{value_of(context, context.args[context.optional])}{more}]")
        shown.add(context.optional)
    for flag, argument in context.flags.items():
        if argument.name not in shown:
            words.append(f"[{_with_value(flag, context, argument)}]")
    if any(argument.name in FLAGS for argument in context.args.values()):
        words.append("[OPTIONS]")
    return " ".join(words)


def flags(context: TaskContext) -> list[tuple[str, str]]:
    """Each flag of a task under its own name, with its text:
    ``("--at=TIME", "As the cluster was at this time")``."""
    off = {flag: inverse for inverse, flag in context.inverse_flags.items()}
    rows = []
    for flag, argument in context.flags.items():
        text = argument.help or ""
        if flag in off:
            rows.append((off[flag], f"Leave this out: {text}"))
        else:
            rows.append((_with_value(flag, context, argument), text))
    return rows


def _with_value(flag: str, context: TaskContext, argument: Argument) -> str:
    return f"{flag}={value_of(context, argument)}" if argument.takes_value else flag


def value_of(context: TaskContext, argument: Argument) -> str:
    """The kind of value that an argument takes, such as TIME."""
    name = str(argument.names[0])
    return VALUES.get(f"{context.name} {name}") or VALUES.get(name) or name.upper()


def grouped(
    groups: Mapping[str, str], descriptions: Mapping[str, str], program: str, width: int
) -> str:
    """The tasks of each group, with one line for each."""
    lines = [f"Usage: {program} TASK [ARGUMENTS]"]
    for title, names in groups.items():
        lines += ["", title]
        for name in names.split():
            line = f"  {name:{WIDTH}}{descriptions[name]}"
            lines.append(_wrapped(line, width, indent=2 + WIDTH))
    more = f"{program} TASK --help explains a task and its flags."
    lines += ["", _wrapped(COMMON_FLAGS, width), _wrapped(more, width)]
    return "\n".join(lines)


def of_task(call: str, description: str, width: int) -> str:
    """How to call a task, and what it does. Examples are indented, and stay whole."""
    paragraphs = [_wrapped(f"Usage: {call}", width, indent=len("Usage: "))]
    for text in description.split("\n\n"):
        has_example = text.startswith(" ") or "\n " in text
        paragraphs.append(text if has_example else _wrapped(text, width))
    return "\n\n".join(paragraphs)


def _wrapped(text: str, width: int, indent: int = 0) -> str:
    """``text`` for a terminal of that ``width``; as it is for 0, which is a pipe."""
    if not width or all(len(line) <= width for line in text.split("\n")):
        return text
    return textwrap.fill(
        text,
        width,
        subsequent_indent=" " * indent,
        break_long_words=False,
        break_on_hyphens=False,
    )
