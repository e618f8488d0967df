"""Lay out a message on a terminal: the statement, then each command below its label.

"20 MiB unused; to reclaim it: `inv defrag`" becomes

    20 MiB unused
      to reclaim it:
        ./inv defrag
"""

import re
from collections.abc import Iterable, Iterator
from itertools import groupby

from etcdops.output import markup
from etcdops.output.terminal import Style, TerminalInfo, width_of
from etcdops.program_name import user_text_pattern, with_typed_name

DEFAULT_LABEL = "run"
AMOUNT = r"\d (?:[KMGT]iB|B|ms|s|min|h|d|%)(?!\w)"
# Counts that get thousands separators on a terminal. Piped output has none, because
# scripts parse it.
LARGE_COUNT = (
    r"(?<![\w,./-])(?<!revision )(?P<number>\d{4,}) (?=keys|writes|deleted|missing)"
)


def lay_out(
    text: str, terminal: TerminalInfo, first: str = "", indent: int = 2
) -> list[str]:
    """Lay out a one-line message as terminal lines.

    The first line starts with ``first``, and the others are indented by ``indent``.
    """
    if not first.strip() and (lone_command := re.fullmatch(markup.MARKED, text)):
        # The previous message serves as the label.
        return [_command_line(lone_command["command"], terminal, len(first))]
    lines: list[str] = []
    start = first
    for prose, command in _blocks(text):
        if prose:
            lines += fill(_unbreakable_words(prose), terminal.width, start, indent)
        if command:
            lines.append(_command_line(command, terminal, indent + 2))
        start = " " * indent
    return lines or [first.rstrip()]


def lay_out_step(number: int, text: str, terminal: TerminalInfo) -> list[str]:
    """Lay out an item of a numbered list, on a single line if it fits."""
    first = f"  {number}. "
    clause, *others = markup.clauses(text)
    line = first + markup.for_display(text)
    if not terminal.width:
        return [line]
    if others or (clause.text and width_of(line) > terminal.width):
        return lay_out(text, terminal, first, len(first))
    command = clause.command and _command_line(clause.command, terminal, 0)
    return [first + markup.for_display(clause.text) + command]


def unwrapped(text: str) -> str:
    """Format a message for a terminal, on a single line."""
    return "".join(_unbreakable_words(text))


def _blocks(text: str) -> Iterator[tuple[str, str]]:
    """Yield ``(prose, '')`` for consecutive prose clauses, or ``(label, command)``.

    A command without a label shares the label of the command before it.
    """
    for has_command, run in groupby(markup.clauses(text), lambda c: bool(c.command)):
        if not has_command:
            yield markup.SEPARATOR.join(clause.text for clause in run), ""
            continue
        for number, clause in enumerate(run):
            label = clause.text.rstrip(",: ") or ("" if number else DEFAULT_LABEL)
            yield label and f"{label}:", clause.command


def _command_line(command: str, terminal: TerminalInfo, indent: int) -> str:
    """Return the line for a command, reducing the indent if it would not fit.

    A command is never split. If it is too long, the terminal soft-wraps it, so it can
    still be copied as one line.
    """
    command = with_typed_name(command)
    if indent + width_of(command) > terminal.width:
        indent = min(4, max(0, terminal.width - width_of(command)))
    return " " * indent + terminal.paint(command, Style.COMMAND)


def _unbreakable_words(text: str) -> Iterator[str]:
    """Yield the unsplittable pieces of ``text``, each with its leading spaces."""
    unbreakable = (
        rf"{user_text_pattern()}|{markup.MARKED}|inv \S+|{LARGE_COUNT}|{AMOUNT}"
    )
    for match in re.finditer(rf" *(?:{unbreakable}|[^ ])+", text):
        word = match[0]
        if number := match["number"]:
            word = word.replace(number, f"{int(number):,}", 1)
        yield markup.for_display(word)


def fill(words: Iterable[str], width: int, first: str, indent: int) -> list[str]:
    """Wrap ``words`` into lines of ``width``. Each word includes its leading spaces."""
    lines = [first]
    is_empty = True
    for word in words:
        if is_empty or width_of(lines[-1] + word) <= width:
            lines[-1] += word
        else:
            word = word.lstrip()
            room = max(0, width - width_of(word))
            lines.append(" " * min(indent, room) + word)
        is_empty = False
    return lines
