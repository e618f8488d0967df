"""The program and its tasks: the flags of each task, its help, and the call of the
function that does the work."""

import gc
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from types import ModuleType
from typing import Any


@contextmanager
def _fast_import() -> Iterator[None]:
    """Import Invoke in this block, without what takes time and is of no use here: it is
    half of what a start loads."""
    gc.disable()  # it would search the modules again and again while they are loaded
    # Invoke needs unittest.mock only for MockContext, and that loads asyncio.
    module = ModuleType("unittest.mock")
    module.Mock = _lazy_mock  # type: ignore[attr-defined]
    is_new = sys.modules.setdefault(module.__name__, module) is module
    try:
        yield
    finally:
        if is_new:
            del sys.modules[module.__name__]
        gc.freeze()  # the modules stay
        gc.enable()


def _lazy_mock(**options: Any) -> Any:
    from unittest.mock import Mock

    return Mock(**options)


with _fast_import():
    # the .venv/bin/inv of every release looks for it here
    from etcdops.cli.program import main

__all__ = ["main"]
