"""Helpers for background threads and for long-running remote commands."""

import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future


def in_background[T](work: Callable[[], T]) -> Future[T]:
    """Run ``work`` on a daemon thread and return a future for its result.

    Unlike the threads of a thread pool, it does not keep Python from exiting.
    """
    future: Future[T] = Future()

    def run() -> None:
        try:
            future.set_result(work())
        except BaseException as error:
            future.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return future


class Activity:
    """The time at which a peer last responded, for timeouts that measure silence."""

    def __init__(self) -> None:
        self.record()

    def record(self, **_: object) -> None:
        """Record a response. The keyword arguments of event hooks are ignored."""
        self.last = time.monotonic()


def line_splitter(on_line: Callable[[str], None]) -> Callable[[bytes], None]:
    """Return a function that takes chunks of output and calls ``on_line`` per line."""
    pending = b""

    def feed(chunk: bytes) -> None:
        nonlocal pending
        *lines, pending = (pending + chunk).split(b"\n")
        for line in lines:
            on_line(line.decode(errors="replace"))

    return feed


def keepalive_input() -> Iterator[bytes]:
    """Yield a newline every second, as input for a command under while-connected.sh.

    The input never ends, so the command sees EOF only when the connection closes.
    """
    while True:
        time.sleep(1)
        yield b"\n"
