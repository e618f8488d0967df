"""Handle Ctrl-C during a run that changes something.

The first Ctrl-C stops the run at the next safe point, and the second stops it
immediately. A *safe point* lies between two rounds of commands, when nothing is running
on any host and no member is partway through a change. Until the plan is recorded
nothing has changed, so even the first Ctrl-C stops the run immediately.

SIGTERM and SIGHUP are treated like Ctrl-C.
"""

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
    """Raised at a safe point to stop the run."""


class Interrupts:
    """A context manager that handles signals for one run.

    It installs its handlers only if it is entered on the main thread.
    """

    def __init__(self) -> None:
        self.progress = ""  # how far the run got, for the error message
        # True once the plan is recorded, after which changes may have been made.
        self.planned = False
        self.has_touched_hosts = False  # a host command ran after planning
        self.is_terminated = False  # received SIGTERM or SIGHUP
        self.was_signaled = False
        self.is_rolling_back = False
        self.has_rolled_back = False
        self._is_prompting = False
        self._defer_depth = 0
        self._stop_requested = False
        self._stopped = False
        self._has_raised = False  # the first Ctrl-C raised KeyboardInterrupt
        self._previous_handlers: dict[signal.Signals, object] = {}

    def __enter__(self) -> Self:
        if threading.current_thread() is threading.main_thread():
            for signum in SIGNALS:
                # Respect SIG_IGN, which nohup sets, as does `&` in a script.
                if signal.getsignal(signum) != signal.SIG_IGN:
                    self._previous_handlers[signum] = signal.signal(
                        signum, self._handle
                    )
        return self

    def __exit__(self, *_: object) -> None:
        for signum, handler in self._previous_handlers.items():
            signal.signal(signum, handler)  # type: ignore[arg-type]
        self.raise_if_swallowed()

    def raise_if_swallowed(self) -> None:
        """Raise ``KeyboardInterrupt`` again if the run has continued despite Ctrl-C.

        Python discards exceptions in finalizers and in weakref callbacks, one of which
        runs after every import. Code that is handling an exception is not interrupted,
        so that it can clean up.
        """
        if threading.current_thread() is not threading.main_thread():
            return
        if self._has_raised and not sys.exception() and not self._defer_depth:
            raise KeyboardInterrupt

    def stop_if_interrupted(self) -> None:
        """Mark a safe point, and raise ``Interrupted`` if a stop was requested.

        The exception is raised only once, so that a rollback can run to completion.
        """
        if threading.current_thread() is not threading.main_thread():
            return
        if self._stop_requested and not self._stopped and not self._defer_depth:
            self._stopped = True
            raise Interrupted

    def one_by_one(self, names: Sequence[str], outcome: str) -> Iterator[str]:
        """Yield each member, deferring the first Ctrl-C until between two members.

        ``outcome`` is what happens to each member, as a past participle such as
        "restarted".
        """
        for index, name in enumerate(names):
            self.progress = _describe_progress(outcome, names[:index], names[index:])
            self.stop_if_interrupted()
            with self.defer():
                yield name
        if names:
            self.progress = _describe_progress(outcome, names, ())

    @contextlib.contextmanager
    def defer(self) -> Iterator[None]:
        """Defer the first Ctrl-C until after the block."""
        self._defer_depth += 1
        try:
            yield
        finally:
            self._defer_depth -= 1

    @contextlib.contextmanager
    def rolling_back(self, activity: str) -> Iterator[None]:
        """Protect a rollback from the first Ctrl-C and from a dropped connection.

        ``Host.run`` retries the block's commands, so they must be safe to repeat.
        ``activity`` is reported as the progress if a second Ctrl-C interrupts the
        block.
        """
        progress = self.progress
        was_rolling_back = self.is_rolling_back
        self.progress = activity
        self.is_rolling_back = self.has_rolled_back = True
        try:
            with self.defer():
                yield
        finally:
            self.is_rolling_back = was_rolling_back
        self.progress = progress

    @contextlib.contextmanager
    def allow(self, activity: str) -> Iterator[None]:
        """Allow safe points again inside a ``defer`` block.

        This is for long waits that change nothing. ``activity`` describes what will
        carry on after the run stops.
        """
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
        """Make Ctrl-C stop the run immediately while the operator is being prompted."""
        self.stop_if_interrupted()
        self._is_prompting = True
        try:
            yield
        finally:
            self._is_prompting = False

    @contextlib.contextmanager
    def until_interrupted(self) -> Iterator[None]:
        """Treat Ctrl-C as the normal way to end the block, and continue after it."""
        try:
            yield
        except KeyboardInterrupt:
            self._has_raised = False

    def explain(self, error: BaseException, command: str) -> tuple[str, str]:
        """Return the error message and the hint for an interrupted run."""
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
            f"commands that are still running on a host will finish there; {hint}",
        )

    def _handle(self, signum: int, frame: FrameType | None) -> None:
        self.was_signaled = True
        self.is_terminated |= signum != signal.SIGINT
        if signum == signal.SIGHUP:
            _detach_from_terminal()
        if self._stop_requested:
            # Do not interrupt the rollback at a later safe point.
            self._stopped = True
            raise KeyboardInterrupt
        if self._is_prompting or not (self.planned or self._defer_depth):
            self._has_raised = True
            raise KeyboardInterrupt
        self._stop_requested = True
        # A closed stderr must not abort the run in the middle of a change.
        with contextlib.suppress(OSError), spinner.paused():
            # The signal may have interrupted print(), which is not reentrant.
            os.write(2, STOPPING_MESSAGE)


def _describe_progress(
    outcome: str, finished: Sequence[str], remaining: Sequence[str]
) -> str:
    if not finished:
        return f"{', '.join(remaining)} not {outcome} yet"
    done = f"{', '.join(finished)} {outcome}"
    return f"{done}, {', '.join(remaining)} not yet" if remaining else done


def _detach_from_terminal() -> None:
    """Discard further terminal output, which would fail after a hangup."""
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(OSError):
            if stream.isatty():
                discard(stream)
