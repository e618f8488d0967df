"""Output for the operator: results on stdout, progress and errors on stderr."""

from __future__ import annotations

import json
import os
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from datetime import timedelta
from typing import Any, TextIO, cast

from etcdops.errors import HostsFailed, OpsError, Refused, reason_lines
from etcdops.program_name import with_typed_name

MANY_CHANGES = 8  # lines; more are counted instead
LINE_SECONDS = 10  # between two lines about a transfer
KIB = 1024
MIB = 1024 * KIB
LARGE = 5 * MIB  # a smaller transfer is too short for a progress bar
# name of a transfer, bytes done, bytes in all (0: unknown)
Progress = Callable[[str, int, int], None]


class Reporter:
    """Prints the output of one run. All methods may be called from any thread."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self.details = False  # show every change, however many there are
        # is called with each line, except of tables and JSON
        self.on_line: Callable[[str], None] = lambda text: None

    def step(self, title: str) -> None:
        self._say(f"==> {title}")

    def line(self, text: str) -> None:
        self._say(f"    {text}")

    def changes(self, title: str, by_host: Mapping[str, Sequence[object]]) -> None:
        """Print ``title`` with the hosts that change, and the changes on each, or how
        many they are if nobody would read them all.

        Lines that several hosts share are printed once.
        """
        hosts = [host for host in by_host if by_host[host]]
        if hosts:
            self.step(f"{title} {', '.join(hosts)}")
        lines = group_by_line(by_host)
        if len(lines) > MANY_CHANGES and not self.details:
            numbers = {host: [count(len(by_host[host]), "change")] for host in hosts}
            lines = [*group_by_line(numbers), "inv history latest lists them"]
        for line in lines:
            self.line(line)

    def warn(self, text: str) -> None:
        self._say(f"warning: {text}")

    def error(self, error: OpsError) -> None:
        """Print an error, one line for each thing that went wrong, with what to do
        next."""
        for line in error_lines(error):
            self._say(line)

    def result(self, text: str) -> None:
        """Print a line of the result.

        Commands in it get the program name that the user typed.
        """
        self.data(with_typed_name(text))

    def data(self, text: str) -> None:
        """Print a line of the user's own text, such as the name of a key."""
        self.on_line(text)
        print(printable(text), flush=True)  # noqa: T201

    def json(self, value: Any) -> None:
        print(json.dumps(value, indent=2), flush=True)  # noqa: T201

    def table(self, columns: Sequence[str], rows: Sequence[Sequence[str]]) -> None:
        from rich import box
        from rich.console import Console
        from rich.table import Table
        from rich.text import Text

        table = Table(
            box=box.SIMPLE_HEAD,
            pad_edge=False,
            padding=(0, 1, 0, 0),
            header_style="bold",
        )
        for column in columns:  # on a narrow terminal only the last one is folded
            table.add_column(column, no_wrap=column != columns[-1], overflow="fold")
        for row in rows:
            cells = [printable(with_typed_name(cell)) for cell in row]
            table.add_row(*map(Text, cells))
        # In a file or a pipe the table takes the width that it needs.
        width = None if sys.stdout.isatty() else 400
        Console(file=sys.stdout, highlight=False, width=width).print(table)

    @contextmanager
    def transfer(self, title: str) -> Iterator[Progress]:
        """Show a progress bar for each transfer if stderr is a terminal, else a line
        every few seconds.

        Yields ``advance(name, done, total)``.
        """
        if not sys.stderr.isatty():
            yield self._transfer_in_lines(title)
            return
        from rich.console import Console
        from rich.progress import (
            BarColumn,
            DownloadColumn,
            TextColumn,
            TransferSpeedColumn,
        )
        from rich.progress import Progress as ProgressBars

        bars: dict[str, Any] = {}
        with ProgressBars(
            TextColumn("    {task.description}"),
            BarColumn(),
            DownloadColumn(),
            TransferSpeedColumn(),
            console=Console(stderr=True),
            transient=True,
        ) as progress:

            def advance(name: str, done: int, total: int) -> None:
                with self._lock:
                    if name not in bars and total >= LARGE:
                        bars[name] = progress.add_task(f"{title} {name}", total=total)
                if name in bars:
                    progress.update(bars[name], completed=done)

            yield advance

    def _transfer_in_lines(self, title: str) -> Progress:
        due: dict[str, float] = {}

        def advance(name: str, done: int, total: int) -> None:
            now = time.monotonic()
            if now >= due.setdefault(name, now + LINE_SECONDS):
                due[name] = now + LINE_SECONDS
                of_all = f" of {format_size(total)}" if total else ""
                self.line(f"{title} {name}: {format_size(done)}{of_all}")

        return advance

    @contextmanager
    def line_after(self, seconds: float, text: str) -> Iterator[None]:
        """Print a line if the block takes longer than so many seconds."""
        timer = threading.Timer(seconds, self.line, [text])
        timer.daemon = True
        timer.start()
        try:
            yield
        finally:
            timer.cancel()

    def _say(self, text: str) -> None:
        text = with_typed_name(text)
        self.on_line(text)
        with self._lock:
            print(printable(text), file=sys.stderr, flush=True)  # noqa: T201


class UnbreakableStream:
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
        redirect_stdout(cast(TextIO, UnbreakableStream(sys.stdout))),
        redirect_stderr(cast(TextIO, UnbreakableStream(sys.stderr))),
    ):
        yield


def discard(stream: TextIO) -> None:
    """Discard what is in the buffer of ``stream``, and all that is written to it from
    now on."""
    null = os.open(os.devnull, os.O_WRONLY)
    os.dup2(null, stream.fileno())
    os.close(null)


def printable(text: str) -> str:
    """Escape control characters in ``text``, which may come from a host, except line
    breaks."""
    # undoes os.fsdecode
    whole = text.encode("utf-8", "surrogateescape").decode("utf-8", "backslashreplace")
    return "".join(map(_escaped, whole))


def _escaped(character: str) -> str:
    if character.isprintable() or character == "\n":
        return character
    return character.encode("unicode_escape").decode()


def group_by_line(by_host: Mapping[str, Sequence[object]]) -> list[str]:
    """``HOSTS  LINE`` for each different line, with all hosts that have it."""
    hosts: dict[str, list[str]] = {}
    for host, lines in by_host.items():
        for line in lines:
            hosts.setdefault(str(line), []).append(host)
    places = {line: " ".join(names) for line, names in hosts.items()}
    width = max(map(len, places.values()), default=0)
    return [f"{place:<{width}}  {line}" for line, place in places.items()]


def error_lines(error: OpsError) -> list[str]:
    """The lines that are printed for an error, one for each thing that went wrong."""
    errors = [*error.reasons, error]
    if isinstance(error, HostsFailed) and not error.hint:
        errors.pop()  # it says no more than the errors of the hosts
    kind = "refused" if isinstance(error, Refused) else "error"
    lines = "\n".join(reason_lines(errors)).split("\n")
    return [f"{kind}: {printable(line)}" for line in lines]


def count(number: int, noun: str) -> str:
    """Such as "1 member" or "3 members"."""
    return f"{number} {noun}{'' if number == 1 else 's'}"


def format_size(size: int) -> str:
    """Bytes in the largest unit that fits: ``512 B``, ``20 KiB``, ``4.1 MiB``."""
    if size >= MIB:
        return f"{size / MIB:.1f} MiB"
    if size >= KIB:
        return f"{size / KIB:.0f} KiB"
    return f"{size} B"


def format_duration(time: timedelta) -> str:
    """``time`` in the largest unit that fits: ``45 s``, ``5 min``, ``2 h``, ``3 d``."""
    seconds = max(0, int(time.total_seconds()))
    for unit, size in (("d", 86400), ("h", 3600), ("min", 60)):
        if seconds == size or seconds >= 2 * size:  # 90 s must not become 1 min
            return f"{seconds // size} {unit}"
    return f"{seconds} s"
