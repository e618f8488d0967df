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
STOPPING_MESSAGE = (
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
        self.has_touched_hosts = False  # a command has run on a host since then
        self.is_terminated = False  # by another signal than that of Ctrl-C
        self.was_signaled = False
        self._is_prompting = False
        self._defer_depth = 0
        self._stop_requested = False
        self._stopped = False
        self._previous_handlers: dict[signal.Signals, object] = {}

    def __enter__(self) -> Self:
        if threading.current_thread() is threading.main_thread():
            for signum in SIGNALS:
                # set by nohup, or by a script that uses `&`
                if signal.getsignal(signum) != signal.SIG_IGN:
                    self._previous_handlers[signum] = signal.signal(
                        signum, self._handle
                    )
        return self

    def __exit__(self, *_: object) -> None:
        for signum, handler in self._previous_handlers.items():
            signal.signal(signum, handler)  # type: ignore[arg-type]

    def stop_if_interrupted(self) -> None:
        """Call this at a safe point.

        It raises ``Interrupted`` once: what undoes a change then runs to its end.
        """
        if threading.current_thread() is not threading.main_thread():
            return
        if self._stop_requested and not self._stopped and not self._defer_depth:
            self._stopped = True
            raise Interrupted

    def one_by_one(self, names: Sequence[str], done: str) -> Iterator[str]:
        """Yield each member; the first Ctrl-C takes effect between two of them.

        ``done`` says in the message what has happened to the earlier ones, such as
        "restarted".
        """
        for index, name in enumerate(names):
            finished = ", ".join(names[:index])
            remaining = ", ".join(names[index:])
            if finished:
                self.progress = f"{finished} {done}, {remaining} not yet"
            else:
                self.progress = f"{remaining} not {done} yet"
            self.stop_if_interrupted()
            with self.defer():
                yield name
        if names:
            self.progress = f"{', '.join(names)} {done}"

    @contextlib.contextmanager
    def defer(self, activity: str = "") -> Iterator[None]:
        """The first Ctrl-C takes effect after the block only; ``activity`` says what a
        second one has interrupted."""
        previous = self.progress
        self.progress = activity or previous
        self._defer_depth += 1
        try:
            yield
        finally:
            self._defer_depth -= 1
        if activity:
            self.progress = previous

    @contextlib.contextmanager
    def allow(self, activity: str) -> Iterator[None]:
        """The block has safe points again, within ``defer``. It is for a long wait that
        changes nothing; ``activity`` says what goes on without the run."""
        progress = self.progress
        deferred = self._defer_depth
        self.progress = f"{progress}; {activity}"
        self._defer_depth = 0
        try:
            yield
        finally:
            self._defer_depth = deferred
        self.progress = progress

    @contextlib.contextmanager
    def prompting(self) -> Iterator[None]:
        """While the operator is asked something, Ctrl-C stops the run immediately."""
        self.stop_if_interrupted()
        self._is_prompting = True
        try:
            yield
        finally:
            self._is_prompting = False

    def explain(self, error: BaseException, command: str) -> tuple[str, str]:
        """The message about an interrupt, and what to do next."""
        if not self.planned:
            return "interrupted", "run the same command again to continue"
        if not self.has_touched_hosts:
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

    def _handle(self, signum: int, frame: FrameType | None) -> None:
        self.was_signaled = True
        self.is_terminated |= signum != signal.SIGINT
        if signum == signal.SIGHUP:
            _detach_from_terminal()
        if self._stop_requested:
            # what undoes the change must not be stopped again at a safe point
            self._stopped = True
            raise KeyboardInterrupt
        if self._is_prompting or not (self.planned or self._defer_depth):
            raise KeyboardInterrupt
        self._stop_requested = True
        with contextlib.suppress(OSError), spinner.paused():
            # the signal may have interrupted a print, which cannot be entered twice
            os.write(2, STOPPING_MESSAGE)


def _detach_from_terminal() -> None:
    """The terminal has been closed: discard all further output, so that printing does
    not fail."""
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(OSError):
            if stream.isatty():
                discard(stream)
