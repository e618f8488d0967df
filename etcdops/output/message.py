"""Lay out a message on a terminal: each command to type on a line of its own, and the
rest wrapped between words.

"20 MiB unused; inv defrag gives it back" becomes

    20 MiB unused
      ./inv defrag
    gives it back
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from etcdops.output.screen import Screen, Style, width_of
from etcdops.program_name import typed_command, users_text, with_typed_name

# A command ends before one of these words. tests/unit/output/test_message.py names
# the messages whose word is missing.
VERBS = """
    adds begins brings changes checks compares connects copies corrects creates does
    drops ends explains finds finishes frees gives goes installs issues keeps lets lists
    looks makes measures moves names prevents prints puts reads removes repairs replaces
    resets restarts restores revokes says sets shows signs starts stops stores takes
    tells turns uses writes
"""
LINKS = """
    afterwards again alone also and before first for if in instead later only or those
    to what when with without
"""
# After these, a command is only spoken of: "inv recover was interrupted".
STATEMENTS = "by can cannot could has is knows may that was will would"
OTHER_PROGRAMS = """
    chmod chown cp dnf firewall-cmd firewall-offline-cmd journalctl kubectl loginctl
    mkdir mv openssl patronictl podman printf rclone rm scp shred ssh-add ssh-copy-id
    ssh-keygen systemctl usermod uv
"""


def _one_of(words: str) -> str:
    """A pattern for one of these words, if nothing but punctuation follows it."""
    return rf"(?:{'|'.join(words.split())})(?![^\s,;:.)])"


PROGRAM = rf"(?:sudo )?(?:(?:\.\.?/)*inv|etcdops(?= init )|{_one_of(OTHER_PROGRAMS)})"
WORD = r"""(?:'[^']*'|"[^"]*"|[^\s;'"()])+"""
NO_PUNCTUATION = r"(?<![,:])(?<!\w\.)"
ARGUMENT = (
    rf"(?: (?=-)|{NO_PUNCTUATION} (?!{_one_of(f'{VERBS} {LINKS} {STATEMENTS}')})){WORD}"
)
# A key may end with a colon: "inv keys --prefix=user: lists them".
COMMAND = rf"{PROGRAM}(?:{ARGUMENT})+(?:{NO_PUNCTUATION}|(?= {_one_of(VERBS)}|$))"
CLAUSE_BEGINS = r"(?:^|[;:,?] |\b(?:and|example|first|or|run|such as|then|use|with) )"
STATEMENT = rf" (?:{_one_of(STATEMENTS)}|does not )"
AMOUNT = r"\d (?:[KMGT]iB|B|ms|s|min|h|d|%)(?!\w)"
# A pipe gets it without commas, because scripts read it.
LARGE_COUNT = (
    r"(?<![\w,./-])(?<!revision )(?P<number>\d{4,}) (?=keys|writes|deleted|missing)"
)


class Piece(NamedTuple):
    text: str
    is_command: bool = False


def lay_out(text: str, screen: Screen, first: str = "", indent: int = 2) -> list[str]:
    """The lines for a message of one line.

    The first line begins with ``first``, and the others are indented.
    """
    lines: list[str] = []
    start = first
    for piece in split(text):
        if piece.is_command:
            if start.strip():
                lines.append(start.rstrip())
            lines.append(_command_line(piece.text, screen, indent + 2))
        else:
            lines += fill(_words(piece.text), screen.width, start, indent)
        start = " " * indent
    return lines or [first.rstrip()]


def split(text: str) -> Iterator[Piece]:
    """The commands to type, and the text between them."""
    command = rf"(?>{re.escape(typed_command())}(?=;|$)|{COMMAND})(?!{STATEMENT})"
    pattern = rf"{users_text()}|{CLAUSE_BEGINS}(?P<command>{command})"
    position = 0
    for match in re.finditer(pattern, text):
        if not match["command"]:
            continue
        yield from _between(text[position : match.start("command")], position)
        yield Piece(match["command"], is_command=True)
        position = match.end()
    yield from _between(text[position:], position)


def _between(text: str, position: int) -> Iterator[Piece]:
    """The text without the punctuation that only set it apart from a command."""
    if position:
        text = text.lstrip(",;:. ")
    if text := text.removesuffix("; ").rstrip():
        yield Piece(text)


def _command_line(command: str, screen: Screen, indent: int) -> str:
    """It is indented less if it fits then. It is never broken: a terminal wraps a
    longer one so that it is still copied as one line."""
    command = with_typed_name(command)
    if indent + width_of(command) > screen.width:
        indent = min(4, max(0, screen.width - width_of(command)))
    return " " * indent + screen.paint(command, Style.COMMAND)


def _words(text: str) -> Iterator[str]:
    """What stays together on a line, with the spaces before it."""
    whole = rf"{users_text()}|{LARGE_COUNT}|(?<![\w/.-]){COMMAND}|{AMOUNT}"
    for match in re.finditer(rf" *(?:{whole}|[^ ])+", text):
        word = match[0]
        if number := match["number"]:
            word = word.replace(number, f"{int(number):,}", 1)
        yield with_typed_name(word)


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
