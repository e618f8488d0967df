"""Draw the recovery window as one bar per timeline over a time axis.

A cell of a bar can stand for a week, so the legend gives the exact times.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime

from etcdops.output import format_duration
from etcdops.output.terminal import DEFAULT_WIDTH, TerminalInfo
from etcdops.recovery.plan.recovery_window import Span
from etcdops.recovery.plan.timeline_record import TimelineRecord
from etcdops.remote.runs.time_args import show

RESTORABLE = "━"
BACKUP = "●"
GAP = "x"
RESTORE = "R"
EARLIER = "<"
TO_ASCII = str.maketrans("━●└─┘", "=o+-+")
MIN_CELLS = 26  # a shorter bar moves below its label


@dataclass(frozen=True)
class Bar:
    """One timeline of the chart.

    Attributes:
        spans: The times for which the store has every write of this timeline.
        gaps: The gaps in the recovery window that start on this timeline.
        fork: The record of the restore or recovery that started this timeline.
    """

    id: str
    state: str
    spans: Sequence[Span] = ()
    gaps: Sequence[Span] = ()
    backups: Sequence[datetime] = ()
    fork: TimelineRecord | None = None

    @property
    def times(self) -> list[datetime]:
        bounds = [time for span in self.spans for time in span]
        return [*bounds, *self.backups, *([self.fork.began] if self.fork else [])]


@dataclass(frozen=True)
class Axis:
    start: datetime
    end: datetime
    cells: int

    def cell_of(self, time: datetime) -> int:
        """Return the cell's number, from 1. Cell 0 holds everything before the axis."""
        if time < self.start:
            return 0
        if self.start == self.end:
            return 1
        fraction = (time - self.start) / (self.end - self.start)
        return 1 + round(fraction * (self.cells - 1))


def draw(
    bars: Sequence[Bar], window: Sequence[Span], terminal: TerminalInfo
) -> list[str]:
    """Return the lines of the chart. At least one bar must have something to show."""
    width = max(terminal.width or DEFAULT_WIDTH, MIN_CELLS)
    id_width = max(len(bar.id) for bar in bars)
    labels = [f" {bar.id:{id_width}}  {bar.state} " for bar in bars]
    margin = max(map(len, labels))
    if width - margin <= MIN_CELLS:
        margin = 0
    times = [time for bar in bars for time in bar.times]
    # Backups can be kept for years, which would squeeze the window into one cell.
    start = window[0][0] if window else min(times)
    axis = Axis(start, max(times), width - margin - len(EARLIER))

    lines = []
    for label, bar in zip(labels, bars, strict=True):
        cells = _cells(bar, axis)
        lines += [label.ljust(margin) + cells] if margin else [label, cells]
    lines += [" " * (margin + len(EARLIER)) + line for line in _axis_lines(axis)]
    for key, *details in _legend(bars, window, axis):
        line = " ".join([f" {key:13}", *details])
        if len(line) <= width:
            lines.append(line)
        else:
            lines += [f" {key}", *(f"   {detail}" for detail in details)]
    if not terminal.has_unicode:
        lines = [line.translate(TO_ASCII) for line in lines]
    return [line.rstrip() for line in lines]


def _cells(bar: Bar, axis: Axis) -> str:
    """Return a bar's cells. Where marks share a cell, the one drawn last wins."""
    cells = [" "] * (axis.cells + 1)
    for mark, spans in ((RESTORABLE, bar.spans), (GAP, bar.gaps)):
        for start, end in spans:
            for cell in range(axis.cell_of(start), axis.cell_of(end) + 1):
                cells[cell] = mark
    for time in bar.backups:
        cells[axis.cell_of(time)] = BACKUP
    if bar.fork:
        cells[axis.cell_of(bar.fork.began)] = RESTORE
    # A gap ends at a backup, which must not hide a gap that is shorter than a cell.
    for start, end in bar.gaps:
        cells[(axis.cell_of(start) + axis.cell_of(end)) // 2] = GAP
    if cells[0] != " ":
        cells[0] = EARLIER
    return "".join(cells)


def _axis_lines(axis: Axis) -> list[str]:
    start = show(axis.start)
    end = show(axis.end)
    if start == end:
        return [f"└ {start}"]
    length = f" {format_duration(axis.end - axis.start)} "
    rule = f"└{length.center(axis.cells - 2, '─')}┘"
    if len(f"{start}  {end}") > axis.cells:
        return [rule, start, end.rjust(axis.cells)]
    return [rule, start + end.rjust(axis.cells - len(start))]


def _legend(
    bars: Sequence[Bar], window: Sequence[Span], axis: Axis
) -> Iterator[tuple[str, ...]]:
    """Yield each mark with its name, followed by details that must not be broken."""
    if window:
        yield (
            f"{RESTORABLE} restorable",
            show(window[0][0]),
            f"to {show(window[-1][1])}",
        )
    for start, end in sorted(gap for bar in bars for gap in bar.gaps):
        yield f"{GAP} gap", show(start), f"to {show(end)}"
    for fork in filter(None, (bar.fork for bar in reversed(bars))):
        if fork.began >= axis.start:
            origin = f"from revision {fork.fork_revision}"
            yield f"{RESTORE} {fork.cause}", show(fork.began), origin
    if any(bar.backups for bar in bars):
        yield (f"{BACKUP} backup",)
    if any(time < axis.start for bar in bars for time in bar.times):
        yield (f"{EARLIER} before the window",)
