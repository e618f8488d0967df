"""Invoke's parser, with words that stand for an argument without its flag.

Invoke knows only arguments that must be given (``positional``). A task of ours can have
one more, after these, that may be left out, as in ``inv restart [etcd02]``.
"""

from __future__ import annotations

from collections.abc import Container
from typing import Any

from invoke.parser import Argument, ParserContext
from invoke.parser.parser import ParseMachine
from invoke.tasks import Task

from etcdops.cli.task import NOT_GIVEN, OpsTask
from etcdops.cli.typed_words import AS_TEXT, TAKE_KEYS

# arguments that may be the name of a task
ANY_WORD = {"name", "snapshot", "value", "which"}
# What people type as well, by argument: other tools have these flags.
OTHER_FLAGS = {
    "at": "--time --date",
    "count": "--count-only -c",
    "dir": "--output --out",
    "dry-run": "--check --diff --plan --preview",
    "errors": "--error --warnings",
    "file": "--output --to -o",
    "follow": "-f --tail",
    "lines": "-n",
    "prefix": "-r --recursive",
    "to": "--version",
    "yes": "-y",
}
# Flags of the program. After a task, Invoke would ignore them and run it, or list the
# tasks for `backup --list`.
BEFORE_TASKS = {"--list", "--version", "-V"}
TEXT = ("prefix", str)
# Tasks that do something else without a value: an empty one is typed by scripts whose
# variable is not set.
TAKE_NOTHING_EMPTY = {"upgrade"}
# With these flags, restore-keys needs no prefix, and get no key.
INSTEAD_OF_PREFIX = {"--namespace", "--object"}
_invoke_handle = ParseMachine.handle


class TaskContext(ParserContext):
    """What the command line may say of one task."""

    def __init__(self, name: str, task: Task[Any]) -> None:
        super().__init__(name, args=task.get_arguments())
        ours = task if isinstance(task, OpsTask) else OpsTask
        self.optional = ours.optional_positional
        if self.optional and self.args[self.optional].default is None:
            self.args[self.optional].default = NOT_GIVEN
        self.works_alone = ours.works_alone
        if self.works_alone:
            for positional in self.positional_args:
                positional.default = NOT_GIVEN
        self.takes_several = ours.takes_several
        for argument, flags in OTHER_FLAGS.items():
            # a prefix is a text for some tasks
            if argument in self.args and (argument, self.args[argument].kind) != TEXT:
                for flag in set(flags.split()) - self.flags.keys():
                    self.flags.alias(flag, to=f"--{argument}")  # type: ignore

    def argument_for(self, word: str, tasks: Container[str]) -> Argument | None:
        """The argument that a word without a flag is for, if no required one is
        missing.

        The name of a task begins the next one, as in ``inv restart status``, unless the
        argument is a name that may be the same: an application may be called backup.
        """
        argument = self.args[self.optional] if self.optional else None
        if not argument or _is_flag(word) or self.missing_positional_args:
            return None
        if self.works_alone:  # it takes any word, as a required argument does
            free = (one for one in self.positional_args if one.raw_value is None)
            return next(free, None)
        if word in tasks and argument.name not in ANY_WORD:
            return None
        is_free = argument.raw_value is None or self.takes_several
        return argument if is_free else None


def _is_flag(word: str) -> bool:
    return word.startswith("-") and word != "-"


def install() -> None:
    """Let Invoke parse our way in this process: another Invoke project keeps its
    own."""
    ParseMachine.handle = _handle  # type: ignore


def _handle(self: Any, word: str) -> None:
    """Parse a word. One with a dash is a flag: Invoke would take ``--help`` for a value
    and run the task."""
    context = self.context
    if word.startswith(AS_TEXT):
        _handle_text(self, word.removeprefix(AS_TEXT))
        return
    if (
        word in ("--key", "--value")
        and word in context.flags
        and context.flags[word].got_value
    ):
        self.error(f"the {word.removeprefix('--')} is given twice")
    if not word and context.name in TAKE_NOTHING_EMPTY:
        self.error("the version is empty")
    if isinstance(context, TaskContext) and not self.waiting_for_flag_value:
        if word == "--yes" and word not in context.flags:
            return  # this task asks nothing
        if word in BEFORE_TASKS and word not in context.flags:
            self.error(f"No idea what {word!r} is!")
        if context.missing_positional_args and _is_flag(word):
            if word in {"-h", "--help"}:
                # to show the help, no arguments are needed
                context.positional_args.clear()
            elif word in INSTEAD_OF_PREFIX and word in context.flags:
                context.positional_args.clear()
            elif word in self.initial.flags:
                self.switch_to_flag(word)
                return
            elif word not in context.flags and word not in context.inverse_flags:
                self.error(f"No idea what {word!r} is!")
        if argument := context.argument_for(word, self.contexts):  # always a text
            before = f"{argument.raw_value}," if argument.raw_value else ""
            argument.value = before + word
            return
    try:
        _invoke_handle(self, word)
    except ValueError:
        self.error(f"{self.flag} takes a number, not {word!r}")


def _handle_text(self: Any, text: str) -> None:
    """Parse a key or a value that may look like a flag."""
    context = self.context
    if self.waiting_for_flag_value:
        try:
            self.see_value(text)
        except ValueError:
            self.error(f"{self.flag} takes a number, not {text!r}")
    elif context.name not in TAKE_KEYS:
        self.error(f"{context.name} accepts nothing after --")
    elif context.missing_positional_args:
        self.see_positional_arg(text)
    elif argument := context.argument_for("", ()):
        argument.value = text
    else:
        self.error(f"{text[:20]!r} is one word too many; write all flags before --")
