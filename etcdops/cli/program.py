"""The program behind ``./inv`` and ``etcdops``: Invoke with the tasks built in.

Unlike the standard ``inv``, it works in any directory, lists the tasks in groups and
completes values. Both parse and run the tasks in the same way; see invoke_hooks.py.
"""

from __future__ import annotations

import atexit
import gc
import inspect
import os
import signal
import sys
import threading
from contextlib import suppress

from invoke.exceptions import Exit, UnexpectedExit
from invoke.parser import Argument
from invoke.program import Program
from invoke.util import helpline

from etcdops import __version__, paths, program_name
from etcdops.cli import completion, help_text, invoke_hooks, parser, usage
from etcdops.cli.config_path import config_path
from etcdops.cli.task import OpsTask
from etcdops.output import discard, printable
from etcdops.output.terminal import TerminalInfo


class Inv(Program):
    """Invoke's program, with our help, completion and exit codes."""

    def run(self, argv: list[str] | None = None, exit: bool = True) -> None:
        """Parse the entire command line, then run the tasks."""
        invoke_hooks.install()
        try:
            self.create_config()
            with usage.reporting_errors(self):
                self.parse_core(argv)
                self.parse_collection()
                if self.args.complete.value:
                    self._complete()
                self.parse_tasks()
                self.parse_cleanup()
            self.update_config()
            self.execute()
        except Exit as end:
            if end.message:
                print(printable(end.message), file=sys.stderr)  # noqa: T201
            sys.exit(end.code)
        except UnexpectedExit as failure:  # from run() in a user's own task
            if failure.result.hide:
                print(failure, file=sys.stderr, end="")  # noqa: T201
            sys.exit(failure.result.exited)
        except KeyboardInterrupt:
            sys.exit(130)

    def parse_core_args(self) -> None:
        """Parse the global flags, and print our own completion scripts."""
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
        candidates = completion.candidates(
            typed,
            self.initial_context,
            list(self.collection.task_names),
            lambda name: parser.TaskContext(name, self.collection[name]),
            config_path(completion.config_argument(typed)),
        )
        print("\n".join(candidates))  # noqa: T201
        raise Exit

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
            ns[name].__doc__ = program_name.with_typed_name(ns[name].__doc__ or "")
        self.collection = ns

    def no_tasks_given(self) -> None:
        """Show the tasks. Invoke shows its own flags, which nobody looks for first."""
        self.list_tasks()
        raise Exit

    def print_version(self) -> None:
        """The name of the product, whatever was typed: `inv` is also Invoke's."""
        print(f"{program_name.INSTALLED} {self.version}")  # noqa: T201

    def print_help(self) -> None:
        """``--help`` without a task: the tasks of an operator, in groups."""
        from etcdops.cli.tasks import GROUPS

        if not hasattr(self, "collection"):
            self.load_collection()
        tasks = {name: self.collection[name] for name in self.collection.task_names}
        custom = [name for name, task in tasks.items() if not isinstance(task, OpsTask)]
        groups = GROUPS | ({"Your own tasks": " ".join(custom)} if custom else {})
        descriptions = {name: helpline(task) or "" for name, task in tasks.items()}
        width = TerminalInfo.of(sys.stdout).width
        print(help_text.format_task_list(groups, descriptions, self.name, width))  # noqa: T201

    def list_flat(self) -> None:
        """``--list``: the tasks of an operator in groups, or all of one collection."""
        if self.list_root or self.list_depth:
            super().list_flat()
        else:
            self.print_help()

    def print_task_help(self, name: str) -> None:
        """``--help`` of a task: how to call it, what it does, and its flags."""
        context = self.parser.contexts[name]
        if not isinstance(context, parser.TaskContext):
            super().print_task_help(name)
            return
        synopsis = f"{self.name} {name} {help_text.usage(context)}"
        description = inspect.getdoc(self.collection[name]) or ""
        width = TerminalInfo.of(sys.stdout).width
        print(f"{help_text.format_task_help(synopsis, description, width)}\n")  # noqa: T201
        flags = [
            (flag, program_name.with_typed_name(text))
            for flag, text in help_text.flags(context)
        ]
        if flags:
            print("Options:")  # noqa: T201
            self.print_columns(flags)


def main() -> None:
    # The garbage collector would search the loaded modules again and again, which takes
    # a fifth of a second.
    gc.disable()  # a task enables it
    code: object = 1  # as after an exception that nobody has caught
    # Exit handlers run in reverse order: _end() spares us the hooks' wait for threads.
    invoke_hooks.install()
    atexit.register(lambda: _at_exit(code))
    try:
        _run_program()
        code = 0
    except SystemExit as system_exit:
        code = system_exit.code or 0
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


def _at_exit(code: object) -> None:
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
