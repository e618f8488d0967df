"""Reads what the scripts on hosts report with the functions of files/common.sh.

Each line is one fact, its fields separated by tabs. Texts are base64. Files come line
by line, and each line begins with "line", a kind and a name, so that the content of a
file cannot be mistaken for another fact.
"""

from __future__ import annotations

import base64
from collections.abc import Iterable
from contextlib import suppress
from datetime import datetime

Row = list[str]


def rows(text: str) -> list[Row]:
    """The fields of each line.

    splitlines() would split at more characters than a shell does.
    """
    return [line.split("\t") for line in text.split("\n")]


def values(text: str) -> dict[str, str]:
    """The facts that have a name and one value, by name."""
    return {row[0]: row[1] for row in rows(text) if len(row) == 2}


def of_kind(report: Iterable[Row], kind: str) -> list[Row]:
    """The other fields of each line that begins with ``kind``."""
    return [fields for first, *fields in report if first == kind]


def decode(encoded: str) -> str:
    """A base64 text; invalid UTF-8 is replaced."""
    return base64.b64decode(encoded).decode("utf-8", "replace")


def optional_time(text: str) -> datetime | None:
    with suppress(ValueError):  # '-', or a host was switched off while it wrote this
        return datetime.fromisoformat(text)
    return None


def texts(report: Iterable[Row], kind: str) -> dict[str, str]:
    """The texts and files of one kind, by name.

    Files end with a line break, and empty files are missing.
    """
    contents: dict[str, str] = {}
    for row in report:
        if row[0] == kind:
            contents[row[1]] = decode(row[2])
        elif row[:2] == ["line", kind]:
            line = "\t".join(row[3:])
            contents[row[2]] = contents.get(row[2], "") + f"{line}\n"
    return contents


def answers(text: str) -> dict[str, str]:
    """The texts of the kind "answer", by the name of the query."""
    return texts(rows(text), "answer")
