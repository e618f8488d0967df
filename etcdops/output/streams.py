"""Keep running when stdout or stderr can no longer be written."""

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from typing import Any, TextIO, cast


class FailSafeStream:
    """A stream wrapper that discards all output after the first write error.

    A write fails if the reader of a pipe has exited (EPIPE), the terminal is gone (EIO)
    or the disk is full (ENOSPC). ``stream`` is None if it was already closed when the
    program started.
    """

    def __init__(self, stream: TextIO | None) -> None:
        self._stream = stream or os.fdopen(os.open(os.devnull, os.O_WRONLY), "w")

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)

    def write(self, text: str) -> int:
        """Write or discard ``text``, and return its length either way."""
        try:
            return self._stream.write(text)
        except OSError:
            discard(self._stream)
            return len(text)

    def flush(self) -> None:
        """Flush the stream. Because of buffering, most write errors surface here."""
        try:
            self._stream.flush()
        except OSError:
            discard(self._stream)


@contextmanager
def ignore_write_errors() -> Iterator[None]:
    """Keep a failed write to stdout or stderr from aborting the run.

    For example, Ctrl-C also kills the ``tee`` in ``inv deploy | tee log``. For a task
    that makes changes, losing output is better than stopping halfway.
    """
    with (
        redirect_stdout(cast(TextIO, FailSafeStream(sys.stdout))),
        redirect_stderr(cast(TextIO, FailSafeStream(sys.stderr))),
    ):
        yield


def discard(stream: TextIO) -> None:
    """Redirect ``stream`` to /dev/null, including any output that is still buffered."""
    null = os.open(os.devnull, os.O_WRONLY)
    os.dup2(null, stream.fileno())
    os.close(null)
