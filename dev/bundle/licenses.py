"""Generate the manual page with the licenses of everything in the tree."""

import json
import re
import textwrap
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from importlib.metadata import Distribution
from pathlib import Path
from typing import Any

from etcdops.errors import OpsError

LICENSE_FILE = re.compile(r"licen[cs]e|copying|notice", re.IGNORECASE)
PUBLIC_DOMAIN = "blessing"  # the SPDX identifier for SQLite, which has no license file


@dataclass(frozen=True)
class Component:
    """A bundled package, the name of its license, and the files with the terms.

    Attributes:
        linked: The name, version and license of each library that is compiled into it.
    """

    name: str
    version: str
    license: str
    files: Sequence[Path]
    linked: Sequence[str] = ()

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
        linked = {
            _describe_library(library)
            for sbom in dist_info.glob("sboms/*.json")
            for library in json.loads(sbom.read_bytes()).get("components", ())
            if library.get("scope") != "excluded"  # used only to build the wheel
        }
        return cls(
            metadata["Name"], metadata["Version"], license_, files, sorted(linked)
        )


def _describe_library(library: Mapping[str, Any]) -> str:
    """Describe a component of a CycloneDX software bill of materials (SBOM)."""
    names = [
        entry.get("expression")
        or entry["license"].get("id")
        or entry["license"]["name"]
        for entry in library.get("licenses", ())
    ]
    terms = ", ".join(names) or "license not stated"
    return f"{library['name']} {library.get('version', '')}: {terms}"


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
        if component.linked:
            parts.append("Its SBOM lists these libraries, without their license texts:")
            parts.append("\n".join(f"- {library}" for library in component.linked))
    return "\n\n".join(parts) + "\n"


def _files_below(directory: Path) -> list[Path]:
    return sorted(path for path in directory.rglob("*") if path.is_file())
