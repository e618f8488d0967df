"""The status line that a terminal shows while a task waits.

It looks like this: "⠹ 12 s  Restart etcd02".
"""

import os
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from etcdops.output.terminal import Style, TerminalInfo, width_of

QUIET_SECONDS = 0.5  # how long output must be idle before the spinner appears
FRAME_SECONDS = 0.125
FRAMES = "⠋⠙⠹⠸⠼⠴⠦⠧⠇⠏"
ASCII_FRAMES = "|/-\\"


class Spinner:
    """A status line that a background thread draws whenever output is idle.

    Any code that writes to the terminal, reads from it, or hands it to another program
    must do so inside ``paused()``.
    """

    def __init__(self) -> None:
        self.activity = ""
        self.transfer = ""  # if set, shown instead of the activity
        self.is_active = False
        self._lock = threading.RLock()  # reentrant: signal handlers also pause
        self._fd = -1
        self._pauses = 0
        self._quiet_seconds = 0.0
        self._is_drawn = False

    @contextmanager
    def during(self, activity: str) -> Iterator[None]:
        """Show the spinner during the block, if stderr is a terminal."""
        if not TerminalInfo.of(sys.stderr).width:
            yield
            return
        self.activity = activity
        self._fd = sys.stderr.fileno()
        self._quiet_seconds = 0.0
        stopped = threading.Event()
        self.is_active = True
        threading.Thread(target=self._draw_loop, args=[stopped], daemon=True).start()
        try:
            yield
        finally:
            with self.paused():
                self.is_active = False
                stopped.set()

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Erase the spinner and keep it hidden during the block."""
        with self._lock:
            self._pauses += 1
            if self._is_drawn:
                self._replace_line("")
        try:
            yield
        finally:
            with self._lock:
                self._pauses -= 1
                self._quiet_seconds = 0.0

    def _draw_loop(self, stopped: threading.Event) -> None:
        started = time.monotonic()
        modes = _terminal_modes(self._fd)
        while not stopped.wait(FRAME_SECONDS):
            # Changed terminal modes mean that another program is using the terminal,
            # such as a pager or an ssh password prompt.
            if _terminal_modes(self._fd) != modes or _in_background(self._fd):
                continue
            with self._lock:
                self._quiet_seconds += FRAME_SECONDS
                is_quiet = self._quiet_seconds >= QUIET_SECONDS
                if is_quiet and not (self._pauses or stopped.is_set()):
                    self._draw(time.monotonic() - started)

    def _draw(self, seconds: float) -> None:
        terminal = TerminalInfo.of(sys.stderr)
        text = line(seconds, self.transfer or self.activity, terminal)
        self._replace_line(terminal.paint(text, Style.MINOR))

    def _replace_line(self, text: str) -> None:
        # Overwrite with spaces, because a dumb terminal has no escape code for erasing.
        blank = " " * (TerminalInfo.of(sys.stderr).width - 1)
        data = f"\r{blank}\r{text}".encode(sys.stderr.encoding, "replace")
        self._is_drawn = bool(text)
        # Bypass sys.stderr, because a signal may have interrupted a write to it. A
        # failure to draw must not stop the task.
        with suppress(OSError):
            os.write(self._fd, data)


def line(seconds: float, activity: str, terminal: TerminalInfo) -> str:
    """Return the spinner's text, shortened to fit the terminal.

    The last column stays empty, because a line that has wrapped cannot be erased.
    """
    frames = FRAMES if terminal.has_unicode else ASCII_FRAMES
    frame = frames[int(seconds / FRAME_SECONDS) % len(frames)]
    minutes, rest = divmod(int(seconds), 60)
    elapsed = f"{minutes} min {rest} s" if minutes else f"{rest} s"
    text = f"{frame} {elapsed}  {activity}"
    while text and width_of(text) >= terminal.width:
        text = text.rpartition(" ")[0]
    return text


def _terminal_modes(fd: int) -> object:
    """Return the terminal's attributes, such as echo mode, or None if unavailable."""
    # Imported here because Windows has no termios, and startup must get far enough to
    # recommend WSL.
    import termios

    try:
        return termios.tcgetattr(fd)
    except termios.error:  # the terminal was closed
        return None


def _in_background(fd: int) -> bool:
    """Return whether this process is a background job, as with `inv backup &`."""
    try:
        return os.tcgetpgrp(fd) != os.getpgrp()
    except OSError:  # not our controlling terminal
        return False


spinner = Spinner()  # a singleton, because there is only one terminal
