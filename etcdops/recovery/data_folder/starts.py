"""Finds the states from which the WAL of a data folder can be replayed."""

from __future__ import annotations

import re
import shutil
from dataclasses import dataclass
from pathlib import Path

from etcdops.atomic_file import file_errors
from etcdops.errors import DamagedData, Refused
from etcdops.formats.etcd.releases import NEWEST, SUPPORTED_MINORS, minor
from etcdops.formats.etcd_files.bbolt import Database
from etcdops.formats.etcd_files.damaged_database import (
    DamagedDatabase,
    find_readable,
    seems_zeroed,
)
from etcdops.formats.etcd_files.verify import seal
from etcdops.formats.etcd_files.wal_entries import last_entry_in
from etcdops.output import Reporter
from etcdops.recovery.data_folder.files import MemberFiles
from etcdops.recovery.data_folder.folder_wal import FolderWal
from etcdops.recovery.data_folder.last_write import lacks_last_put, missed_entry
from etcdops.recovery.replay.recording import Recording
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.snapshots.snapshot_file import (
    Tolerates,
    read_file,
    require_file,
)
from etcdops.recovery.snapshots.stored import LocalFile
from etcdops.recovery.store.fetch_file import require_free_space

OWN_DATABASE = "the folder's own database"
# A new cluster has the version 3.0 until all of its members have started.
MINOR = re.compile(r"3\.[1-9][0-9]?")


@dataclass(frozen=True)
class ReplayStart:
    """The cluster after ``entry`` of the WAL. Without a ``snapshot``, it is empty."""

    snapshot: Snapshot | None
    entry: int = 0

    @property
    def revision(self) -> int:
        return self.snapshot.info.revision if self.snapshot else 1

    @property
    def is_own_database(self) -> bool:
        return self.snapshot is not None and self.snapshot.name == OWN_DATABASE

    def __str__(self) -> str:
        if not self.snapshot:
            return "the first entry of the WAL"
        return f"{self.snapshot.name} (revision {self.revision}, entry {self.entry})"

    def release(self, wal: FolderWal) -> str:
        """The newest known release of the minor version that the cluster had then."""
        own = minor(self.snapshot.info.cluster_version) if self.snapshot else ""
        later = [name for entry, name in wal.versions.items() if entry > self.entry]
        version = next(filter(MINOR.fullmatch, [own, *later]), SUPPORTED_MINORS[-1])
        return NEWEST.get(version, f"{version}.0")

    def recording(self, wal: FolderWal) -> Recording:
        releases = {
            entry: NEWEST[version]
            for entry, version in wal.versions.items()
            if version in NEWEST
        }
        return Recording(
            self.snapshot,
            self.release(wal),
            wal.entries_from,
            releases=releases,
            has_one_member=len(wal.members) == 1,
        )


def find_starts(
    ui: Reporter,
    folder: MemberFiles,
    wal: FolderWal,
    base: LocalFile | None,
    work: Path,
) -> list[ReplayStart]:
    """Those that are sound, in this order: the folder's own database, the ``base``, and
    the first entry of the WAL. ``Refused`` if there is none.

    A user who names the folder's database as the base wants it as it is.
    """
    if base:
        require_file(base)
    is_forced = bool(base and folder.database and base.path.samefile(folder.database))
    starts = []
    try:
        starts.append(_own_database(folder, wal, work, is_forced=is_forced))
    except DamagedData as damage:
        ui.warn(f"{OWN_DATABASE} is not used: {damage.message}")
    if base and not is_forced:
        snapshot = read_file(ui, base, work, Tolerates.NO_SHA256)
        start = ReplayStart(snapshot, last_entry_in(snapshot.path))
        _refuse_other_cluster(start, snapshot, wal)
        if not (refusal := _out_of_reach(start, wal)):
            starts.append(start)
        elif starts:
            ui.warn(f"--base is not used: {refusal.message}")
        else:
            raise refusal
    if wal.beginning.is_empty and wal.first == 1 and not (is_forced and starts):
        starts.append(ReplayStart(None))
    if starts:
        return starts
    raise Refused(
        f"nothing sound is left to start from: {wal}, and does not begin with an empty"
        " cluster",
        hint=(
            "add --base=SNAPSHOT, the newest one that you have; without one, this reads"
            " what is left: inv keys --snapshot=FOLDER/member/snap/db --allow-damage"
        ),
        kind="no-earlier-backup",
    )


def _own_database(
    folder: MemberFiles, wal: FolderWal, work: Path, *, is_forced: bool
) -> ReplayStart:
    """A copy that etcd can open. ``DamagedData`` unless its keys are whole; if it
    ``is_forced``, only its pages must be."""
    if not (database := folder.database):
        raise DamagedData("it is missing")
    copy = work / "own.db"
    try:
        if not is_forced:
            _require_whole_keys(database)
        _copy_without_freelist(database, copy)
        with Database(copy) as db:
            db.check()
        snapshot = Snapshot(OWN_DATABASE, copy, seal(copy), None)
    except DamagedData as damage:
        copy.unlink(missing_ok=True)
        what = damage.message.replace(f"{copy}:", "it").replace(f"{database}:", "it")
        raise DamagedData(what) from None
    start = ReplayStart(snapshot, last_entry_in(copy))
    if not start.entry and start.revision == 1:
        raise DamagedData("it is empty, as etcd makes it when its database is missing")
    if start.entry + 1 < wal.first:
        raise DamagedData(f"it ends with entry {start.entry}, but {wal}")
    if not is_forced and (missed := missed_entry(wal, start.entry, snapshot, work)):
        raise DamagedData(f"it lacks the write of entry {missed}")
    return start


def _require_whole_keys(database: Path) -> None:
    if unreadable := find_readable(database).unreadable:
        raise DamagedData(f"it lacks {unreadable}")
    with DamagedDatabase(database) as db:
        for place, record in db.bucket(b"key"):
            if seems_zeroed(record):
                raise DamagedData(
                    f"a value of revision {int.from_bytes(place[:8])} has zeros as a"
                    " lost page leaves them; if it is right so, name this database as"
                    " --base"
                )


def _copy_without_freelist(database: Path, copy: Path) -> None:
    """bbolt makes the list of free pages anew, so it does no harm if that is wrong."""
    require_free_space(copy.parent, database.stat().st_size)
    with file_errors(copy), DamagedDatabase(database) as db:
        shutil.copyfile(database, copy)
        with copy.open("r+b") as file:
            file.write(db.metas_without_freelist())


def _out_of_reach(base: ReplayStart, wal: FolderWal) -> Refused | None:
    if any(one.start - 1 <= base.entry < one.stop for one in wal.stretches):
        return None
    hint = "name a newer snapshot; or restore this one, and lose all writes after it"
    if base.entry > wal.last:
        hint = "if it is of this cluster, it is newer than the WAL: restore it as it is"
    return Refused(
        f"the WAL does not go on from {base}: {wal}",
        hint=hint,
        kind="log-does-not-reach",
    )


def _refuse_other_cluster(
    base: ReplayStart, snapshot: Snapshot, wal: FolderWal
) -> None:
    """A snapshot does not have the id of its cluster. And members get the same ids
    again if a cluster is set up or restored with the same addresses."""
    members = {int(member.id, 16) & 0xFFFF for member in snapshot.info.members}
    if members and wal.members and members.isdisjoint(wal.members):
        why = "it has other members"
    elif lacks_last_put(wal, base.entry, snapshot):
        why = "its last write is not in the WAL"
    else:
        return
    raise Refused(
        f"{base} is of another cluster, or from before a restore: {why}, and {wal}",
        hint="name a snapshot that this cluster has made, or leave out --base",
        kind="snapshot-of-other-cluster",
    )
