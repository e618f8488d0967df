"""Run a function on a thread of its own, and a command until Ctrl-C, whose output comes
line by line."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from typing import TypeVar

T = TypeVar("T")


def in_background(work: Callable[[], T]) -> Future[T]:
    """Run ``work`` on a thread that does not keep Python from ending, as those of a
    thread pool would."""
    future: Future[T] = Future()

    def run() -> None:
        try:
            future.set_result(work())
        except BaseException as error:
            future.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return future


def line_splitter(on_line: Callable[[str], None]) -> Callable[[bytes], None]:
    """A function that takes output in chunks, and gives each whole line to ``on_line``."""
    pending = b""

    def feed(chunk: bytes) -> None:
        nonlocal pending
        *lines, pending = (pending + chunk).split(b"\n")
        for line in lines:
            on_line(line.decode(errors="replace"))

    return feed


def keepalive_input() -> Iterator[bytes]:
    """Input for a command that while-connected.sh runs: it ends only with the
    connection."""
    while True:
        time.sleep(1)
        yield b"\n"
