"""The areas of the code that are mutation-tested, one per file in areas/."""

import tomllib
from dataclasses import dataclass
from pathlib import Path

AREAS = Path(__file__).with_name("areas")


@dataclass(frozen=True)
class Area:
    """Modules that make related decisions, and the tests that must catch their mutants.

    Attributes:
        sources: The functions to mutate in each module; an empty list means all. In
            the file, an entry is ``PATH`` or ``PATH::NAME NAME...``, where a name is
            that of a function, a class or ``Class.method``.
        explained: The surviving mutants that have a written reason.
    """

    sources: dict[Path, list[str]]
    tests: list[str]
    explained: list[str]

    @classmethod
    def load(cls, name: str) -> Area:
        area = tomllib.loads((AREAS / f"{name}.toml").read_text())
        sources: dict[Path, list[str]] = {}
        for entry in area["sources"]:
            path, _, names = entry.partition("::")
            sources.setdefault(Path(path), []).extend(names.split())
        groups = [group for group in area.get("survivors", []) if group["reason"]]
        explained = [name for group in groups for name in group["mutants"]]
        return cls(sources, area["tests"], explained)
