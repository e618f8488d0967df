"""Check which system libraries the native code in the tree depends on."""

import posixpath
import re
import subprocess
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path

from .python_lock import GLIBC

# glibc and the GCC runtime are always installed, since apt and dnf depend on them.
SYSTEM_LIBRARY = re.compile(
    r"(ld-linux.*|lib(c|dl|m|pthread|rt|util|gcc_s|stdc\+\+))\.so\.\d"
)


@dataclass(frozen=True)
class Linkage:
    """An ELF file's required libraries, library search path and minimum glibc."""

    libraries: list[str]
    search_path: list[str]
    glibc: tuple[int, ...]

    @classmethod
    def read(cls, path: Path) -> Linkage:
        argv = ["readelf", "--wide", "--dynamic", "--version-info", str(path)]
        text = subprocess.check_output(argv, text=True)
        search_paths = re.findall(r"\((?:RPATH|RUNPATH)\).*\[(.*)\]", text)
        versions = re.findall(r"Name: GLIBC_([\d.]+)", text)
        return cls(
            libraries=re.findall(r"\(NEEDED\).*\[(.*)\]", text),
            search_path=[entry for path in search_paths for entry in path.split(":")],
            glibc=max(map(_parse_version, versions), default=()),
        )

    def problems(self, name: str, files: Collection[str]) -> list[str]:
        """Return why the file ``name`` is not portable or not safe to load.

        ``name`` and ``files``, which lists the entire tree, are relative to the tree.
        """
        problems = []
        if self.glibc > _parse_version(GLIBC):
            problems.append(f"needs glibc {'.'.join(map(str, self.glibc))}")
        directories = []
        for entry in self.search_path:
            relative = entry.replace("$ORIGIN", posixpath.dirname(name), 1)
            directory = posixpath.normpath(relative)
            if entry.startswith("$ORIGIN") and not directory.startswith(".."):
                directories.append(directory)
            else:
                problems.append(f"looks for libraries outside the tree, in '{entry}'")
        for library in self.libraries:
            is_bundled = any(f"{place}/{library}" in files for place in directories)
            if not is_bundled and not SYSTEM_LIBRARY.fullmatch(library):
                problems.append(f"needs {library}, which is not bundled")
        return [f"{name} {problem}" for problem in problems]


def elf_files(directory: Path) -> list[Path]:
    """Return the executables and shared libraries below ``directory``."""
    return [path for path in sorted(directory.rglob("*")) if _is_elf(path)]


def _is_elf(path: Path) -> bool:
    if not path.is_file():
        return False
    with path.open("rb") as file:
        return file.read(4) == b"\x7fELF"


def _parse_version(text: str) -> tuple[int, ...]:
    return tuple(map(int, text.split(".")))
