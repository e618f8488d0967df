"""Reads what the scripts on hosts report with the functions of common.sh.

Each line is one fact, its fields separated by tabs. Texts are base64. Files come line
by line, and each line begins with "line", a kind and a name, so that the content of a
file cannot be mistaken for another fact.
"""

from __future__ import annotations

import base64
import re
from contextlib import suppress
from datetime import datetime


class Report(dict[str, str]):
    """The output of a script. Its items are the facts that have a name and one value;
    ``rows`` has the fields of every line."""

    def __init__(self, text: str) -> None:
        # splitlines() would split at more characters than a shell does
        self.rows = [line.split("\t") for line in text.split("\n")]
        super().__init__(row for row in self.rows if len(row) == 2)

    def of_kind(self, kind: str) -> list[list[str]]:
        """The other fields of each line that begins with ``kind``."""
        return [fields for first, *fields in self.rows if first == kind]

    def sets(self, kind: str) -> dict[str, frozenset[str]]:
        """The words in each line of one kind, by name."""
        return {name: frozenset(words.split()) for name, words in self.of_kind(kind)}

    def texts(self, kind: str) -> dict[str, str]:
        """The texts and files of one kind, by name.

        Files end with a line break, and empty files are missing.
        """
        contents = {name: decode(text) for name, text in self.of_kind(kind)}
        for line_kind, name, *fields in self.of_kind("line"):
            if line_kind == kind:
                contents[name] = contents.get(name, "") + "\t".join(fields) + "\n"
        return contents


def parse_conf(text: str) -> dict[str, str]:
    """The variables in a systemd EnvironmentFile."""
    settings: dict[str, str] = {}
    # splitlines() splits at more characters than systemd does
    for line in text.split("\n"):
        name, equals, value = line.strip().partition("=")
        if not equals or name.startswith(("#", ";")):
            continue
        if len(value) >= 2 and value[0] == value[-1] == '"':
            value = re.sub(r'\\([\\"$`])', r"\1", value[1:-1])
        settings.pop(name, None)  # the order is that of the lines that count
        settings[name] = value
    return settings


def decode(encoded: str) -> str:
    """A base64 text; invalid UTF-8 is replaced."""
    return base64.b64decode(encoded).decode("utf-8", "replace")


def optional_time(text: str) -> datetime | None:
    with suppress(ValueError):  # '-', or a host was switched off while it wrote this
        return datetime.fromisoformat(text)
    return None
