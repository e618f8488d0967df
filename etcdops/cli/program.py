"""The program behind ``./inv`` and ``etcdops``: Invoke with the tasks built in.

Unlike the standard ``inv``, it works in any directory, lists the tasks in groups and
completes argument values. Both parse and run tasks the same way; see invoke_hooks.py.
"""

import atexit
import copy
import gc
import inspect
import os
import signal
import sys
import threading
from contextlib import suppress
from pathlib import Path

from invoke.exceptions import Exit, UnexpectedExit
from invoke.parser import Argument
from invoke.program import Program
from invoke.util import helpline

from etcdops import __version__, program_name
from etcdops.cli import (
    completion,
    help_text,
    invoke_hooks,
    parser,
    project_tasks,
    restore_bytecode_caching,
    usage,
)
from etcdops.cli.config_path import config_path
from etcdops.cli.task import OpsTask
from etcdops.errors import OpsError, UsageError
from etcdops.output import Reporter, discard, printable
from etcdops.output.terminal import TerminalInfo


class Inv(Program):
    """Invoke's ``Program``, with our help output, completion and exit codes."""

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
        except OpsError as error:  # from connections() in a user's own task
            Reporter().error(error)
            sys.exit(error.exit_code)
        except KeyboardInterrupt:
            sys.exit(130)

    def parse_core_args(self) -> None:
        """Parse the global flags, and print our own completion scripts."""
        super().parse_core_args()
        if shell := self.args["print-completion-script"].value:
            if shell not in completion.SCRIPTS:
                shells = ", ".join(completion.SCRIPTS)
                raise Exit(
                    f"no completion script for '{shell}'; the supported shells are"
                    f" {shells}"
                )
            print(completion.SCRIPTS[shell])  # noqa: T201
            raise Exit

    def _complete(self) -> None:
        """Handle ``--complete -- inv WORDS``, which the completion scripts run."""
        typed = self._words_to_complete()
        candidates = completion.candidates(
            typed,
            self.initial_context,
            list(self.collection.task_names),
            lambda name: parser.TaskContext(name, self.collection[name]),
            config_path(completion.config_argument(typed)),
        )
        print("\n".join(candidates))  # noqa: T201
        raise Exit

    def _words_to_complete(self) -> list[str]:
        return self.argv[self.argv.index("--") + 2 :] if "--" in self.argv else []

    def task_args(self) -> list[Argument]:
        """Omit Invoke's flags for loading other task collections."""
        return []

    def load_collection(self) -> None:
        """Load the built-in tasks, and the project's if the command line needs them."""
        restore_bytecode_caching()
        from etcdops.cli.tasks import ns

        for name in ns.task_names:
            ns[name].__doc__ = program_name.with_typed_name(ns[name].__doc__ or "")
        self.collection = ns
        config = config_path(self.args.config.value)
        files = project_tasks.find_files(config)
        if files and self._needs_project_tasks(files):
            self._load_project_tasks(files)
        aliases = self.collection.task_names
        known = set(aliases).union(*aliases.values())
        if self.core.unparsed and self.core.unparsed[0] not in known:
            project_tasks.explain_missing_task(config, files, self.core.unparsed[0])

    def _needs_project_tasks(self, files: list[Path]) -> bool:
        built_in = self.collection.task_names
        if self.args.complete.value:
            return built_in.keys().isdisjoint(self._words_to_complete())
        if topic := self.args.help.value:
            return topic not in built_in
        return not self.core.unparsed or project_tasks.are_needed(
            self.core.unparsed,
            self.initial_context,
            self.collection,
            project_tasks.declared_names(files),
        )

    def _load_project_tasks(self, files: list[Path]) -> None:
        """Add the tasks in ``files``. A broken file stops only its own tasks."""
        gc.enable()
        # A copy, because a tasks.py may import the built-in collection and change it.
        self.collection = copy.deepcopy(self.collection)
        # Messages would garble the line that the shell is completing.
        warn = (lambda text: None) if self.args.complete.value else Reporter().warn
        for file in files:
            try:
                own = project_tasks.load(file)
            except UsageError as error:
                names = project_tasks.declared_names([file])
                if (names - self.collection.task_names.keys()) & {*self.core.unparsed}:
                    raise
                warn(f"{error.message}; {error.hint}")
                continue
            for name in project_tasks.merge(own, self.collection):
                warn(f"{file}: ignoring '{name}', which is a built-in name; rename it")

    def no_tasks_given(self) -> None:
        """List the tasks, which is more useful than Invoke's list of global flags."""
        self.list_tasks()
        raise Exit

    def print_version(self) -> None:
        """Print the version under the name etcdops, since `inv` could mean Invoke."""
        print(f"{program_name.INSTALLED} {self.version}")  # noqa: T201

    def print_help(self) -> None:
        """Print the grouped task list for ``--help`` without a task."""
        if not hasattr(self, "collection"):
            self.load_collection()
        tasks = {name: self.collection[name] for name in self.collection.task_names}
        custom = [name for name, task in tasks.items() if not isinstance(task, OpsTask)]
        descriptions = {name: helpline(task) or "" for name, task in tasks.items()}
        width = TerminalInfo.of(sys.stdout).width
        print(help_text.format_task_list(descriptions, custom, self.name, width))  # noqa: T201

    def list_flat(self) -> None:
        """Print the grouped task list, or Invoke's list if given a group or depth."""
        if self.list_root or self.list_depth:
            super().list_flat()
        else:
            self.print_help()

    def print_task_help(self, name: str) -> None:
        """Print the usage line, description and flags of a task."""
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
    # The garbage collector would repeatedly scan the loaded modules, which costs a
    # fifth of a second.
    gc.disable()  # re-enabled when a task starts
    code: object = 1  # the exit code for an uncaught exception
    # Exit handlers run in reverse order, so _at_exit() runs first and can skip the
    # hooks' wait for threads.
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
            if sys.stdout:  # None if stdout was closed at startup
                sys.stdout.flush()
    except BrokenPipeError:  # the reader has exited, as in `inv keys | head`
        discard(sys.stdout)


def _at_exit(code: object) -> None:
    """Protect the exit code while the interpreter shuts down.

    Signals are ignored from here on, so that a task that succeeded does not appear to
    have been interrupted.
    """
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)
    gc.freeze()
    # A thread may still be connecting to a host whose response was not needed. Python
    # stops such a thread with pthread_exit(). If the thread is in cryptography's Rust
    # code at that point, glibc aborts with "FATAL: exception not rethrown".
    if threading.active_count() > 1 and isinstance(code, int):
        for stream in filter(None, (sys.stdout, sys.stderr)):
            with suppress(OSError, ValueError):  # the stream may be broken or closed
                stream.flush()
        os._exit(code)
