"""Lay out a table. No cell is ever cut.

A pipe gets each row on one line. A terminal gets problems first, and as many columns
as fit. The other cells stand below their row, each with the name of its column.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from etcdops.output import message
from etcdops.output.markup import as_shown
from etcdops.output.terminal import Screen, Style, width_of
from etcdops.output.text import one_line

Row = Sequence[str]
GAP = "  "
BELOW = 3  # by so much the cells below a row are indented
ROOM_FOR_ADVICE = 32  # in a narrower column, sentences are hard to read
# The columns that have our messages, with commands in them. Each is the last of its
# table. All other cells are shown as they are.
ADVICE = {
    "cluster",
    "errors",
    "result; what to do",
    "what to do",
    "why not",
    "why, or what is left to you",
}
COUNTS = {"keys", "lag", "revisions"}
# The columns that say whether all is well, and their words, the worst first.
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
        return as_shown(self.text) if self.is_advice else self.text

    @property
    def is_verdict(self) -> bool:
        return self.column in VERDICT_COLUMNS and self.text in VERDICTS

    @property
    def style(self) -> Style:
        return VERDICTS[self.text] if self.is_verdict else Style.PLAIN


def lay_out(columns: Row, rows: Sequence[Row], screen: Screen) -> list[str]:
    """The lines of a table, with an empty one before and after it."""
    cells = [
        [_cell(*pair, screen) for pair in zip(columns, row, strict=True)]
        for row in rows
    ]
    widths = [
        max(map(width_of, [column, *(row[index].shown for row in cells)]))
        for index, column in enumerate(columns)
    ]
    if screen.width:
        return ["", *_on_terminal(columns, cells, widths, screen), ""]
    header = _side_by_side(columns, widths)
    body = [_side_by_side([cell.shown for cell in row], widths) for row in cells]
    empty = " " * len(header)
    lines = [empty, header, _rule(len(header), screen), *body, empty]
    return [f"{line} " for line in lines]


def without_header(rows: Sequence[Row], screen: Screen) -> list[str]:
    """The lines of a table whose cells explain themselves.

    If it is too wide, the last cell of each row stands below the others.
    """
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    lines = [GAP.join(map(str.ljust, row, widths)).strip() for row in rows]
    if not screen.width or all(width_of(line) <= screen.width for line in lines):
        return lines
    lines = []
    for *beside, last in rows:
        first, *more = filter(None, beside)
        cells = [first, *(GAP + cell for cell in more)]
        lines += message.fill(cells, screen.width, "", BELOW)
        lines += message.fill(re.split("(?= )", last), screen.width, " " * BELOW, BELOW)
    return lines


def _cell(column: str, text: str, screen: Screen) -> Cell:
    if screen.width and column in COUNTS and text.isdecimal():
        text = f"{int(text):,}"
    return Cell(column, one_line(text))


def _on_terminal(
    columns: Row, rows: Sequence[Sequence[Cell]], widths: Sequence[int], screen: Screen
) -> Iterator[str]:
    widths = _that_fit(widths, screen.width, is_advice=columns[-1] in ADVICE)
    header = _side_by_side(columns, widths)
    yield screen.paint(header.rstrip(), Style.HEADING)
    yield screen.paint(_rule(min(len(header), screen.width), screen), Style.MINOR)
    for row in sorted(rows, key=_rank):
        beside = row[: len(widths)]
        below = row[len(widths) :]
        yield from _row_lines(beside, widths, screen)
        yield from _lines_below([cell for cell in below if cell.text], screen)


def _that_fit(widths: Sequence[int], room: int, *, is_advice: bool) -> list[int]:
    """The widths of the first columns that fit side by side; at least of one.

    ``is_advice``: the last column can be wrapped, so it takes the room that is left.
    """
    fitting: list[int] = []
    room -= len(" ")
    for number, width in enumerate(widths, 1):
        if is_advice and number == len(widths) and room >= ROOM_FOR_ADVICE:
            width = min(width, room)
        if fitting and width > room:
            break
        fitting.append(width)
        room -= width + len(GAP)
    return fitting


def _rank(row: Sequence[Cell]) -> int:
    """The place of a row among the others: the worse, the earlier."""
    order = list(VERDICTS)
    ranks = (order.index(cell.text) for cell in row if cell.is_verdict)
    return min(ranks, default=len(order))


def _row_lines(row: Sequence[Cell], widths: Sequence[int], screen: Screen) -> list[str]:
    texts = [screen.paint(cell.text, cell.style) for cell in row]
    if not row[-1].is_advice:
        return [_side_by_side(texts, widths).rstrip()]
    start = _side_by_side(texts[:-1], widths) + GAP
    return message.lay_out(row[-1].text, screen, start, width_of(start))


def _lines_below(cells: Sequence[Cell], screen: Screen) -> Iterator[str]:
    """Such as 'size: 20 KiB   etcd: 3.6.17', and advice on lines of its own."""
    start = " " * BELOW
    words: list[str] = []
    for cell in cells:
        if cell.is_advice:
            continue
        label = screen.paint(f"{cell.column}:", Style.MINOR)
        first, *more = re.split("(?<=,)(?= )", screen.paint(cell.text, cell.style))
        gap = "   " if words else ""
        if width_of(f"{start}{label} {first}") <= screen.width:
            words += [f"{gap}{label} {first}", *more]
        else:
            words += [f"{gap}{label}", f" {first}", *more]
    if words:
        yield from message.fill(words, screen.width, start, BELOW)
    if cells and cells[-1].is_advice:
        yield from message.lay_out(cells[-1].text, screen, start, BELOW)


def _side_by_side(texts: Row, widths: Sequence[int]) -> str:
    """As many of the texts as there are widths."""
    return " " + GAP.join(map(_padded, texts, widths))


def _padded(text: str, width: int) -> str:
    return text + " " * (width - width_of(text))


def _rule(width: int, screen: Screen) -> str:
    return " " + ("─" if screen.has_unicode else "-") * (width - 1)
