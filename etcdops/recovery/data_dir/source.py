"""Open a data directory and gather what a replay needs from it.

That includes its files, a scan of its WAL, the starting points, and a way to find an
etcd binary.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import chain
from pathlib import Path

from etcdops import local_files
from etcdops.atomic_file import file_errors
from etcdops.errors import UsageError
from etcdops.formats.etcd.releases import LATEST_PATCHES, SUPPORTED_MINORS, minor
from etcdops.formats.etcd_files.bbolt import NotADatabase
from etcdops.formats.etcd_files.damaged_database import DamagedDatabase
from etcdops.formats.etcd_files.file_damage import DamagedFile
from etcdops.formats.etcd_files.verify import verify_snapshot
from etcdops.formats.etcd_files.wal_entries import last_entry_in
from etcdops.recovery.data_dir.files import MemberFiles, open_data_dir
from etcdops.recovery.data_dir.local_etcd import LocalEtcdLocator
from etcdops.recovery.data_dir.start_points import (
    StartPoint,
    StartPoints,
    find_start_points,
    newest_release,
    no_start_point_error,
)
from etcdops.recovery.data_dir.wal_scan import ScannedWal
from etcdops.recovery.replay.etcd_locator import EtcdLocator
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.snapshots.snapshot_file import Tolerance, read_file, require_file
from etcdops.recovery.snapshots.snapshot_ref import LocalFile
from etcdops.remote.runs.run import Run
from etcdops.tolerated import tolerate


@dataclass(frozen=True)
class DataDirFlags:
    """The data directory, --base and --etcd arguments, as the user typed them."""

    data: str
    base: str | None = None
    etcd: str | None = None


@dataclass(frozen=True)
class DataDirSource:
    """An open data directory.

    Attributes:
        database: The member's database, however damaged, or None if it is missing.
        base: The snapshot passed as --base, even if it is not a usable starting point.
        release: The etcd release to use for the most recent data.
        is_forced: Whether the member's database was itself passed as --base, which
            forces its use even if it seems damaged.
        newer_snapshot: A message that names a snapshot in the directory which no replay
            reaches, or ''.
        is_release_known: False if ``release`` is only a default.
        is_snapshot: Whether the "directory" is a snapshot file with a correct SHA-256.
    """

    database: Path | None
    wal: ScannedWal
    candidates: StartPoints
    locator: EtcdLocator
    base: Snapshot | None = None
    release: str = ""
    is_forced: bool = False
    newer_snapshot: str = ""
    is_release_known: bool = True
    is_snapshot: bool = False

    @property
    def starts(self) -> list[StartPoint]:
        """The usable starting points. Raises ``Refused`` if there are none."""
        if not self.candidates.usable:
            raise self.candidates.refusal
        return self.candidates.usable

    @property
    def member_count(self) -> int:
        """The number of members at the end of the WAL, or 0 if it is not recorded."""
        wal = self.wal
        is_complete = wal.last_reachable_from(0) == wal.last > 0
        if is_complete and not wal.last_member_change:
            return 1
        counts = (
            len(start.snapshot.info.members)
            for start in self.candidates.usable
            if start.snapshot and start.entry >= wal.last_member_change
        )
        return max(counts, default=0)


def parse_path_argument(argument: str, flag: str) -> Path:
    if not argument:  # probably an unset shell variable
        raise UsageError(f"{flag} is empty")
    path = Path(argument).expanduser() if argument.startswith("~/") else Path(argument)
    with file_errors(path, "read"):
        local_files.exists(path)  # raises if the name is too long or access is denied
    return path


@contextmanager
def open_source(run: Run, flags: DataDirFlags, work: Path) -> Iterator[DataDirSource]:
    base = None
    if flags.base is not None:
        base = LocalFile(flags.base, parse_path_argument(flags.base, "--base"))
    with open_data_dir(parse_path_argument(flags.data, "--data"), work) as directory:
        run.ui.step(f"Read {flags.data}")
        wal = ScannedWal.read(directory.wal_files)
        intact = _as_snapshot(directory)
        if not intact:
            run.ui.line(str(wal))
        if not (wal.files or intact):
            run.ui.warn(
                "found no WAL files; if etcd ran with --wal-dir, or member/wal is a"
                " symbolic link, copy those files into the directory's member/wal"
            )
        is_forced = False
        snapshot = None
        if base:
            require_file(base)
            is_forced = bool(
                directory.database and base.path.samefile(directory.database)
            )
            if not is_forced:
                snapshot = read_file(run.ui, base, work, Tolerance.NO_SHA256)
        release = _last_release(directory.database, wal, snapshot)
        locator = LocalEtcdLocator(
            run, work, program=flags.etcd, is_version_known=bool(release)
        )
        if intact:
            starts = StartPoints([intact], no_start_point_error())
        else:
            starts = find_start_points(
                directory, wal, snapshot, locator, is_forced=is_forced
            )
        release = release or LATEST_PATCHES[SUPPORTED_MINORS[-1]]
        if newer := _newer_snapshot(directory, wal, starts):
            run.ui.warn(f"{newer}; to use it, pass it as --base")
        yield DataDirSource(
            directory.database,
            wal,
            starts,
            locator,
            snapshot,
            release,
            is_forced,
            newer,
            locator.is_version_known,
            is_snapshot=bool(intact),
        )


def _as_snapshot(directory: MemberFiles) -> StartPoint | None:
    """Return a database without a WAL as a starting point, if its SHA-256 matches."""
    if (path := directory.database) and not directory.wal_files:
        with tolerate(DamagedFile):  # it is read like a member's database instead
            snapshot = Snapshot("the snapshot", path, verify_snapshot(path), None)
            return StartPoint(snapshot, last_entry_in(path))
    return None


def _newer_snapshot(
    directory: MemberFiles, wal: ScannedWal, starts: StartPoints
) -> str:
    """Describe a snapshot from the leader that no replay reaches, or return ''."""
    entry = max(directory.received, default=0)
    reached = (wal.last_reachable_from(start.entry) for start in starts.usable)
    if entry <= max(reached, default=0):
        return ""
    name = directory.received[entry]
    return f"member/snap/{name} is a newer snapshot that the leader sent to this member"


def _last_release(database: Path | None, wal: ScannedWal, base: Snapshot | None) -> str:
    """Return a release of the cluster's last minor version, or '' if it is unknown."""
    versions = [base.info.cluster_version] if base else []
    if database:
        # If the database is unreadable, rely on the WAL and the base.
        with tolerate(NotADatabase), DamagedDatabase(database) as db:
            for commit in chain(db.commits(), db.root_pages()):
                with DamagedDatabase(database, commit) as root:
                    cluster = dict(root.bucket(b"cluster"))
                if version := cluster.get(b"clusterVersion"):
                    versions.insert(0, version.decode(errors="replace"))
                    break
    return newest_release(*reversed(wal.versions.values()), *map(minor, versions))
