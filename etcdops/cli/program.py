"""The program: Invoke with our tasks and exit codes, and with some changes to its
parser.

DESIGN.md has the reasons: for example, Invoke would take ``--help`` for the value
of a positional argument. Only this package uses Invoke.
"""

from __future__ import annotations

import atexit
import gc
import inspect
import os
import re
import shlex
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from invoke.exceptions import Exit, ParseError
from invoke.parser import Argument, Parser, ParserContext
from invoke.program import Program
from invoke.util import helpline

from etcdops import __version__, paths, program_name
from etcdops.cli import completion, guesses, help_text, manual, parser, typed_words
from etcdops.cli.config_path import config_path
from etcdops.cli.task import OpsTask, may_harm
from etcdops.errors import UsageError
from etcdops.output import Reporter, discard, printable
from etcdops.output.screen import Screen

# Invoke's messages, and what they become
REWORDED: dict[str, str | Callable[[re.Match[str]], str]] = {
    r"<Argument: (\S+).*?>": lambda match: f"--{match[1].replace('_', '-')}",
    r"^Flag (\S+) needed value and was not given one": r"\1 needs a value",
    r"^'.*' did not receive required positional arguments: ": "missing: ",
    r"^Sub-collection '(.*)' not found": r"there is no group of tasks '\1'",
}

# What to type after these tasks, for those who have left something out
EXAMPLES = {
    "put": (
        "inv put KEY - < FILE reads the value from a file; one that begins with a dash"
        " stands after --"
    ),
}


class Inv(Program):
    """Invoke's program, with our tasks, our exit codes and our meaning of ``-f``."""

    # Flags for Context.run, which no task uses. Worst of all, somebody could type --dry
    # instead of --dry-run.
    meaningless = {
        "command-timeout",
        "dry",
        "echo",
        "hide",
        "prompt-for-sudo-password",
        "pty",
        "warn-only",
    }

    def run(self, argv: list[str] | None = None, exit: bool = True) -> None:
        """Parse all of the command line, then run the tasks."""
        parser.install()
        try:
            self.create_config()
            with self._usage():
                self.parse_core(argv)
                self._pass_on_words()
                self.core.unparsed = typed_words.prepare(self.core.unparsed, sys.argv)
                self.parse_collection()
                if self.args.complete.value:
                    self._complete()
                if self.args.config.value:
                    program_name.remember_config(self.args.config.value)
                self.parse_tasks()
                self.parse_cleanup()
            self.update_config()
            self.execute()
        except UsageError as error:
            Reporter().error(error)
            sys.exit(error.exit_code)
        except Exit as end:
            if end.message:
                print(printable(end.message), file=sys.stderr)  # noqa: T201
            sys.exit(end.code)
        except KeyboardInterrupt:
            sys.exit(130)

    def parse_core_args(self) -> None:
        """Invoke's, with `help TASK` for `--help TASK`, with `help PAGE` for a page of
        the manual, and with our completion scripts."""
        if self.argv[1:2] == ["help"]:
            if self.argv[2:] and manual.is_link(self.argv[2]):
                Reporter().data(manual.read(self.argv[2]), keep_line_breaks=True)
                raise Exit
            self.argv = [self.argv[0], "--help", *self.argv[2:]]
        super().parse_core_args()
        if shell := self.args["print-completion-script"].value:
            if shell not in completion.SCRIPTS:
                shells = ", ".join(completion.SCRIPTS)
                raise Exit(f"no completion for '{shell}', only for {shells}")
            print(completion.SCRIPTS[shell])  # noqa: T201
            raise Exit

    def _complete(self) -> None:
        """Answer ``--complete -- inv WORDS``, which a shell runs for the Tab key."""
        typed = self.argv[self.argv.index("--") + 2 :] if "--" in self.argv else []
        offers = completion.offers(
            typed,
            self.initial_context,
            list(self.collection.task_names),
            lambda name: parser.TaskContext(name, self.collection[name]),
            config_path(completion.named_config(typed)),
        )
        print("\n".join(offers))  # noqa: T201
        raise Exit

    def _pass_on_words(self) -> None:
        """Take all words after `etcdctl` and `ssh` for theirs, also if the two dashes
        are missing, or come later: `inv etcdctl member list`, `inv ssh NAME -- df`."""
        task, *words = self.core.unparsed or [""]
        end = sys.argv.index("--") if "--" in sys.argv else len(sys.argv)
        # such as `inv etcdctl -f FILE -- member list`
        has_own_flag = "--" in sys.argv and words[:1] and words[0].startswith("-")
        is_ours = has_own_flag or {*words[:1]} <= {"-h", "--help"}
        if task not in ("etcdctl", "ssh") or is_ours:
            return
        sys.argv.insert(end - len(words), "--")
        self.core.unparsed = [task]

    @contextmanager
    def _usage(self) -> Iterator[None]:
        """Turn every mistake on the command line into one line and exit code 2."""
        try:
            yield
        except ParseError as error:
            context = error.context or ParserContext()
            raise self._wrong_usage(str(error), context) from None
        except Exit as error:
            if not error.message:
                raise
            raise self._wrong_usage(error.message, ParserContext()) from None

    def _wrong_usage(self, message: str, context: ParserContext) -> UsageError:
        """Invoke's ``message`` in our words, with what to type instead.

        ``context`` has no name if the mistake is not among the words of a task.
        """
        for pattern, plain in REWORDED.items():
            message = re.sub(pattern, plain, message)
        task_name = context.name or ""
        hint = f"inv {task_name} --help" if task_name else "inv --list shows the tasks"
        if message.startswith("missing: "):
            hint = EXAMPLES.get(task_name, hint)
        if unknown := re.fullmatch(r"No idea what '(.*)' is!", message):
            message, hint = self._explain_unknown(unknown[1], context, hint)
        return UsageError(message.rstrip(".!"), hint=hint)

    def _explain_unknown(
        self, word: str, context: ParserContext, hint: str
    ) -> tuple[str, str]:
        """What is wrong with a word that is no task and no flag, and what to type
        instead."""
        task_name = context.name or ""
        if word.startswith("-"):
            # Invoke has cut a value such as -foo into letters
            if task_name == "put" and not word.startswith("--"):
                return f"unknown flag '{word}'", typed_words.DASH_HINT
            if task_name in typed_words.TAKE_KEYS:
                hint = typed_words.DASH_HINT
            # of the program's flags, only these mean something after a task
            flags = [*context.flags, "--config", "--help"]
            known = flags if task_name else self.initial_context.flags
            if meant := guesses.similar_flag(word, known):
                hint = f"did you mean {', '.join(meant)}? {hint}"
            instead = guesses.instead_of_flag(task_name, word, self._value_of(word))
            instead = instead or self._task_with(task_name, word.lstrip("-"))
            return f"unknown flag '{word}'", instead or hint
        if task_name:
            instead = self._task_with(task_name, word)
            instead = instead or guesses.instead_of_word(task_name, word)
            return f"unknown word '{word}'", instead or hint
        return f"unknown task '{word}'", self._task_for(word) or hint

    def _task_with(self, task_name: str, word: str) -> str:
        """The other task that somebody meant with ``backup --list`` or ``members
        add``, as a hint."""
        if not task_name:
            return ""
        phrase = f"{task_name} {word}"
        meant = guesses.same_words(phrase, self.collection.task_names)
        answer = f"inv {meant[0]}" if meant else guesses.task_for(phrase)
        return "" if answer == f"inv {task_name}" else answer

    def _value_of(self, flag: str) -> str:
        """What was typed for a flag that nobody knows: '1h' in ``--every 1h``."""
        for word, following in zip(self.argv, [*self.argv[1:], ""], strict=True):
            if word == flag:
                return "" if following.startswith("-") else following
            if word.startswith(f"{flag}="):
                return word.partition("=")[2]
        return ""

    def _task_for(self, word: str) -> str:
        """The task that somebody meant with ``word``, as a hint."""
        after = self.argv[self.argv.index(word) + 1 :] if word in self.argv else []
        names = list(self.collection.task_names if self.collection else ())
        meant = guesses.same_words(f"{word} {after[0]}", names) if after else []
        if not meant and (answer := guesses.task_for(word, *after)):
            is_phrase = after and guesses.task_for(f"{word} {after[0]}")
            return self._with_words(answer, after[1:] if is_phrase else after)
        harmful = [name for name in names if may_harm(self.collection[name])]
        meant = meant or guesses.similar(word, names, harmful)
        if not meant:
            texts = {name: self.collection[name].__doc__ or "" for name in names}
            meant = guesses.that_mention(word, texts)
        if not meant:
            return ""
        return f"did you mean {', '.join(meant)}? inv --list shows the tasks"

    def _with_words(self, answer: str, words: list[str]) -> str:
        """`inv move-leader` with the member that was typed after `switchover`."""
        name = answer.removeprefix("inv ")
        task = self.collection[name] if name in self.collection.task_names else None
        takes_one = isinstance(task, OpsTask) and task.optional_positional
        if takes_one and words and not words[0].startswith("-"):
            return f"{answer} {shlex.quote(words[0])}"
        return answer

    def core_args(self) -> list[Argument]:
        """Invoke's own flags, without those that no task uses."""
        return [
            argument
            for argument in super().core_args()
            if argument.name not in self.meaningless
        ]

    def task_args(self) -> list[Argument]:
        """No flags to load other tasks than ours."""
        return []

    def load_collection(self) -> None:
        """Load the tasks for operators, and in a checkout also those for developers,
        from its tasks.py."""
        # Invoke turns it on, and every start would compile the project
        sys.dont_write_bytecode = False
        if paths.IS_INSTALLED or program_name.NAME == program_name.INSTALLED:
            from etcdops.cli.tasks import ns
        else:
            from tasks import ns

        for name in ns.task_names:
            # as it is typed: with the collection that it is in
            ns[name].full_name = name
            ns[name].__doc__ = program_name.with_typed_name(ns[name].__doc__ or "")
        self.collection = ns

    def _make_parser(self) -> Parser:
        """Only for the tasks on the command line: Invoke copies all that it knows of
        each, which takes 17 ms for all."""
        # a name may be a part of a word, as in --help=deploy
        typed = " ".join(self.argv)
        contexts = [
            parser.TaskContext(name, self.collection[name])
            for name in self.collection.task_names
            if name in typed
        ]
        return Parser(initial=self.initial_context, contexts=contexts)

    def no_tasks_given(self) -> None:
        """Show the tasks. Invoke shows its own flags, which nobody looks for first."""
        self.list_tasks()
        raise Exit

    def print_version(self) -> None:
        """The name of the product, whatever was typed: `inv` is also Invoke's."""
        print(f"{program_name.INSTALLED} {self.version}")  # noqa: T201

    def print_help(self) -> None:
        """``--help`` without a task: the tasks of an operator, in groups."""
        from etcdops.cli.tasks import GROUPS, ns

        descriptions = {
            name: program_name.with_typed_name(helpline(ns[name]) or "")
            for name in ns.task_names
        }
        width = Screen.of(sys.stdout).width
        print(help_text.grouped(GROUPS, descriptions, self.name, width))  # noqa: T201

    def list_flat(self) -> None:
        """``--list``: the tasks of an operator in groups, or all of one collection."""
        if self.list_root or self.list_depth:
            super().list_flat()
        else:
            self.print_help()

    def print_task_help(self, name: str) -> None:
        """``--help`` of a task: how to call it, what it does, and its flags."""
        context = self.parser.contexts[name]
        call = f"{self.name} {name} {help_text.usage(context)}"
        description = inspect.getdoc(self.collection[name]) or ""
        width = Screen.of(sys.stdout).width
        print(f"{help_text.of_task(call, description, width)}\n")  # noqa: T201
        flags = [
            (flag, program_name.with_typed_name(text))
            for flag, text in help_text.flags(context)
        ]
        if flags:
            print("Options:")  # noqa: T201
            self.print_columns(flags)

    def update_config(self, merge: bool = True) -> None:
        """Keep Invoke from reading the file of ``-f``, which is our config.yaml, as its
        own configuration."""
        self.config.set_runtime_path(self.args.config.value)


def main() -> None:
    # The garbage collector would search the loaded modules again and again, which takes
    # a fifth of a second.
    gc.disable()  # a task enables it
    code: object = 1  # as after an exception that nobody has caught
    atexit.register(lambda: _end(code))
    try:
        _run_program()
        code = 0
    except SystemExit as ended:
        code = ended.code or 0
        raise


def _run_program() -> None:
    try:
        try:
            name = program_name.NAME
            Inv(name=name, binary=name, version=__version__).run()
        finally:
            if sys.stdout:  # None if the program was started with it closed
                sys.stdout.flush()
    except BrokenPipeError:  # the reader has ended, as in `inv keys | head`
        discard(sys.stdout)


def _end(code: object) -> None:
    """Ignore Ctrl-C from now on: the task has ended, and a success must not look like
    an interrupted run."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    gc.freeze()
    # A thread may still be connecting to a host whose answer was not needed. Python
    # ends such a thread with pthread_exit. If it is in the Rust code of cryptography
    # then, glibc aborts the process: "FATAL: exception not rethrown".
    if threading.active_count() > 1 and isinstance(code, int):
        for stream in filter(None, (sys.stdout, sys.stderr)):
            with suppress(OSError, ValueError):
                stream.flush()
        os._exit(code)
