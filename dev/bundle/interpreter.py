"""Assemble a minimal, relocatable Python from extracted conda-forge packages."""

import json
import re
import shutil
from collections.abc import Sequence
from pathlib import Path
from zipfile import ZipFile

from .elf import Linkage, elf_files
from .python_lock import PYTHON

STDLIB = f"lib/python{PYTHON}"
OMITTED = shutil.ignore_patterns(
    *("__pycache__", "*.orig", "config-3.*", "site-packages", "_sysconfigdata_*conda*"),
    *("ensurepip", "idlelib", "pydoc_data", "turtle*", "venv"),
    *("test", "_test*", "_ctypes_test*", "_xxtest*", "xx*"),
    # These would need additional libraries. The uuid module works without _uuid.
    *("curses", "_curses*", "readline.*", "tkinter", "_tkinter*", "_uuid.*"),
    *("zstd", "_zstd.*", "profiling", "_remote_debugging.*"),
)
# Replaces conda-forge's build directory below /home/conda. OpenSSL loads its
# configuration and modules from this path, so it must be one that only root can create.
PREFIX = b"/nonexistent"
SYSTEM_TZPATH = "/usr/share/zoneinfo:/usr/lib/zoneinfo:/usr/share/lib/zoneinfo"


def assemble(packages: Sequence[Path], tree: Path) -> None:
    """Create ``tree`` with bin/python, the standard library and shared libraries."""
    for package in packages:
        _relocate(package)
    (python,) = (package for package in packages if (package / STDLIB).is_dir())
    shutil.copytree(python / STDLIB, tree / STDLIB, ignore=OMITTED)
    (tree / "bin").mkdir()
    shutil.copy(python / f"bin/python{PYTHON}", tree / "bin/python")

    pending = list(elf_files(tree))
    while pending:  # a library may need further ones
        for name in Linkage.read(pending.pop()).libraries:
            copy = tree / "lib" / name
            for package in packages:
                if (library := package / "lib" / name).exists() and not copy.exists():
                    pending.append(Path(shutil.copy(library, copy)))

    (settings,) = (tree / STDLIB).glob("_sysconfigdata_*.py")
    with settings.open("a") as file:
        file.write(f"build_time_vars['TZPATH'] = {SYSTEM_TZPATH!r}\n")
    # Python searches every directory above its executable for this archive, and loads
    # its standard library from the first match. An empty archive ends the search before
    # it reaches /tmp.
    ZipFile(tree / f"lib/python{PYTHON.replace('.', '')}.zip", "w").close()


def _relocate(package: Path) -> None:
    """Replace the build directory with ``PREFIX``, as conda does when it installs."""
    for entry in json.loads((package / "info/paths.json").read_text())["paths"]:
        if placeholder := entry.get("prefix_placeholder", "").encode():
            path = package / entry["_path"]
            data = path.read_bytes()
            if entry["file_mode"] == "binary":
                path.write_bytes(replace_in_c_strings(data, placeholder, PREFIX))
            else:
                path.write_bytes(data.replace(placeholder, PREFIX))


def replace_in_c_strings(data: bytes, old: bytes, new: bytes) -> bytes:
    """Replace ``old`` with the shorter ``new``, and pad each string to keep offsets."""
    return re.sub(
        re.escape(old) + rb"[^\0]*",
        lambda match: match[0].replace(old, new).ljust(len(match[0]), b"\0"),
        data,
    )
