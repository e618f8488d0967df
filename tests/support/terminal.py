"""A pseudo-terminal for tests, and the text that a user would see on it."""

import os
import re
import select
import termios
import time

COLOUR = re.compile("\x1b\\[[0-9;]*m")
SIGN_OF_LIFE = r"\r\S+ \d+ s  "


class Terminal:
    """A pseudo-terminal. Attach a process to ``device`` and read ``received``."""

    def __init__(self, columns: int) -> None:
        self._keyboard, self.device = os.openpty()
        termios.tcsetwinsize(self.device, (24, columns))
        self._bytes = b""

    @property
    def received(self) -> str:
        return self._bytes.decode(errors="replace")

    def read(self, seconds: float = 0) -> str:
        """Read until ``seconds`` of silence, or for 2 s, and return the new output."""
        before = len(self.received)
        end = time.monotonic() + 2
        while (
            time.monotonic() < end
            and select.select([self._keyboard], [], [], seconds)[0]
        ):
            self._bytes += os.read(self._keyboard, 65536)
        return self.received[before:]

    def wait_for(self, pattern: str) -> None:
        end = time.monotonic() + 30
        while not re.search(pattern, self.received):
            assert time.monotonic() < end, (pattern, self.received)
            self.read(0.05)

    def type(self, text: str) -> None:
        os.write(self._keyboard, text.encode())

    def close(self) -> None:
        os.close(self._keyboard)
        os.close(self.device)


def visible_lines(received: str) -> list[str]:
    """Return the lines left on screen after carriage returns have overwritten text."""
    lines = []
    for line in COLOUR.sub("", received).split("\n"):
        shown = ""
        for text in line.split("\r"):
            shown = text + shown[len(text) :]
        lines.append(shown.rstrip())
    return lines
