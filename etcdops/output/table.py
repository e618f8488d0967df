"""Lay out tables with one line per row.

A pipe gets every column. On a terminal, rows with problems come first, and secondary
columns are omitted if they do not fit. No word is ever truncated, because it may be a
name that the user needs to copy. If even the essential columns are too wide, the
terminal wraps the row.

Columns get special treatment based on their names. An advice column contains messages
with command markup; a message that does not fit moves below the table. A verdict column
contains a status word such as "ok" or "failed", which determines the cell's color and
the row's position.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from etcdops.errors import OpsError, Reason, reason_lines
from etcdops.output import message
from etcdops.output.markup import SEPARATOR, clauses, for_display
from etcdops.output.terminal import Style, TerminalInfo, width_of
from etcdops.output.text import one_line

Row = Sequence[str]
GAP = "  "
ELLIPSIS = "..."
SEE_BELOW = "see below"
MIN_TEXT_WIDTH = 32  # sentences are hard to read in a narrower column
# The names of the columns that a terminal may omit, most useful first. A table's first
# column is never omitted.
SECONDARY = (
    *("name", "age", "keys", "size", "revision", "revisions", "hash"),
    *("db", "version", "lag", "cert", "term", "endpoint", "client URLs", "peer URLs"),
    *("who", "took", "started (UTC)", "slow", "via"),
    *("timeline", "history", "etcd", "member", "encrypted"),
    *("in use", "quota", "free on disk", "valid until", "days left", "release", "kind"),
)
# The names of the columns whose last words a terminal may omit. Each must be last in
# its table.
SUMMARIES = {"command", "top prefixes"}
# The names of the advice columns, each of which must be last in its table. Markup is
# not interpreted in other columns.
ADVICE = {"cluster", "errors", "reason"}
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
    shown: str  # without markup

    @property
    def is_verdict(self) -> bool:
        return self.column in VERDICT_COLUMNS and self.text in VERDICTS

    @property
    def style(self) -> Style:
        return VERDICTS[self.text] if self.is_verdict else Style.PLAIN


def lay_out(
    columns: Row,
    rows: Sequence[Row],
    terminal: TerminalInfo,
    printed_later: Sequence[Reason | OpsError] = (),
) -> list[str]:
    """Return the lines of a table, with a blank line before and after it.

    Args:
        printed_later: The task's final warnings and errors. Advice that moves out of
            the table is omitted if they will repeat it.
    """
    cells = [
        [_cell(*pair, terminal) for pair in zip(columns, row, strict=True)]
        for row in rows
    ]
    if terminal.width:
        cells, moved = _move_long_advice(columns, cells, terminal.width)
        lines = ["", *_terminal_lines(columns, cells, terminal), ""]
        for note in reason_lines(_without_repetition(moved, printed_later)):
            lines += message.lay_out(note, terminal)
        return lines
    widths = _widths(columns, cells)
    header = _join_cells(columns, widths)
    body = [_join_cells([cell.shown for cell in row], widths) for row in cells]
    empty = " " * len(header)
    lines = [empty, header, _rule(len(header), terminal), *body, empty]
    return [f"{line} " for line in lines]


def without_header(rows: Sequence[Row], terminal: TerminalInfo) -> list[str]:
    """Return the lines of a table that needs no header.

    On a terminal, the columns between the first and the last are omitted from left to
    right until the table fits.
    """
    widths = [max(map(width_of, column)) for column in zip(*rows, strict=True)]
    lines = [GAP.join(map(_padded, row, widths, strict=False)).strip() for row in rows]
    is_too_wide = terminal.width and any(
        width_of(line) > terminal.width for line in lines
    )
    if is_too_wide and widths[2:]:
        return without_header([[row[0], *row[2:]] for row in rows], terminal)
    return lines


def _cell(column: str, text: str, terminal: TerminalInfo) -> Cell:
    shown = text = one_line(text)
    if column in ADVICE:
        shown = message.unwrapped(text) if terminal.width else for_display(text)
    elif terminal.width and column in COUNT_COLUMNS and text.isdecimal():
        shown = f"{int(text):,}"
    return Cell(column, text, shown)


def _widths(columns: Row, rows: Sequence[Sequence[Cell]]) -> list[int]:
    return [
        max(map(width_of, [column, *(row[index].shown for row in rows)]))
        for index, column in enumerate(columns)
    ]


def _move_long_advice(
    columns: Row, rows: Sequence[Sequence[Cell]], width: int
) -> tuple[list[list[Cell]], list[Reason]]:
    """Remove the advice that does not fit beside the essential columns.

    Return the new rows, and the removed advice with its row's name as the host.
    """
    widths = _widths(columns, rows)
    *essential, _ = _fitting_columns(columns, widths, available=0)
    room = width - len(" ") - sum(widths[index] + len(GAP) for index in essential)
    new_rows = []
    moved = []
    for *cells, last in rows:
        if last.column in ADVICE and width_of(last.shown) > max(room, len(SEE_BELOW)):
            name = next(cell.text for cell in cells if not cell.is_verdict)
            moved.append(Reason(last.text, host=name))
            last = replace(last, shown=SEE_BELOW)
        new_rows.append([*cells, last])
    return new_rows, moved


def _without_repetition(
    reasons: Sequence[Reason], printed_later: Sequence[Reason | OpsError]
) -> Iterator[Reason]:
    """Omit the clauses that are printed later for the same host or for the cluster."""
    for reason in reasons:
        repeated = {
            clause
            for later in printed_later
            if later.host in {reason.host, ""}
            for clause in clauses(one_line(later.message))
        }
        if new := [
            clause for clause in clauses(reason.message) if clause not in repeated
        ]:
            yield replace(reason, message=SEPARATOR.join(map(str, new)))


def _terminal_lines(
    columns: Row, rows: Sequence[Sequence[Cell]], terminal: TerminalInfo
) -> Iterator[str]:
    widths = _widths(columns, rows)
    shown = _fitting_columns(columns, widths, terminal.width)
    widths = [widths[index] for index in shown]
    header = _join_cells([columns[index] for index in shown], widths)
    yield terminal.paint(header.rstrip(), Style.HEADING)
    yield terminal.paint(
        _rule(min(width_of(header), terminal.width), terminal), Style.MINOR
    )
    for row in sorted(rows, key=_rank):
        yield _row_line([row[index] for index in shown], widths, terminal)


def _fitting_columns(columns: Row, widths: Sequence[int], available: int) -> list[int]:
    """Return the indexes of the essential columns and the secondary ones that fit."""
    needed = [width + len(GAP) for width in widths]
    if columns[-1] in SUMMARIES:
        needed[-1] = min(needed[-1], MIN_TEXT_WIDTH)
    secondary = [columns.index(name) for name in SECONDARY if name in columns[1:]]
    shown = [index for index in range(len(columns)) if index not in secondary]
    # A row has a margin of one space instead of a gap before its first column.
    available += len(GAP) - len(" ")
    available -= sum(needed[index] for index in shown)
    for index in secondary:
        if needed[index] <= available:
            shown.append(index)
            available -= needed[index]
    return sorted(shown)


def _rank(row: Sequence[Cell]) -> int:
    """Return a sort key that puts the rows with the worst verdicts first."""
    order = list(VERDICTS)
    ranks = (order.index(cell.text) for cell in row if cell.is_verdict)
    return min(ranks, default=len(order))


def _row_line(
    row: Sequence[Cell], widths: Sequence[int], terminal: TerminalInfo
) -> str:
    *texts, text = (terminal.paint(cell.shown, cell.style) for cell in row)
    start = _join_cells([*texts, ""], [*widths[:-1], 0])
    if row[-1].column in SUMMARIES:
        text = _shortened(text, terminal.width - width_of(start))
    return (start + text).rstrip()


def _shortened(text: str, width: int) -> str:
    """Replace the words that do not fit in ``width`` with an ellipsis."""
    if width_of(text) <= width:
        return text
    words = text.split(" ")
    while words and width_of(" ".join([*words, ELLIPSIS])) > width:
        words.pop()
    return " ".join([*words, ELLIPSIS])


def _join_cells(texts: Row, widths: Sequence[int]) -> str:
    return " " + GAP.join(map(_padded, texts, widths, strict=False))


def _padded(text: str, width: int) -> str:
    return text + " " * (width - width_of(text))


def _rule(width: int, terminal: TerminalInfo) -> str:
    return " " + ("─" if terminal.has_unicode else "-") * (width - 1)
