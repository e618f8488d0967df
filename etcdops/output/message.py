"""Lay out a message on a terminal: the statement, then each command below its label.

"20 MiB unused; to reclaim it: `inv defrag`" becomes

    20 MiB unused
      to reclaim it:
        ./inv defrag
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from itertools import groupby

from etcdops.output import markup
from etcdops.output.terminal import Style, TerminalInfo, width_of
from etcdops.program_name import user_text_pattern, with_typed_name

DEFAULT_LABEL = "run"
AMOUNT = r"\d (?:[KMGT]iB|B|ms|s|min|h|d|%)(?!\w)"
# A pipe gets it without commas, because scripts read it.
LARGE_COUNT = (
    r"(?<![\w,./-])(?<!revision )(?P<number>\d{4,}) (?=keys|writes|deleted|missing)"
)


def lay_out(
    text: str, terminal: TerminalInfo, first: str = "", indent: int = 2
) -> list[str]:
    """Return the lines for a one-line message.

    The first line begins with ``first``, and the others are indented.
    """
    if not first.strip() and (lone_command := re.fullmatch(markup.MARKED, text)):
        # The line above is its label.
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


def _blocks(text: str) -> Iterator[tuple[str, str]]:
    """Yield each run of prose with '', and each label with its command.

    Consecutive commands without a label of their own share one.
    """
    for has_command, run in groupby(markup.clauses(text), lambda c: bool(c.command)):
        if not has_command:
            yield markup.SEPARATOR.join(clause.text for clause in run), ""
            continue
        for number, clause in enumerate(run):
            label = clause.text.rstrip(",: ") or ("" if number else DEFAULT_LABEL)
            yield label and f"{label}:", clause.command


def _command_line(command: str, terminal: TerminalInfo, indent: int) -> str:
    """It is indented less if it fits then. It is never broken: a terminal wraps a
    longer one so that it is still copied as one line."""
    command = with_typed_name(command)
    if indent + width_of(command) > terminal.width:
        indent = min(4, max(0, terminal.width - width_of(command)))
    return " " * indent + terminal.paint(command, Style.COMMAND)


def _unbreakable_words(text: str) -> Iterator[str]:
    """What stays together on a line, with the spaces before it."""
    unbreakable = (
        rf"{user_text_pattern()}|{markup.MARKED}|inv \S+|{LARGE_COUNT}|{AMOUNT}"
    )
    for match in re.finditer(rf" *(?:{unbreakable}|[^ ])+", text):
        word = match[0]
        if number := match["number"]:
            word = word.replace(number, f"{int(number):,}", 1)
        yield markup.for_display(word)


def fill(words: Iterable[str], width: int, first: str, indent: int) -> list[str]:
    """Put as many words on each line as fit. Each word has its spaces before it."""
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
