"""What ``--list`` and ``--help`` print."""

from __future__ import annotations

from collections.abc import Mapping

from invoke.parser import Argument

from etcdops.cli.parser import TaskContext
from etcdops.cli.task import FLAGS

WIDTH = 22  # of the column with the names of tasks
# What stands for the value of an argument, if that is not its name in capitals.
VALUES = {
    "address": "IP",
    "after": "KEY",
    "at": "TIME",
    "before": "COMMAND",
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
    "move-leader to": "MEMBER",
    "of-cluster": "CLUSTER",
    "old": "MEMBER",
    "restore-keys to": "PREFIX",
    "revision": "N",
    "since": "TIME",
    "snapshot": "BACKUP",
    "ssh": "HOST",
    "to": "VERSION",
    "ttl": "DURATION",
    "which": "RUN",
    "with": "NAME",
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
    words = [_value(context, argument) for argument in required]
    shown = {*FLAGS, *(argument.name for argument in required)}
    if context.optional:
        more = "..." if context.takes_several else ""
        words.append(f"[{_value(context, context.args[context.optional])}{more}]")
        shown.add(context.optional)
    for flag, argument in context.flags.items():
        if argument.name not in shown:
            value = "" if argument.kind is bool else f"={_value(context, argument)}"
            words.append(f"[{flag}{value}]")
    if any(argument.name in FLAGS for argument in context.args.values()):
        words.append("[OPTIONS]")
    return " ".join(words)


def _value(context: TaskContext, argument: Argument) -> str:
    name = str(argument.names[0])
    return VALUES.get(f"{context.name} {name}") or VALUES.get(name) or name.upper()


def grouped(
    groups: Mapping[str, str], descriptions: Mapping[str, str], program: str
) -> str:
    """The tasks of each group, with one line for each."""
    lines = [f"Usage: {program} TASK [ARGUMENTS]"]
    for title, names in groups.items():
        lines += ["", title]
        lines += [f"  {name:{WIDTH}}{descriptions[name]}" for name in names.split()]
    lines += ["", f"{program} TASK --help explains a task."]
    return "\n".join(lines)
