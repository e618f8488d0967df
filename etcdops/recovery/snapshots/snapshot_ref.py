"""The three ways to name a stored snapshot on the command line."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from etcdops.errors import OpsError, UsageError


@dataclass(frozen=True)
class LocalFile:
    """A file on the control machine, which may not exist. ``word`` is what was typed.

    ``raw``: it is a database from a member's disk, without a SHA-256 at its end.
    """

    word: str
    path: Path
    raw: bool = False


@dataclass(frozen=True)
class Backup:
    """A backup in the store or on a host, by its name or that of its file."""

    word: str


@dataclass(frozen=True)
class Latest:
    """The newest data that the store has of the chosen timeline, or of this one."""

    timeline: str = ""

    word = "latest"


SnapshotRef = LocalFile | Backup | Latest


def parse_snapshot_ref(word: str, *, raw: bool = False) -> SnapshotRef:
    """A word is a file if one has that name, or if it has a slash.

    ``UsageError`` for '', as from an unset variable.
    """
    if not word.strip("/."):
        raise UsageError(f"'{word}' names no backup", hint="`inv snapshot.list`")
    if word == Latest.word:
        return Latest()
    try:
        path = Path(word).expanduser()
        is_file = path.is_file() or "/" in word
        return LocalFile(word, path, raw) if is_file else Backup(word)
    except PermissionError as error:
        raise OpsError(f"{word}: cannot be read: {error.strerror}") from None
    except (OSError, RuntimeError):
        # the name is too long, or has the home of an unknown user
        raise UsageError(f"'{word}' is not a valid file name") from None
