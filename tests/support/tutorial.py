"""The commands of docs/tutorial.md, each with the output that the page shows."""

import re
from dataclasses import dataclass

from etcdops.paths import ROOT

PAGE = (ROOT / "docs/tutorial.md").read_text()
OMITTED = "..."
# Times, sizes, IDs and keys contain a digit. Any member may be the leader.
VARIES = re.compile(
    r"[\w.]*\d[\w.]*(?: (?:m?s|min)\b)?|\b[a-f]{4,8}\b|\b(?:leader|follower)\b|─+"
)


@dataclass(frozen=True)
class Command:
    typed: str
    shown: list[str]

    @property
    def fails(self) -> bool:
        return any(line.startswith("error:") for line in self.shown)

    def shows(self, printed: str) -> bool:
        """Return whether ``printed`` matches the page, where "..." is a wildcard."""
        pattern = "".join(_pattern(line) for line in _comparable(self.shown))
        text = "".join(f"{line}\n" for line in _comparable(printed.splitlines()))
        return re.fullmatch(pattern, text) is not None


def commands(text: str) -> list[Command]:
    blocks = re.findall(r"(?ms)^```console\n(.*?)^```$", text)
    parts = re.split(r"(?m)^\$ ", "".join(blocks))[1:]
    return [Command(typed, shown) for typed, *shown in map(str.splitlines, parts)]


def _comparable(lines: list[str]) -> list[str]:
    return [" ".join(VARIES.sub("#", line).split()) for line in lines if line.strip()]


def _pattern(line: str) -> str:
    if line == OMITTED:
        return r"(?:.*\n)*"
    return ".*".join(map(re.escape, line.split(OMITTED))) + r"\n"
