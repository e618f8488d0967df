"""The command-line interface, built on Invoke.

``tasks/`` defines each task's flags and help text, and calls the implementation in
``etcdops.tasks``. ``task.py`` has the decorator that runs a task, and ``program.py``
has the entry point. The other modules handle argument parsing, help, shell completion
and usage errors.
"""

import gc
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from types import ModuleType
from typing import Any


def restore_bytecode_caching() -> None:
    """Undo Invoke's default of not caching bytecode, which slows down every run.

    Caching stays off if the user has set PYTHONDONTWRITEBYTECODE or passed -B.
    """
    if not sys.flags.dont_write_bytecode:
        sys.dont_write_bytecode = False


@contextmanager
def _fast_import() -> Iterator[None]:
    """Speed up the import of Invoke, which is half of what is loaded at startup.

    The block runs with garbage collection disabled and with a stub for
    ``unittest.mock``.
    """
    gc.disable()  # the collector would repeatedly scan the modules being loaded
    # Invoke imports unittest.mock only for MockContext, and that pulls in asyncio.
    module = ModuleType("unittest.mock")
    module.Mock = _lazy_mock  # type: ignore[attr-defined]
    is_new = sys.modules.setdefault(module.__name__, module) is module
    try:
        yield
    finally:
        if is_new:
            del sys.modules[module.__name__]
        gc.freeze()  # exclude the loaded modules from future collections
        gc.enable()


def _lazy_mock(**options: Any) -> Any:
    from unittest.mock import Mock

    return Mock(**options)


# The standard `inv` disables bytecode caching before it imports tasks.py.
restore_bytecode_caching()

with _fast_import():
    # The .venv/bin/inv script of every release imports main from this module.
    from etcdops.cli.program import main

__all__ = ["main"]
