"""The .gitignore of a project directory, which keeps data and secrets out of Git.

It covers the files that the manual's commands write next to config.yaml. Directories
such as pki.dir have a .gitignore of their own; see ``atomic_file.create_secret_dir``.
"""

import os
import re
from fnmatch import fnmatchcase
from pathlib import Path

from etcdops import atomic_file, local_files
from etcdops.atomic_file import NewFile
from etcdops.errors import OpsError
from etcdops.tolerated import tolerate

NAME = ".gitignore"
# Marks a file as ours, so it must not change.
HEADER = (
    b"# etcd's data, and secrets. etcdops adds those that it finds under other names.\n"
)
PATTERNS = (
    # Snapshots, exports, and copies of data directories.
    *("*.db", "*.db.gz", "*.age", "*.wal", "member/", "*.tar.gz", "*.tgz", "app.json"),
    "etcdops-????????/",  # the work directory of a run that was killed
    # Keys and passwords.
    *("*-key.pem", "*.key", "age.txt", "*-age.txt", "password.txt", "*.env"),
    "encryption-config.*",
)


def new_if_missing(directory: Path) -> list[NewFile]:
    """Return the .gitignore to write in ``directory``, or [] if there is one."""
    path = directory / NAME
    if os.path.lexists(path):
        return []
    lines = "".join(f"{pattern}\n" for pattern in PATTERNS)
    return [NewFile(path, HEADER + lines.encode(), 0o644)]


def add(path: Path) -> None:
    """Make Git ignore ``path``, if it is in a project directory with our .gitignore.

    A failure is ignored, because it must not prevent a backup or a recovery.
    """
    if any(fnmatchcase(path.name, pattern) for pattern in PATTERNS):
        return
    with tolerate(OSError, OpsError):
        path = path.parent.resolve() / path.name
        for directory in path.parents:
            file = directory / NAME
            if local_files.is_file(file) and HEADER in file.read_bytes():
                with atomic_file.locked(directory):
                    _append(file, _literal_pattern(path.relative_to(directory)))
                return


def _literal_pattern(path: Path) -> bytes:
    escaped = re.sub(r"[\\*?\[ ]", r"\\\g<0>", f"/{path}")
    return os.fsencode(re.sub("[\r\n]", "?", escaped))


def _append(file: Path, pattern: bytes) -> None:
    lines = file.read_bytes().splitlines()
    if pattern not in lines:
        atomic_file.write([NewFile(file, b"\n".join([*lines, pattern, b""]), 0o644)])
