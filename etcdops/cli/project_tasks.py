"""Add the tasks from a project's tasks.py to the built-in ones.

The file is imported only if the command line needs it, so that a broken or slow one
never blocks a built-in task. A clone's own tasks.py is treated the same way.
"""

import copy
import importlib
import os
import re
import sys
import traceback
from collections.abc import Iterator, Sequence
from pathlib import Path
from types import ModuleType

from invoke.collection import Collection
from invoke.exceptions import ParseError
from invoke.loader import FilesystemLoader
from invoke.parser import Parser, ParserContext

from etcdops import paths, program_name
from etcdops.cli import manual, preprocess_argv, restore_bytecode_caching
from etcdops.cli.parser import TaskContext
from etcdops.cli.task import OpsTask
from etcdops.errors import UsageError
from etcdops.tolerated import tolerate

CLONE_FILE = paths.ROOT / "tasks.py"
PAGE = "docs/invoke.md#add-your-own-task"
DECORATED_FUNCTION = re.compile(r"(?ms)^@.*?^def (\w+)")


def find_files(config: Path) -> list[Path]:
    """Return the tasks.py files that this program may import for ``config``.

    ``etcdops`` imports none. It is run anywhere, often by root, so it must not execute
    whatever it finds.
    """
    is_clone = not paths.IS_INSTALLED and program_name.NAME != program_name.INSTALLED
    files = [CLONE_FILE] if is_clone else []
    own = _file_in(config.parent)
    if script := program_name.WRAPPER_SCRIPT:
        # The tasks of this ./inv also work on the cluster that -f selects.
        own = own or _file_in(Path(script).parent)
    elif not (is_clone and own and own.stat().st_uid in {0, os.geteuid()}):
        own = None  # a search for config.yaml can end in a directory such as /tmp
    return [*files, own] if own and own not in files else files


def explain_missing_task(config: Path, files: Sequence[Path], name: str) -> None:
    """Raise ``UsageError`` if the project's tasks.py defines the unknown task ``name``.

    Args:
        files: The files that were imported.
    """
    file = _file_in(config.parent)
    if not file or name not in declared_names([file]):
        return
    if file in files:
        raise UsageError(
            f"{file} has a function for '{name}', but no task of that name",
            hint="if the file defines or imports ns, pass the task to ns.add_task()",
        )
    script = config.with_name("inv")
    raise UsageError(
        f"'{name}' is in {file}, which only the project's own script loads",
        hint=f"run it with {script}" if os.path.lexists(script) else f"see {PAGE}",
    )


def _file_in(directory: Path) -> Path | None:
    """Return the tasks module or package in ``directory``, if there is one."""
    for name in ("tasks.py", "tasks/__init__.py"):
        if os.path.isfile(directory / name):  # noqa: PTH113 - never raises
            return directory.resolve() / name
    return None


def declared_names(files: Sequence[Path]) -> set[str]:
    """Return the likely task names in ``files``, without importing them."""
    names: set[str] = set()
    for file in files:
        with tolerate(OSError):
            names.update(DECORATED_FUNCTION.findall(file.read_text(errors="replace")))
    return {Collection().transform(name) for name in names}


def are_needed(
    words: Sequence[str], core: ParserContext, built_in: Collection, declared: set[str]
) -> bool:
    """Return whether ``words`` may name a task that is not built in.

    Args:
        words: The command line from the first task on.
        core: The parser context of the global flags.
        declared: The likely names of the project's tasks. Without them,
            ``backup disk-usage`` would write a backup to a file of that name.
    """
    names = built_in.task_names.keys()
    own = declared - names
    if words[0] == "help" and "help" not in own:
        return any(not _is_known_topic(topic, built_in) for topic in words[1:2])
    contexts = [
        # Building a context consumes the task's help texts, so use a copy.
        *(TaskContext(name, copy.deepcopy(built_in[name])) for name in names & words),
        *map(ParserContext, own),
    ]
    try:
        parsed = Parser(contexts, core).parse_argv(
            preprocess_argv.prepare(words, list(sys.argv))
        )
    except ParseError as error:
        is_unknown_word = re.match("No idea what '[^-]", str(error))
        return bool(is_unknown_word or own.intersection(words))
    return any(context.name in own for context in parsed)


def _is_known_topic(topic: str, built_in: Collection) -> bool:
    is_page = manual.is_link(topic) or manual.has_page(f"{topic}.md")
    return is_page or topic in built_in.task_names


def load(file: Path) -> Collection:
    """Import ``file`` as Invoke would, or raise ``UsageError``."""
    try:
        return Collection.from_module(_import(file))
    except (Exception, SystemExit) as error:
        raise UsageError(
            f"could not load {_describe_failure(file, error)}",
            hint=f"the built-in tasks still work; for your own, see {PAGE}",
        ) from error


def _import(file: Path) -> ModuleType:
    if file == CLONE_FILE:
        return importlib.import_module("tasks")
    directory = file.parents[1] if file.name == "__init__.py" else file.parent
    sys.dont_write_bytecode = True  # like Invoke, leave no __pycache__ in the project
    try:
        return FilesystemLoader(str(directory)).load("tasks")[0]
    finally:
        restore_bytecode_caching()


def _describe_failure(file: Path, error: BaseException) -> str:
    """Return the error and the last line of the project's code that led to it."""
    place = str(file)
    for frame in traceback.extract_tb(error.__traceback__):
        if Path(frame.filename).parent == file.parent:
            place = f"{frame.filename}:{frame.lineno}"
    if isinstance(error, SyntaxError) and error.filename:
        return f"{error.filename}:{error.lineno}: SyntaxError: {error.msg}"
    return f"{place}: {type(error).__name__}: {error}"


def merge(own: Collection, into: Collection) -> Iterator[str]:
    """Add ``own`` to ``into``, and yield each name that was already taken."""
    into.configure(own.configuration())
    for name, task in own.tasks.items():
        if not _is_taken(name, into):
            yield from (alias for alias in task.aliases if _is_taken(alias, into))
            task.aliases = [
                alias for alias in task.aliases if not _is_taken(alias, into)
            ]
            into.add_task(task, name, default=False)
        elif not isinstance(task, OpsTask):  # the file may have imported ours
            yield name
    for name, group in own.collections.items():
        if name in into.collections:
            taken = merge(group, into.collections[name])
            yield from (f"{name}.{task_name}" for task_name in taken)
        elif name in into.tasks:
            yield name
        else:
            into.collections[name] = group


def _is_taken(name: str, collection: Collection) -> bool:
    return name in collection.tasks or name in collection.collections
