"""The last line of a terminal while a task waits: "⠹ 12 s  Restart etcd02"."""

from __future__ import annotations

import os
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from etcdops.output.terminal import Screen, Style, width_of

QUIET_SECONDS = 0.5  # without other output, before the line appears
FRAME_SECONDS = 0.125
FRAMES = "⠋⠙⠹⠸⠼⠴⠦⠧⠇⠏"
ASCII_FRAMES = "|/-\\"


class Spinner:
    """A thread draws the line whenever nothing else was printed for a moment.

    Whatever writes to the terminal, reads from it, or hands it to another program, does
    so within ``paused``.
    """

    def __init__(self) -> None:
        self.activity = ""
        self.transfer = ""  # is shown instead of the activity
        self.is_on = False
        self._lock = threading.RLock()  # a signal handler pauses, too
        self._terminal = -1
        self._pauses = 0
        self._quiet_seconds = 0.0
        self._is_drawn = False

    @contextmanager
    def during(self, activity: str) -> Iterator[None]:
        """Show the line during the block, if stderr is a terminal."""
        if not Screen.of(sys.stderr).width:
            yield
            return
        self.activity = activity
        self._terminal = sys.stderr.fileno()
        self._quiet_seconds = 0.0
        ended = threading.Event()
        self.is_on = True
        threading.Thread(target=self._keep_drawing, args=[ended], daemon=True).start()
        try:
            yield
        finally:
            with self.paused():
                self.is_on = False
                ended.set()

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Erase the line, and draw none during the block."""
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

    def _keep_drawing(self, ended: threading.Event) -> None:
        began = time.monotonic()
        modes = _modes(self._terminal)
        while not ended.wait(FRAME_SECONDS):
            # Other modes: a program such as ssh asks for a password, or a pager runs.
            if _modes(self._terminal) != modes or _in_background(self._terminal):
                continue
            with self._lock:
                self._quiet_seconds += FRAME_SECONDS
                is_quiet = self._quiet_seconds >= QUIET_SECONDS
                if is_quiet and not (self._pauses or ended.is_set()):
                    self._draw(time.monotonic() - began)

    def _draw(self, seconds: float) -> None:
        screen = Screen.of(sys.stderr)
        text = line(seconds, self.transfer or self.activity, screen)
        self._replace_line(screen.paint(text, Style.MINOR))

    def _replace_line(self, text: str) -> None:
        # With spaces, because a dumb terminal knows no other way to erase.
        blank = " " * (Screen.of(sys.stderr).width - 1)
        data = f"\r{blank}\r{text}".encode(sys.stderr.encoding, "replace")
        self._is_drawn = bool(text)
        # not through sys.stderr: a signal may have interrupted a print
        with suppress(OSError):
            os.write(self._terminal, data)


def line(seconds: float, activity: str, screen: Screen) -> str:
    """It leaves the last column free: a line that has wrapped cannot be erased."""
    frames = FRAMES if screen.has_unicode else ASCII_FRAMES
    frame = frames[int(seconds / FRAME_SECONDS) % len(frames)]
    minutes, rest = divmod(int(seconds), 60)
    elapsed = f"{minutes} min {rest} s" if minutes else f"{rest} s"
    text = f"{frame} {elapsed}  {activity}"
    while text and width_of(text) >= screen.width:
        text = text.rpartition(" ")[0]
    return text


def _modes(terminal: int) -> object:
    """Whether the terminal shows what is typed, and the like."""
    import termios  # Windows has none, and must get as far as the message about WSL

    try:
        return termios.tcgetattr(terminal)
    except termios.error:  # it has been closed
        return None


def _in_background(terminal: int) -> bool:
    """Whether the shell has the terminal, as after `inv backup &`."""
    try:
        return os.tcgetpgrp(terminal) != os.getpgrp()
    except OSError:  # no shell controls it
        return False


spinner = Spinner()  # one, as there is one terminal
