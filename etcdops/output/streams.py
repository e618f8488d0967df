"""Standard output and standard error when nobody reads them any more."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from typing import Any, TextIO, cast


class FailSafeStream:
    """A stream that never raises. Once a write fails, it discards all that follows.

    A write fails if the reader of a pipe has ended (BrokenPipeError), the terminal is
    gone (EIO) or the disk is full (ENOSPC). ``stream`` is None if the program was
    started with it closed.
    """

    def __init__(self, stream: TextIO | None) -> None:
        self._stream = stream or os.fdopen(os.open(os.devnull, os.O_WRONLY), "w")

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)

    def write(self, text: str) -> int:
        """Write or discard ``text``. The length is returned in both cases."""
        try:
            return self._stream.write(text)
        except OSError:
            discard(self._stream)
            return len(text)

    def flush(self) -> None:
        """Flush the stream. Most errors of ``write`` only appear here."""
        try:
            self._stream.flush()
        except OSError:
            discard(self._stream)


@contextmanager
def ignore_write_errors() -> Iterator[None]:
    """Do not let a failed write to stdout or stderr end the run, such as when Ctrl-C
    also ends `| tee log`.

    This is for tasks that change something: to stop half-way is worse than to lose
    output.
    """
    with (
        redirect_stdout(cast(TextIO, FailSafeStream(sys.stdout))),
        redirect_stderr(cast(TextIO, FailSafeStream(sys.stderr))),
    ):
        yield


def discard(stream: TextIO) -> None:
    """Discard what is in the buffer of ``stream``, and all that is written to it from
    now on."""
    null = os.open(os.devnull, os.O_WRONLY)
    os.dup2(null, stream.fileno())
    os.close(null)
