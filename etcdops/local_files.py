"""Look for files on the control machine without mistaking unreadable for missing.

``Path.exists``, ``is_file`` and ``is_dir`` return False after any error, and
``Path.glob`` skips a directory that it may not list. A task would then report data as
lost, or replace it. These versions raise the ``OSError``.
"""

import errno
import stat
from fnmatch import fnmatchcase
from pathlib import Path


def exists(path: Path) -> bool:
    return _mode(path) is not None


def is_file(path: Path) -> bool:
    return stat.S_ISREG(_mode(path) or 0)


def is_dir(path: Path) -> bool:
    return stat.S_ISDIR(_mode(path) or 0)


def is_missing(path: Path) -> bool:
    """Return whether ``path`` is known not to exist. This never raises."""
    try:
        return not exists(path)
    except OSError:
        return False


def glob(directory: Path, pattern: str) -> list[Path]:
    """Return the sorted matches of a pattern such as ``*/ca.pem``, without ``**``."""
    matches = [directory]
    for part in pattern.split("/"):
        matches = [
            path
            for parent in filter(is_dir, matches)
            for path in parent.iterdir()
            if fnmatchcase(path.name, part)
        ]
    return sorted(matches)


def _mode(path: Path) -> int | None:
    try:
        return path.stat().st_mode
    except OSError as error:
        if error.errno in {errno.ENOENT, errno.ENOTDIR, errno.ELOOP}:
            return None
        raise
    except ValueError:  # no file name can contain a null byte
        return None
