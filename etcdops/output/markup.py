"""Commands in messages, marked with backticks.

A message is a statement followed by clauses, separated by semicolons. A clause may end
with a command for the user to type, and the text before the command is its label::

    20 MiB unused; to reclaim it: `inv defrag`

The backticks never reach the user: pasted into a shell, they would run the command's
output. A terminal shows each command on its own line (message.py), and everything else
gets ``plain()`` text.
"""

import re
import shlex
from collections.abc import Iterator
from typing import Any, NamedTuple

from etcdops.program_name import user_text_pattern, with_typed_name

SEPARATOR = "; "
MARKED = (
    r"(?<![^\s(])`"
    r"(?=[^\s`]+ )"  # a single word in backticks is someone else's text
    r"""(?P<command>(?:'[^']*'|"[^"]*"|[^`'"\n])+)"""  # quotes may contain backticks
    r"`(?![^\s;,.:)])"
)


class Clause(NamedTuple):
    """A part of a message between semicolons.

    Attributes:
        text: The prose, which serves as the label if there is a command.
        command: The command that ends the clause, without backticks, or ''.
    """

    text: str
    command: str = ""

    def __str__(self) -> str:
        return f"{self.text}`{self.command}`" if self.command else self.text


class TaskHint(str):
    """A hint that is a single task, and that keeps its parts for a repair plan.

    A hint that is extended or adapted becomes a plain string, and thus a manual step.
    """

    label: str
    command: str

    @classmethod
    def of(cls, label: str, command: str) -> TaskHint:
        hint = cls(f"{label}: `{command}`" if label else f"`{command}`")
        hint.label = label
        hint.command = command
        return hint


def plain(message: str) -> str:
    """Return ``message`` without markup."""
    return re.sub(
        rf"{user_text_pattern()}|{MARKED}",
        lambda match: match["command"] or match[0],
        message,
    )


def plain_document(document: Any) -> Any:
    """Remove the markup from every string in a JSON document of our own messages."""
    match document:
        case str():
            return plain(document)
        case dict():
            return {key: plain_document(value) for key, value in document.items()}
        case list() | tuple():
            return [plain_document(item) for item in document]
    return document


def quoted(value: str) -> str:
    """Quote the user's ``value`` if its backticks would otherwise count as markup."""
    return shlex.quote(value) if re.search(MARKED, value) else value


def for_display(message: str) -> str:
    """Return ``message`` without markup, and with the program name as it was typed."""
    return with_typed_name(plain(message))


def clauses(message: str) -> Iterator[Clause]:
    """Split ``message`` at the semicolons outside of commands and the user's text.

    A command in the middle of a clause stays in its text.
    """
    start = 0
    last: re.Match[str] | None = None
    terminated = message + SEPARATOR
    for match in re.finditer(
        rf"{user_text_pattern()}|{MARKED}|{SEPARATOR}", terminated
    ):
        if match[0] == SEPARATOR:
            if last and last["command"] and last.end() == match.start():
                yield Clause(message[start : last.start()], last["command"])
            else:
                yield Clause(message[start : match.start()])
            start = match.end()
        last = match


def statement(message: str) -> str:
    """Return the first clause of ``message``, which says what is wrong."""
    return str(next(clauses(message)))


def remedy(clause: Clause) -> str:
    """Return the clause's command if it is an unconditional fix, and otherwise ''.

    An unconditional fix has no label, or a label that states a purpose ("to ..."). Any
    other label states a condition or an earlier step, as in "free some space, then", or
    asks for a retry, as in "continue with".
    """
    return clause.command if not clause.text or clause.text.startswith("to ") else ""


def recommended_tasks(message: str) -> list[str]:
    """Return the tasks that the marked commands in ``message`` run.

    The prose around the commands has no effect on the result.
    """
    commands = "\n".join(re.findall(MARKED, message))
    return re.findall(r"\binv ([a-z][\w.-]*)", commands)
