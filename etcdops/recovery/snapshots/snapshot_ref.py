"""The three ways to specify a snapshot: a file, a backup name, or "latest"."""

from dataclasses import dataclass
from pathlib import Path

from etcdops import local_files
from etcdops.errors import OpsError, UsageError


@dataclass(frozen=True)
class LocalFile:
    """A file on the control machine, which may not exist.

    Attributes:
        word: The argument as the user typed it.
        raw: Whether the file is a database from a member's disk, without a trailing
            SHA-256.
    """

    word: str
    path: Path
    raw: bool = False


@dataclass(frozen=True)
class Backup:
    """A backup in the store or on a host, identified by its name or file name."""

    word: str


@dataclass(frozen=True)
class Latest:
    """The newest data in the store, from ``timeline`` or else the chosen timeline."""

    timeline: str = ""

    word = "latest"


SnapshotRef = LocalFile | Backup | Latest


def parse_snapshot_ref(word: str, *, raw: bool = False) -> SnapshotRef:
    """Parse an argument. It refers to a file if that file exists or it has a slash.

    Raise ``UsageError`` for an empty argument, which may come from an unset variable.
    """
    if not word.strip("/."):
        raise UsageError(f"'{word}' is not a backup name", hint="`inv snapshot.list`")
    if word == Latest.word:
        return Latest()
    try:
        path = Path(word).expanduser()
        is_file = local_files.is_file(path) or "/" in word
        return LocalFile(word, path, raw) if is_file else Backup(word)
    except PermissionError as error:
        raise OpsError(f"{word}: cannot be read: {error.strerror}") from None
    except OSError, RuntimeError:
        # The name is too long, or refers to the home directory of an unknown user.
        raise UsageError(f"'{word}' is not a valid file name") from None
