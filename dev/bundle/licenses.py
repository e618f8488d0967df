"""Generate the manual page with the licenses of everything in the tree."""

from __future__ import annotations

import json
import re
import textwrap
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from importlib.metadata import Distribution
from pathlib import Path

from etcdops.errors import OpsError

LICENSE_FILE = re.compile(r"licen[cs]e|copying|notice", re.IGNORECASE)
PUBLIC_DOMAIN = "blessing"  # the SPDX identifier for SQLite, which has no license file


@dataclass(frozen=True)
class Component:
    """A bundled package, the name of its license, and the files with the terms."""

    name: str
    version: str
    license: str
    files: Sequence[Path]

    @classmethod
    def from_conda(cls, package: Path) -> Component:
        index = json.loads((package / "info/index.json").read_text())
        files = _files_below(package / "info/licenses")
        return cls(index["name"], index["version"], index["license"], files)

    @classmethod
    def from_wheel(cls, dist_info: Path) -> Component:
        metadata = Distribution.at(dist_info).metadata
        files = [
            path
            for path in _files_below(dist_info)
            if LICENSE_FILE.search(str(path.relative_to(dist_info)))
        ]
        (license_,) = metadata.get_all("License-Expression", [""])
        return cls(metadata["Name"], metadata["Version"], license_, files)


def render(components: Iterable[Component]) -> str:
    """Return the page; raise ``OpsError`` if a component has no license text."""
    parts = ["# Licenses", "This executable contains the following software."]
    for component in sorted(components, key=lambda component: component.name.lower()):
        if not component.files and component.license != PUBLIC_DOMAIN:
            raise OpsError(
                f"cannot bundle {component.name} {component.version}, because it has"
                " no license file"
            )
        parts.append(f"## {component.name} {component.version}")
        if component.license:
            parts.append(f"SPDX license identifier: {component.license}")
        for path in component.files:
            text = path.read_text(encoding="utf-8", errors="replace")
            parts.append(textwrap.indent(text.strip("\n"), "    "))
    return "\n\n".join(parts) + "\n"


def _files_below(directory: Path) -> list[Path]:
    return sorted(path for path in directory.rglob("*") if path.is_file())
