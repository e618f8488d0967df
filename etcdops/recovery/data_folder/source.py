"""Opens a data folder for a replay: its files, its WAL, the starts, and an etcd."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from etcdops.atomic_file import file_errors
from etcdops.errors import UsageError
from etcdops.recovery.data_folder.files import open_data_folder
from etcdops.recovery.data_folder.folder_wal import FolderWal
from etcdops.recovery.data_folder.local_sites import LocalSites
from etcdops.recovery.data_folder.starts import ReplayStart, find_starts
from etcdops.recovery.snapshots.stored import LocalFile
from etcdops.remote.runs.run import Run


@dataclass(frozen=True)
class FolderFlags:
    """The data folder, --base and --etcd, as they were typed."""

    data: str
    base: str | None = None
    etcd: str | None = None


@dataclass(frozen=True)
class FolderSource:
    """``database`` is the folder's own, however damaged it is."""

    database: Path | None
    wal: FolderWal
    starts: list[ReplayStart]
    sites: LocalSites

    def furthest(self, starts: list[ReplayStart]) -> ReplayStart:
        """The first of those from which the WAL leads furthest."""
        return max(starts, key=lambda start: self.wal.reach_from(start.entry))


def typed_path(word: str, flag: str) -> Path:
    if not word:  # as from an unset variable
        raise UsageError(f"{flag} is empty")
    path = Path(word).expanduser() if word.startswith("~/") else Path(word)
    with file_errors(path, "read"):
        path.exists()  # raises if the name is too long, or the folder is closed to us
    return path


@contextmanager
def open_source(run: Run, flags: FolderFlags, work: Path) -> Iterator[FolderSource]:
    base = None
    if flags.base is not None:
        base = LocalFile(flags.base, typed_path(flags.base, "--base"))
    with open_data_folder(typed_path(flags.data, "--data"), work) as folder:
        run.ui.step(f"Read {flags.data}")
        wal = FolderWal.read(folder.wal_files)
        run.ui.line(str(wal))
        sites = LocalSites(run, work, program=flags.etcd)
        starts = find_starts(folder, wal, base, sites)
        yield FolderSource(folder.database, wal, starts, sites)
