"""Parse systemd unit files."""

import re
from collections.abc import Iterator


def unit_lines(text: str) -> Iterator[tuple[str, str, str]]:
    """Yield the section, key and value of each setting in ``systemctl cat`` output."""
    section = ""
    for line in re.sub(r"\\\n\s*", " ", text).split("\n"):
        line = line.strip()
        if re.fullmatch(r"\[\w+\]", line):
            section = line[1:-1]
        elif line and line[0] not in "#;" and "=" in line:
            key, _, value = line.partition("=")
            yield section, key.strip(), value.strip()
