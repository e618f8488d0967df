"""Protect single backups from deletion.

A file named NAME.keep next to a backup protects it. The file is never read, so the
listing that shows a backup also shows its protection, and no error can hide it.
Even a directory or a broken link of that name counts.
"""

from collections.abc import Iterable

SUFFIX = ".keep"


def protection_file(backup_name: str) -> str:
    return backup_name + SUFFIX


def protected_backups(files: Iterable[str]) -> set[str]:
    """Return the names of the backups that ``files`` protect."""
    return {file.removesuffix(SUFFIX) for file in files if file.endswith(SUFFIX)}
