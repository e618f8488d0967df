"""Opens a data folder for a replay: its files, its WAL, the starts, and an etcd."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from itertools import chain
from pathlib import Path

from etcdops.atomic_file import file_errors
from etcdops.errors import UsageError
from etcdops.formats.etcd.releases import NEWEST, SUPPORTED_MINORS, minor
from etcdops.formats.etcd_files.bbolt import NoDatabase
from etcdops.formats.etcd_files.damaged_database import DamagedDatabase
from etcdops.recovery.data_dir.files import open_data_folder
from etcdops.recovery.data_dir.local_etcd import LocalSites
from etcdops.recovery.data_dir.start_points import (
    ReplayStart,
    Starts,
    find_starts,
    newest_release,
)
from etcdops.recovery.data_dir.wal_scan import FolderWal
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.snapshots.snapshot_file import Tolerates, read_file, require_file
from etcdops.recovery.snapshots.snapshot_ref import LocalFile
from etcdops.remote.runs.run import Run


@dataclass(frozen=True)
class FolderFlags:
    """The data folder, --base and --etcd, as they were typed."""

    data: str
    base: str | None = None
    etcd: str | None = None


@dataclass(frozen=True)
class FolderSource:
    """An open data directory.

    Attributes:
        database: The directory's own database, however damaged it is.
        base: The snapshot passed as --base, even if it is no usable start.
        release: The release of etcd to use for the most recent data.
        is_forced: Whether the database itself was passed as --base, which means that
            it is to be used even if it seems damaged.
    """

    database: Path | None
    wal: FolderWal
    candidates: Starts
    sites: LocalSites
    base: Snapshot | None = None
    release: str = ""
    is_forced: bool = False

    @property
    def starts(self) -> list[ReplayStart]:
        """The usable starts. Raises ``Refused`` if there is none."""
        if not self.candidates.usable:
            raise self.candidates.refusal
        return self.candidates.usable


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
        is_forced = False
        snapshot = None
        if base:
            require_file(base)
            is_forced = bool(folder.database and base.path.samefile(folder.database))
            if not is_forced:
                snapshot = read_file(run.ui, base, work, Tolerates.NO_SHA256)
        release = _last_release(folder.database, wal, snapshot)
        sites = LocalSites(
            run, work, program=flags.etcd, is_version_known=bool(release)
        )
        starts = find_starts(folder, wal, snapshot, sites, is_forced=is_forced)
        release = release or NEWEST[SUPPORTED_MINORS[-1]]
        yield FolderSource(
            folder.database, wal, starts, sites, snapshot, release, is_forced
        )


def _last_release(database: Path | None, wal: FolderWal, base: Snapshot | None) -> str:
    """Return a release of the cluster's last minor version; '' if that is unknown."""
    versions = [base.info.cluster_version] if base else []
    if database:
        with suppress(NoDatabase), DamagedDatabase(database) as db:
            for commit in chain(db.commits(), db.root_pages()):
                with DamagedDatabase(database, commit) as root:
                    cluster = dict(root.bucket(b"cluster"))
                if version := cluster.get(b"clusterVersion"):
                    versions.insert(0, version.decode(errors="replace"))
                    break
    return newest_release(*reversed(wal.versions.values()), *map(minor, versions))
