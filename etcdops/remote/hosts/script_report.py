"""Parse the reports that host scripts print with the helpers in common.sh.

Each line is one fact, with tab-separated fields. Free-form text is base64-encoded.
Files are sent line by line, each line prefixed with "line", a kind and a name, so that
their content cannot be mistaken for other facts.
"""

import base64
import re
from contextlib import suppress
from datetime import datetime


class Report(dict[str, str]):
    """The parsed output of a host script.

    As a dict, it holds the facts that consist of a name and a single value. ``rows``
    holds the fields of every line.
    """

    def __init__(self, text: str) -> None:
        # splitlines() would split at more characters than a shell does.
        self.rows = [line.split("\t") for line in text.split("\n")]
        super().__init__(row for row in self.rows if len(row) == 2)

    def of_kind(self, kind: str) -> list[list[str]]:
        """Return the remaining fields of each line whose first field is ``kind``."""
        return [fields for first, *fields in self.rows if first == kind]

    def sets(self, kind: str) -> dict[str, frozenset[str]]:
        """Return the set of words in each line of this ``kind``, by name."""
        return {name: frozenset(words.split()) for name, words in self.of_kind(kind)}

    def texts(self, kind: str) -> dict[str, str]:
        """Return the texts and files of this ``kind``, by name.

        A file always ends with a newline, and empty files are omitted.
        """
        contents = {name: decode(text) for name, text in self.of_kind(kind)}
        for line_kind, name, *fields in self.of_kind("line"):
            if line_kind == kind:
                contents[name] = contents.get(name, "") + "\t".join(fields) + "\n"
        return contents


def parse_conf(text: str) -> dict[str, str]:
    """Parse the variables in a systemd ``EnvironmentFile``."""
    settings: dict[str, str] = {}
    # splitlines() would split at more characters than systemd does.
    for line in text.split("\n"):
        name, equals, value = line.strip().partition("=")
        if not equals or name.startswith(("#", ";")):
            continue
        if len(value) >= 2 and value[0] == value[-1] == '"':
            value = re.sub(r'\\([\\"$`])', r"\1", value[1:-1])
        settings.pop(name, None)  # order by each variable's last assignment
        settings[name] = value
    return settings


def decode(encoded: str) -> str:
    """Decode base64 text, replacing any invalid UTF-8."""
    return base64.b64decode(encoded).decode("utf-8", "replace")


def optional_time(text: str) -> datetime | None:
    with suppress(ValueError):  # '-', or truncated by a power failure
        return datetime.fromisoformat(text)
    return None
