"""Lay out tables without ever truncating a cell.

A pipe gets one line per row. On a terminal, rows with problems come first, and as many
columns as fit are shown side by side. The remaining cells overflow below their row,
labeled with their column names.

Columns get special treatment based on their names. An advice column contains messages
with command markup. A verdict column contains a status word such as "ok" or "failed",
which determines the cell's color and the row's position.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from etcdops.output import message
from etcdops.output.markup import for_display
from etcdops.output.terminal import Style, TerminalInfo, width_of
from etcdops.output.text import one_line

Row = Sequence[str]
GAP = "  "
OVERFLOW_INDENT = 3  # indent of the cells that overflow below a row
MIN_ADVICE_WIDTH = 32  # sentences are hard to read in a narrower column
# The names of the advice columns, each of which must be last in its table. Markup is
# not interpreted in other columns.
ADVICE = {
    "cluster",
    "errors",
    "reason",
    "result; what to do",
    "what to do",
    "reason or required action",
}
COUNT_COLUMNS = {"keys", "lag", "revisions"}
# The names of the verdict columns, and their status words from worst to best.
VERDICT_COLUMNS = {"alarm", "healthy", "result", "same as majority", "state"}
VERDICTS = {
    **dict.fromkeys(("error", "failed", "no", "NO", "CORRUPT", "NOSPACE"), Style.BAD),
    **dict.fromkeys(("warning", "never started", "?"), Style.WARNING),
    **dict.fromkeys(("note", "unseen"), Style.PLAIN),
    **dict.fromkeys(("ok", "yes", "done"), Style.GOOD),
}


@dataclass(frozen=True)
class Cell:
    column: str
    text: str

    @property
    def is_advice(self) -> bool:
        return self.column in ADVICE

    @property
    def shown(self) -> str:
        return for_display(self.text) if self.is_advice else self.text

    @property
    def is_verdict(self) -> bool:
        return self.column in VERDICT_COLUMNS and self.text in VERDICTS

    @property
    def style(self) -> Style:
        return VERDICTS[self.text] if self.is_verdict else Style.PLAIN


def lay_out(columns: Row, rows: Sequence[Row], terminal: TerminalInfo) -> list[str]:
    """Return the lines of a table, with a blank line before and after it."""
    cells = [
        [_cell(*pair, terminal) for pair in zip(columns, row, strict=True)]
        for row in rows
    ]
    widths = [
        max(map(width_of, [column, *(row[index].shown for row in cells)]))
        for index, column in enumerate(columns)
    ]
    if terminal.width:
        return ["", *_terminal_lines(columns, cells, widths, terminal), ""]
    header = _join_cells(columns, widths)
    body = [_join_cells([cell.shown for cell in row], widths) for row in cells]
    empty = " " * len(header)
    lines = [empty, header, _rule(len(header), terminal), *body, empty]
    return [f"{line} " for line in lines]


def without_header(rows: Sequence[Row], terminal: TerminalInfo) -> list[str]:
    """Return the lines of a table that needs no header.

    If the table is too wide, the last cell of each row moves below the other cells.
    """
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    lines = [GAP.join(map(str.ljust, row, widths)).strip() for row in rows]
    if not terminal.width or all(width_of(line) <= terminal.width for line in lines):
        return lines
    lines = []
    for *inline, last in rows:
        first, *rest = filter(None, inline)
        cells = [first, *(GAP + cell for cell in rest)]
        lines += message.fill(cells, terminal.width, "", OVERFLOW_INDENT)
        lines += message.fill(
            re.split("(?= )", last),
            terminal.width,
            " " * OVERFLOW_INDENT,
            OVERFLOW_INDENT,
        )
    return lines


def _cell(column: str, text: str, terminal: TerminalInfo) -> Cell:
    if terminal.width and column in COUNT_COLUMNS and text.isdecimal():
        text = f"{int(text):,}"
    return Cell(column, one_line(text))


def _terminal_lines(
    columns: Row,
    rows: Sequence[Sequence[Cell]],
    widths: Sequence[int],
    terminal: TerminalInfo,
) -> Iterator[str]:
    widths = _fitting_widths(widths, terminal.width, is_advice=columns[-1] in ADVICE)
    header = _join_cells(columns, widths)
    yield terminal.paint(header.rstrip(), Style.HEADING)
    yield terminal.paint(_rule(min(len(header), terminal.width), terminal), Style.MINOR)
    for row in sorted(rows, key=_rank):
        inline = row[: len(widths)]
        overflow = row[len(widths) :]
        yield from _row_lines(inline, widths, terminal)
        yield from _overflow_lines([cell for cell in overflow if cell.text], terminal)


def _fitting_widths(
    widths: Sequence[int], available: int, *, is_advice: bool
) -> list[int]:
    """Return the widths of the leading columns that fit side by side (at least one).

    If ``is_advice`` is set, the last column can wrap, so it may shrink to the remaining
    space.
    """
    fitting: list[int] = []
    available -= len(" ")
    for number, width in enumerate(widths, 1):
        if is_advice and number == len(widths) and available >= MIN_ADVICE_WIDTH:
            width = min(width, available)
        if fitting and width > available:
            break
        fitting.append(width)
        available -= width + len(GAP)
    return fitting


def _rank(row: Sequence[Cell]) -> int:
    """Return a sort key that puts the rows with the worst verdicts first."""
    order = list(VERDICTS)
    ranks = (order.index(cell.text) for cell in row if cell.is_verdict)
    return min(ranks, default=len(order))


def _row_lines(
    row: Sequence[Cell], widths: Sequence[int], terminal: TerminalInfo
) -> list[str]:
    texts = [terminal.paint(cell.text, cell.style) for cell in row]
    if not row[-1].is_advice:
        return [_join_cells(texts, widths).rstrip()]
    start = _join_cells(texts[:-1], widths) + GAP
    return message.lay_out(row[-1].text, terminal, start, width_of(start))


def _overflow_lines(cells: Sequence[Cell], terminal: TerminalInfo) -> Iterator[str]:
    """Yield the lines for the cells that did not fit in their row.

    Ordinary cells share lines, as in 'size: 20 KiB   etcd: 3.6.17'. Advice gets lines
    of its own.
    """
    start = " " * OVERFLOW_INDENT
    words: list[str] = []
    for cell in cells:
        if cell.is_advice:
            continue
        label = terminal.paint(f"{cell.column}:", Style.MINOR)
        first, *rest = re.split("(?<=,)(?= )", terminal.paint(cell.text, cell.style))
        gap = "   " if words else ""
        if width_of(f"{start}{label} {first}") <= terminal.width:
            words += [f"{gap}{label} {first}", *rest]
        else:
            words += [f"{gap}{label}", f" {first}", *rest]
    if words:
        yield from message.fill(words, terminal.width, start, OVERFLOW_INDENT)
    if cells and cells[-1].is_advice:
        yield from message.lay_out(cells[-1].text, terminal, start, OVERFLOW_INDENT)


def _join_cells(texts: Row, widths: Sequence[int]) -> str:
    """Pad and join ``texts``, ignoring any beyond the last of ``widths``."""
    return " " + GAP.join(map(_padded, texts, widths))


def _padded(text: str, width: int) -> str:
    return text + " " * (width - width_of(text))


def _rule(width: int, terminal: TerminalInfo) -> str:
    return " " + ("─" if terminal.has_unicode else "-") * (width - 1)
