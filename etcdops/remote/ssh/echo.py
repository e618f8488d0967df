"""Print each script that runs on a host, for Invoke's ``--echo``.

Passwords, keys and values travel on standard input, which is never printed. Only text
typed by the user can put a secret into an argument, so the tasks that forward such text
wrap it in ``HiddenArgument``.
"""

import shlex
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

from etcdops import tolerated
from etcdops.host_scripts import HostScript

HIDDEN = "<hidden>"
# Shared by all threads and fleets of the running task.
_printers: list[Callable[[str], None]] = []


class HiddenArgument(str):
    """An argument that may contain a secret, and is therefore not printed."""

    __slots__ = ()


@contextmanager
def printing(printer: Callable[[str], None]) -> Iterator[None]:
    """Pass one line to ``printer`` for each script or tolerated error in the block."""
    _printers.append(printer)
    try:
        with tolerated.printing(printer):
            yield
    finally:
        _printers.remove(printer)


def announce(host: str, program: HostScript, args: Sequence[str]) -> None:
    """Report that ``program`` is about to run on ``host``."""
    for printer in _printers:
        printer(describe(host, program, args))


def describe(host: str, program: HostScript, args: Sequence[str]) -> str:
    """Return a line such as ``[etcd01] WAIT=4 service start 120``."""
    shown = (
        HIDDEN if isinstance(arg, HiddenArgument) else shlex.quote(arg) for arg in args
    )
    return " ".join((f"[{host}]", *program.variables, program.name, *shown))
