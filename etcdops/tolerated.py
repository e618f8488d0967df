"""Continue after an expected error, but leave evidence of it for ``--echo``.

Many steps are optional, such as cleaning up or improving a hint, and their failure must
not fail the task. Someone who wonders why such a step had no effect still needs to see
the error.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import TracebackType

from etcdops.errors import OpsError

# Shared by all threads of the running task.
_printers: list[Callable[[str], None]] = []


class tolerate:
    """A replacement for ``contextlib.suppress`` that reports what it suppresses."""

    def __init__(self, *types: type[Exception]) -> None:
        self._types = types

    def __enter__(self) -> None:
        pass

    def __exit__(
        self, _type: object, error: BaseException | None, _traceback: object
    ) -> bool:
        if not isinstance(error, self._types):
            return False
        report_tolerated(error)
        return True


def report_tolerated(error: Exception) -> None:
    """Report ``error``, which the caller has caught and will not pass on."""
    for printer in _printers:
        printer(f"tolerated in {_catcher(error.__traceback__)}: {_describe(error)}")


@contextmanager
def printing(printer: Callable[[str], None]) -> Iterator[None]:
    """Pass one line to ``printer`` for each error tolerated within the block."""
    _printers.append(printer)
    try:
        yield
    finally:
        _printers.remove(printer)


def _catcher(traceback: TracebackType | None) -> str:
    if traceback is None:
        return "etcdops"
    return f"{traceback.tb_frame.f_globals['__name__']}:{traceback.tb_lineno}"


def _describe(error: Exception) -> str:
    if isinstance(error, OpsError) and not error.may_quote_secrets:
        return error.summary
    if isinstance(error, OSError) and error.strerror:
        return error.strerror
    return type(error).__name__  # a library's message may quote its input
