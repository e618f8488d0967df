"""A model of what a power cut would leave of a directory on the control machine."""

import os
from pathlib import Path

import pytest


def visible_files(root: Path) -> dict[str, bytes]:
    """Return the content of each file below ``root`` that is not temporary."""
    return {
        str(path.relative_to(root)): path.read_bytes()
        for path in root.rglob("*")
        if path.is_file() and not _is_temporary(path)
    }


def _is_temporary(path: Path) -> bool:
    return path.name.startswith(".") or path.suffix == ".part"


def _state(path: Path) -> bytes | dict[str, int]:
    """Return what fsync() makes durable: a file's content or a directory's entries."""
    if path.is_file():
        return path.read_bytes()
    entries = (entry for entry in path.iterdir() if not _is_temporary(entry))
    return {entry.name: entry.stat().st_ino for entry in entries}


class Disk:
    """Track the syncs below ``root``, and fail if an unsynced file is renamed."""

    def __init__(self, root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self._root = root
        self._synced = {path.stat().st_ino: _state(path) for path in self._paths()}
        self._real_replace = os.replace
        monkeypatch.setattr(os, "fsync", self._fsync)
        monkeypatch.setattr(os, "replace", self._replace)
        monkeypatch.setattr(os, "rename", self._replace)

    def unsynced(self) -> list[Path]:
        return [path for path in self._paths() if not self._is_synced(path)]

    def _paths(self) -> list[Path]:
        return [self._root, *self._root.rglob("*")]

    def _is_synced(self, path: Path) -> bool:
        return self._synced.get(path.stat().st_ino, {}) == _state(path)

    def _fsync(self, fd: int) -> None:
        self._synced[os.fstat(fd).st_ino] = _state(Path(f"/proc/self/fd/{fd}"))

    def _replace(self, source: Path, target: Path) -> None:
        assert self._is_synced(Path(source)), f"{source} is renamed before it is synced"
        self._real_replace(source, target)
