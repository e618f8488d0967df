"""Make any Invoke program parse our tasks correctly, including the standard ``inv``.

Invoke does not let a task control how its arguments are parsed, and its defaults are
unsafe for our tasks (see parser.py). ``install()`` therefore patches four methods of
``Program`` and one method of the parser. Other tasks keep Invoke's behavior.

Further rules apply when our tasks are at the top level of the collection, as in this
project's tasks.py: ``-f`` specifies config.yaml, usage errors exit with code 2, and
global flags that our tasks cannot honor are rejected. A project that nests our tasks
under a prefix keeps its own behavior in these cases.
"""

import atexit
import functools
import sys
import threading
import time
import warnings
from collections.abc import Sequence
from typing import NoReturn

from invoke.exceptions import Exit
from invoke.parser import Parser, ParserContext
from invoke.parser.parser import ParseMachine
from invoke.program import Program
from invoke.terminals import pty_size

from etcdops import program_name
from etcdops.cli import help_text, manual, pager, parser, preprocess_argv, usage
from etcdops.cli.task import OpsTask, arguments_after_dashes, followed_tasks, last_task
from etcdops.errors import UsageError
from etcdops.output import Reporter, discard
from etcdops.output.terminal import TerminalInfo

THREAD_GRACE = 0.25  # seconds
_invoke_parse_tasks = Program.parse_tasks
_invoke_update_config = Program.update_config
_invoke_print_columns = Program.print_columns


@functools.cache
def install() -> None:
    """Install the hooks for this process."""
    ParseMachine.handle = parser.handle  # type: ignore
    Program._make_parser = _make_parser  # type: ignore
    Program.parse_tasks = _parse_tasks  # type: ignore
    Program.update_config = _update_config  # type: ignore
    Program.print_columns = _print_columns  # type: ignore
    atexit.register(_wait_for_threads)
    # Libraries warn about input that etcd accepts, such as a CA with the serial number
    # 0. Developers can still ask for the warnings with -W or PYTHONWARNINGS.
    if not sys.warnoptions:
        warnings.simplefilter("ignore")


def _has_top_level_tasks(program: Program) -> bool:
    """Return whether our tasks are at the top level of the program's collection."""
    # Invoke prints its own --help before it has loaded a collection.
    tasks = program.collection.tasks if hasattr(program, "collection") else {}
    return any(isinstance(task, OpsTask) for task in tasks.values())


def _make_parser(program: Program) -> Parser:
    command_line = " ".join(program.argv)
    contexts: list[ParserContext] = []
    for name, aliases in program.collection.task_names.items():
        task = program.collection[name]
        if not isinstance(task, OpsTask):
            arguments = task.get_arguments(program.config.tasks.ignore_unknown_help)
            contexts.append(ParserContext(name, aliases, arguments))
        # Invoke deep-copies every context, which takes 17 ms for all of our tasks, so
        # add only those named on the command line. Match substrings because of forms
        # such as --help=deploy.
        elif any(spelling in command_line for spelling in (name, *aliases)):
            contexts.append(parser.TaskContext(name, task, aliases))
    return Parser(initial=program.initial_context, contexts=contexts)


def _parse_tasks(program: Program) -> None:
    if not _has_top_level_tasks(program):
        _invoke_parse_tasks(program)
        with usage.reporting_errors(program):
            _prepare_chain(program)
        return
    if program.binary == "inv[oke]":
        program._binary = "inv"  # so that every task's usage line fits in 80 columns
    program.core.unparsed = preprocess_argv.prepare(program.core.unparsed, sys.argv)
    _remember_config(program)  # needed by the hints of usage errors
    with usage.reporting_errors(program):
        _handle_help_command(program)
        _invoke_parse_tasks(program)
        _remember_config(program)  # -f may also follow the task
        if any(isinstance(task, parser.TaskContext) for task in program.tasks):
            _refuse_unsupported_flags(program)
        _prepare_chain(program)
    last_task[:] = [context.name for context in program.tasks[-1:] if context.name]


def _handle_help_command(program: Program) -> None:
    """Handle the ``help`` command, unless the project has a task of that name.

    ``help`` lists the pages of the manual, ``help PAGE.md`` prints one, and
    ``help TASK`` is the same as ``--help TASK``. The ``.md`` is optional unless a task
    has the same name.
    """
    command, *topic = program.core.unparsed or [""]
    if command != "help" or "help" in program.collection:
        return
    width = TerminalInfo.of(sys.stdout).width
    if not topic:
        pages = help_text.format_page_list(manual.titles(), program_name.NAME, width)
        _print_and_exit(pages)
    if topic[0] not in program.collection and manual.has_page(f"{topic[0]}.md"):
        topic[0] += ".md"
    if manual.is_link(topic[0]):
        page = help_text.format_page(manual.read(topic[0]), width)
        if pager.show(page):
            raise Exit
        _print_and_exit(page)
    # Set directly: the task parser rejects a task name after --help as ambiguous.
    has_task = not topic[0].startswith("-")
    program.args.help.set_value(topic[0] if has_task else True, cast=False)
    program.core.unparsed = []


def _print_and_exit(text: str) -> NoReturn:
    try:
        Reporter().data(text, keep_line_breaks=True)
    except BrokenPipeError:  # the reader has exited, as in `inv help PAGE | head`
        discard(sys.stdout)
    raise Exit


def _print_columns(program: Program, tuples: Sequence[tuple[str, str | None]]) -> None:
    """Print tasks or flags as Invoke does, but never break a word like --dry-run."""
    if _has_top_level_tasks(program):
        columns, _ = pty_size()
        print(f"{help_text.format_columns(tuples, columns - 1)}\n")  # noqa: T201
    else:
        _invoke_print_columns(program, tuples)


def _remember_config(program: Program) -> None:
    if path := program.args.config.value:
        program_name.remember_config(path)


def _refuse_unsupported_flags(program: Program) -> None:
    for flag, hint in parser.UNSUPPORTED_FLAGS.items():
        if program.args[flag].got_value:
            raise UsageError(f"etcdops does not support --{flag}", hint=hint)


def _prepare_chain(program: Program) -> None:
    """Note the tasks that others follow, and reject unused arguments after ``--``.

    Those arguments belong to the last task, or to any task of the user's own.
    """
    tasks = [program.collection[context.name] for context in program.tasks]
    ours = [task for task in tasks if isinstance(task, OpsTask)]
    followed_tasks[:] = [
        task.spec.name for task in tasks[:-1] if isinstance(task, OpsTask)
    ]
    if not ours or len(ours) < len(tasks):
        return
    if arguments_after_dashes() and not ours[-1].spec.words:
        raise UsageError(
            f"{ours[-1].name} accepts nothing after --", hint="put all flags before it"
        )


def _update_config(program: Program, merge: bool = True) -> None:
    """Keep Invoke from loading the file given with -f as its own configuration.

    Invoke would crash on a syntax error, whereas we report it with its line number.
    """
    if not _has_top_level_tasks(program):
        _invoke_update_config(program, merge)
        return
    flag = program.args.config
    path = flag.value
    flag.set_value(None, cast=False)
    _invoke_update_config(program, merge)
    program.config.set_runtime_path(path)


def _wait_for_threads() -> None:
    """Give the threads of closed SSH connections a moment to finish.

    If the interpreter shuts down while a thread is in cryptography's Rust code, glibc
    aborts the process, which loses the exit code.
    """
    deadline = time.monotonic() + THREAD_GRACE
    for thread in threading.enumerate():
        if thread.daemon:
            thread.join(max(0.0, deadline - time.monotonic()))
