"""The ``Reporter``, through which a task prints its messages and results."""

import json
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import Any, TextIO

from etcdops.errors import OpsError, Reason
from etcdops.output import message, table
from etcdops.output.circular_hints import FALLBACK_HINT, remove_circular_hints
from etcdops.output.markup import for_display
from etcdops.output.spinner import spinner
from etcdops.output.terminal import Style, TerminalInfo
from etcdops.output.text import (
    count,
    error_lines,
    group_by_line,
    one_line,
    printable,
)
from etcdops.output.transfer import Transfer, describe

MANY_CHANGES = 8  # above this many lines, changes are counted instead of listed
PROGRESS_INTERVAL = 10  # seconds between progress lines when there is no spinner
# The prefixes that are highlighted at the start of a message.
LABELS = {
    "error: ": Style.BAD,
    "refused: ": Style.BAD,
    "warning: ": Style.WARNING,
    "==> ": Style.HEADING,
}
# Called with the transfer's name, the bytes done, and the total bytes (0 if unknown).
Progress = Callable[[str, int, int], None]


class Reporter:
    """The printer for one run's output. All methods are thread-safe."""

    def __init__(self, *, details: bool = False) -> None:
        self._lock = threading.Lock()
        self._position = ""  # see ``position``
        self.details = details  # list every change, even above MANY_CHANGES
        self._is_nested = False  # see ``nested``
        self._warned_once: set[str] = set()
        # Called with each printed line, except for tables, JSON, prompts and --echo.
        self.on_line: Callable[[str], None] = lambda text: None

    def heading(self, title: str) -> None:
        self._print_message(f"==> {title}")

    def step(self, title: str) -> None:
        """Print a heading for the current step, and show it in the spinner."""
        title = self._position + title
        self.heading(title)
        spinner.activity = one_line(for_display(title))

    @contextmanager
    def position(self, number: int, total: int) -> Iterator[None]:
        """Start the block's step headings with "(2 of 3)", for a rolling change."""
        self._position = f"({number} of {total}) " if total > 1 else ""
        try:
            yield
        finally:
            self._position = ""

    @contextmanager
    def nested(self) -> Iterator[None]:
        """Omit the list of changes and the result of a task that runs as a step."""
        self._is_nested = True
        try:
            yield
        finally:
            self._is_nested = False

    def line(self, text: str) -> None:
        self._print_message(f"    {text}")

    def changes(
        self,
        title: str,
        by_host: Mapping[str, Sequence[object]],
        summary: Sequence[str] = (),
    ) -> None:
        """Print ``title``, the affected hosts, and the changes on each host.

        A change that several hosts share is printed once. If there are too many changes
        to read, only their number and the ``summary`` are printed, unless ``details``
        is set.
        """
        hosts = [host for host in by_host if by_host[host]]
        if hosts:
            self.step(f"{title} {', '.join(hosts)}")
        if self._is_nested:
            return
        lines = group_by_line(by_host)
        if len(lines) > MANY_CHANGES and not self.details:
            counts = {host: [count(len(by_host[host]), "change")] for host in hosts}
            lines = group_by_line(counts)
            lines += summary or ["to list them: `inv history latest`"]
        for line in lines:
            self.line(line)

    def echo(self, text: str) -> None:
        """Print a line for --echo on stderr, verbatim except for control characters."""
        self._print(one_line(text), sys.stderr)

    def warn(self, text: str) -> None:
        self._print_message(f"warning: {text}")

    def warn_once(self, text: str) -> None:
        """Warn about a problem that several steps of a task may run into."""
        if text not in self._warned_once:
            self._warned_once.add(text)
            self.warn(text)

    def error(self, error: OpsError) -> None:
        """Print an error as one line per failure, and then its procedures."""
        for line in error_lines(error):
            self._print_message(remove_circular_hints(line, FALLBACK_HINT))
        terminal = TerminalInfo.of(sys.stderr)
        for heading, steps in error.procedures.items():
            self._print(_render(heading, terminal, Style.HEADING), sys.stderr)
            for number, step in enumerate(steps, 1):
                lines = message.lay_out_step(number, one_line(step), terminal)
                self._print("\n".join(lines), sys.stderr)

    def result(self, text: str, style: Style = Style.PLAIN) -> None:
        """Print a line of the task's result on stdout.

        Commands in ``text`` are rewritten to use the program name that the user typed.
        """
        if self._is_nested:
            return
        self.on_line(for_display(text))
        self._print(_render(text, TerminalInfo.of(sys.stdout), style), sys.stdout)

    def data(self, text: str, *, keep_line_breaks: bool = False) -> None:
        """Print the user's own text, such as a key name, without parsing markup."""
        self.on_line(text)
        self._print(printable(text) if keep_line_breaks else one_line(text), sys.stdout)

    def rows(self, rows: Sequence[Sequence[str]]) -> None:
        """Print the user's own text in aligned columns, without a header."""
        for line in table.without_header(rows, TerminalInfo.of(sys.stdout)):
            self.data(line)

    def command(self, text: str) -> None:
        """Print a command to copy. ``text`` must already use the typed program name."""
        self.on_line(f"    {text}")
        painted = TerminalInfo.of(sys.stdout).paint(one_line(text), Style.COMMAND)
        self._print(f"    {painted}", sys.stdout)

    def json(self, value: Any) -> None:
        self._print(json.dumps(value, indent=2), sys.stdout)

    def table(
        self,
        columns: Sequence[str],
        rows: Sequence[Sequence[str]],
        *,
        printed_later: Sequence[Reason | OpsError] = (),
    ) -> None:
        lines = table.lay_out(columns, rows, TerminalInfo.of(sys.stdout), printed_later)
        self._print("\n".join(lines), sys.stdout)

    def ask(self, question: str) -> str | None:
        """Prompt on stderr and return the user's answer, or None on EOF (Ctrl-D)."""
        shown = _render(question, TerminalInfo.of(sys.stderr))
        with spinner.paused():
            self._print(shown, sys.stderr, end=" ")
            try:
                return input()
            except EOFError:
                self._print("", sys.stderr)  # terminate the prompt's line
                return None

    @contextmanager
    def transfer(self, title: str) -> Iterator[Progress]:
        """Show the progress, rate and remaining time of transfers during the block.

        Progress appears in the spinner on a terminal, and otherwise in a line every
        ``PROGRESS_INTERVAL`` seconds. Yield the callback
        ``advance(name, done, total)``.
        """
        if not spinner.is_active:
            yield self._transfer_in_lines(title)
            return
        transfers: dict[str, Transfer] = {}

        def advance(name: str, done: int, total: int) -> None:
            with self._lock:
                _update(transfers, name, done, total)
                amount = describe(transfers.values())
                names = one_line(", ".join(transfers))
                spinner.transfer = f"{amount}  {title} {names}"

        try:
            yield advance
        finally:
            spinner.transfer = ""

    def _transfer_in_lines(self, title: str) -> Progress:
        transfers: dict[str, Transfer] = {}
        next_report_at: dict[str, float] = {}

        def advance(name: str, done: int, total: int) -> None:
            transfer = _update(transfers, name, done, total)
            now = transfer.now
            if now >= next_report_at.setdefault(name, now + PROGRESS_INTERVAL):
                next_report_at[name] = now + PROGRESS_INTERVAL
                self.line(f"{title} {name}: {describe([transfer])}")

        return advance

    @contextmanager
    def line_after(self, seconds: float, text: str) -> Iterator[None]:
        """Print ``text`` if the block is still running after ``seconds``."""
        timer = threading.Timer(seconds, self.line, [text])
        timer.daemon = True
        timer.start()
        try:
            yield
        finally:
            timer.cancel()

    def _print_message(self, text: str) -> None:
        text = remove_circular_hints(text)
        self.on_line(for_display(text))
        self._print(_render(text, TerminalInfo.of(sys.stderr)), sys.stderr)

    def _print(self, text: str, stream: TextIO, end: str = "\n") -> None:
        with spinner.paused(), self._lock:
            print(text, end=end, file=stream, flush=True)


def _update(
    transfers: dict[str, Transfer], name: str, done: int, total: int
) -> Transfer:
    now = time.monotonic()
    transfer = transfers.get(name)
    if not transfer or done < transfer.done:  # a new or restarted transfer
        transfer = Transfer(began=now, first=done, now=now, done=done, total=total)
    transfers[name] = replace(transfer, now=now, done=done, total=total)
    return transfers[name]


def _render(text: str, terminal: TerminalInfo, style: Style = Style.PLAIN) -> str:
    """Format a message for ``terminal``: wrapped and colored, or plain for a pipe."""
    if not terminal.width:
        return printable(for_display(text))
    lines = []
    for line in printable(text).split("\n"):
        spaces = line.removesuffix(line.lstrip())
        label = next(filter(line.startswith, LABELS), spaces)
        first = terminal.paint(label, LABELS.get(label, Style.PLAIN))
        indent = len(spaces) + 2
        lines += message.lay_out(line.removeprefix(label), terminal, first, indent)
    return "\n".join(terminal.paint(line, style) for line in lines)
