"""Ctrl-C during a change: the first one stops the run at the next safe point, the
second one immediately.

A point is safe between two rounds of commands, when nothing runs on any host, and while
no member is being changed. As long as the plan has not been recorded, nothing has been
changed, and the first Ctrl-C stops the run immediately.
"""

from __future__ import annotations

import contextlib
import os
import signal
import sys
import threading
from collections.abc import Iterator, Sequence
from types import FrameType
from typing import Self

from etcdops.output import discard, spinner

SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
STOPPING = (
    b"\nstopping at the next safe point; press Ctrl-C again to stop immediately\n"
)


class Interrupted(KeyboardInterrupt):
    """The run stops at a safe point."""


class Interrupts:
    """Handles the signals of one run while it is used as a context manager, on the main
    thread."""

    def __init__(self) -> None:
        self.progress = ""  # how far the run has come, for the message
        # the plan has been recorded: from here on something may be changed
        self.planned = False
        self.touched = False  # a command has run on a host since then
        self.is_terminated = False  # by another signal than that of Ctrl-C
        self.was_signalled = False
        self._asking = False
        self._deferred = 0
        self._requested = False
        self._stopped = False
        self._before: dict[signal.Signals, object] = {}

    def __enter__(self) -> Self:
        if threading.current_thread() is threading.main_thread():
            for number in SIGNALS:
                # set by nohup, or by a script that uses `&`
                if signal.getsignal(number) != signal.SIG_IGN:
                    self._before[number] = signal.signal(number, self._handle)
        return self

    def __exit__(self, *_: object) -> None:
        for number, handler in self._before.items():
            signal.signal(number, handler)  # type: ignore[arg-type]

    def stop_if_interrupted(self) -> None:
        """Call this at a safe point.

        It raises ``Interrupted`` once: what undoes a change then runs to its end.
        """
        if threading.current_thread() is not threading.main_thread():
            return
        if self._requested and not self._stopped and not self._deferred:
            self._stopped = True
            raise Interrupted

    def one_by_one(self, names: Sequence[str], done: str) -> Iterator[str]:
        """Yield each member; the first Ctrl-C takes effect between two of them.

        ``done`` says in the message what has happened to the earlier ones, such as
        "restarted".
        """
        for number, name in enumerate(names):
            before = ", ".join(names[:number])
            rest = ", ".join(names[number:])
            if before:
                self.progress = f"{before} {done}, {rest} not yet"
            else:
                self.progress = f"{rest} not {done} yet"
            self.stop_if_interrupted()
            with self.defer():
                yield name
        if names:
            self.progress = f"{', '.join(names)} {done}"

    @contextlib.contextmanager
    def defer(self, activity: str = "") -> Iterator[None]:
        """The first Ctrl-C takes effect after the block only; ``activity`` says what a
        second one has interrupted."""
        before = self.progress
        self.progress = activity or before
        self._deferred += 1
        try:
            yield
        finally:
            self._deferred -= 1
        if activity:
            self.progress = before

    @contextlib.contextmanager
    def allow(self, activity: str) -> Iterator[None]:
        """The block has safe points again, within ``defer``. It is for a long wait that
        changes nothing; ``activity`` says what goes on without the run."""
        progress = self.progress
        deferred = self._deferred
        self.progress = f"{progress}; {activity}"
        self._deferred = 0
        try:
            yield
        finally:
            self._deferred = deferred
        self.progress = progress

    @contextlib.contextmanager
    def asking(self) -> Iterator[None]:
        """While the operator is asked something, Ctrl-C stops the run immediately."""
        self.stop_if_interrupted()
        self._asking = True
        try:
            yield
        finally:
            self._asking = False

    def explain(self, error: BaseException, command: str) -> tuple[str, str]:
        """The message about an interrupt, and what to do next."""
        if not self.planned:
            return "interrupted", "run the same command again to continue"
        if not self.touched:
            return "interrupted", "no host was changed"
        progress = f": {self.progress}" if self.progress else ""
        hint = (
            f"continue with: `{command}`" if command else "run the same command again"
        )
        if isinstance(error, Interrupted):
            return f"interrupted{progress}", hint
        return (
            f"interrupted in the middle of a step{progress}",
            f"commands that still run on a host finish there; {hint}",
        )

    def _handle(self, number: int, frame: FrameType | None) -> None:
        self.was_signalled = True
        self.is_terminated |= number != signal.SIGINT
        if number == signal.SIGHUP:
            _leave_terminal()
        if self._requested:
            # what undoes the change must not be stopped again at a safe point
            self._stopped = True
            raise KeyboardInterrupt
        if self._asking or not (self.planned or self._deferred):
            raise KeyboardInterrupt
        self._requested = True
        with contextlib.suppress(OSError), spinner.paused():
            # the signal may have interrupted a print, which cannot be entered twice
            os.write(2, STOPPING)


def _leave_terminal() -> None:
    """The terminal has been closed: discard all further output, so that printing does
    not fail."""
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(OSError):
            if stream.isatty():
                discard(stream)
