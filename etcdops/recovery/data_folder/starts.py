"""Finds the states from which the WAL of a data folder can be replayed."""

from __future__ import annotations

import re
import shutil
from dataclasses import dataclass, replace
from pathlib import Path

from etcdops.atomic_file import file_errors
from etcdops.errors import DamagedData, Refused
from etcdops.formats.etcd.releases import BUMP, NEWEST, SUPPORTED_MINORS, minor
from etcdops.formats.etcd_files.bbolt import Database
from etcdops.formats.etcd_files.damaged_database import (
    DamagedDatabase,
    find_readable,
    seems_zeroed,
)
from etcdops.formats.etcd_files.verify import seal
from etcdops.formats.etcd_files.wal_entries import last_entry_in
from etcdops.recovery.data_folder.files import MemberFiles
from etcdops.recovery.data_folder.folder_wal import FolderWal
from etcdops.recovery.data_folder.last_write import (
    PlaceInWal,
    has_last_put,
    has_puts_up_to,
    missed_entry,
    place_of,
)
from etcdops.recovery.data_folder.restored_base import (
    restore_again,
    seems_bumped,
    unreached_revision,
)
from etcdops.recovery.replay.first_entry import first_entries
from etcdops.recovery.replay.recording import Recording
from etcdops.recovery.replay.sites import Sites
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
    """The cluster after ``entry`` of the WAL. Without a ``snapshot``, it is empty.

    ``unproven``: what must be true for that, but is not known, and what follows if not.
    """

    snapshot: Snapshot | None
    entry: int = 0
    unproven: str = ""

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
    folder: MemberFiles, wal: FolderWal, base: LocalFile | None, sites: Sites
) -> list[ReplayStart]:
    """Those that are sound, in this order: the folder's own database, the ``base``, and
    the first entry of the WAL. An unproven one comes last. ``Refused`` if none is left.

    A user who names the folder's database as the base wants it as it is.
    """
    ui = sites.run.ui
    work = sites.work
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
        outcome = _from_base(snapshot, folder, wal, sites)
        if isinstance(outcome, ReplayStart):
            starts.append(outcome)
        elif starts:
            ui.warn(f"--base is not used: {outcome.message}")
        else:
            raise outcome
    if wal.beginning.is_empty and wal.first == 1 and not (is_forced and starts):
        starts.append(ReplayStart(None))
    if starts:
        starts = [_with_skipped_entries(start, wal) for start in starts]
        return sorted(starts, key=lambda start: bool(start.unproven))
    raise Refused(
        f"nothing sound is left to start from: {wal}, and does not begin with an empty"
        " cluster",
        hint=(
            "add --base=SNAPSHOT, the newest one that you have; without one, this"
            " reads what is left:"
            " `inv keys --snapshot=FOLDER/member/snap/db --allow-damage`"
        ),
        kind="no-earlier-backup",
    )


def _with_skipped_entries(start: ReplayStart, wal: FolderWal) -> ReplayStart:
    """The replay guesses where a database of etcd 3.4 ends, and a data folder has no
    recorded revisions that would confirm it."""
    last = first_entries(start.recording(wal))[0] - 1
    if last <= start.entry or start.unproven:
        return start
    return replace(
        start,
        unproven=(
            f"that etcd had refused all writes in the entries {start.entry + 1} to"
            f" {last}, for an alarm or a lease; if not, they are missing"
        ),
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
    readable = find_readable(database)
    if readable.is_scanned:
        raise DamagedData("a page that leads to its keys is damaged")
    if readable.gaps:
        raise DamagedData(f"it lacks {readable.unreadable}")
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


def _from_base(
    snapshot: Snapshot, folder: MemberFiles, wal: FolderWal, sites: Sites
) -> ReplayStart | Refused:
    """Where in the WAL the snapshot belongs, or why the WAL does not go on from it.

    A snapshot does not have the id of its cluster. Members get the same ids again if a
    cluster is set up or restored with the same addresses, and entries the same numbers.
    """
    base = ReplayStart(snapshot, last_entry_in(snapshot.path))
    members = {int(member.id, 16) & 0xFFFF for member in snapshot.info.members}
    if members and wal.members and members.isdisjoint(wal.members):
        why = "it has other members"
    else:
        place = place_of(wal, base.entry, snapshot, sites.work)
        why = "its last write is not in the WAL" if place is PlaceInWal.REFUTED else ""
        if place is PlaceInWal.PROVEN:
            return base
    is_restored = wal.beginning.has_first_entry and not wal.beginning.is_empty
    if is_restored and (why or not _may_have_puts_of(wal, snapshot, base)):
        return _from_restore(snapshot, folder, wal, sites)
    if why:
        raise Refused(
            f"{base} is of another cluster, or from before a restore: {why}, and {wal}",
            hint="name a snapshot that this cluster has made, or leave out --base",
            kind="snapshot-of-other-cluster",
        )
    if not _is_reached(base, wal):
        return _out_of_reach(base, wal)
    return replace(
        base,
        unproven=(
            f"that this cluster has made {snapshot.name}; if it is from before a"
            " restore, or of another cluster, writes are missing"
        ),
    )


def _may_have_puts_of(wal: FolderWal, snapshot: Snapshot, base: ReplayStart) -> bool:
    """If not, it does no harm to replay the whole WAL onto the snapshot."""
    end = wal.reach_from(wal.first)
    if base.entry <= end:
        return has_puts_up_to(wal, base.entry)
    return _is_reached(base, wal) or has_last_put(snapshot, wal, end)


def _from_restore(
    snapshot: Snapshot, folder: MemberFiles, wal: FolderWal, sites: Sites
) -> ReplayStart | Refused:
    """The WAL begins with a restore, which may have been of this snapshot."""
    bumps = seems_bumped(snapshot, wal, folder.database)
    site = sites.find(ReplayStart(snapshot).release(wal))
    restored = restore_again(site, snapshot, bumps=bumps)
    if revision := unreached_revision(restored, wal, sites.work):
        return Refused(
            f"the WAL begins with a restore, but does not go on from {snapshot.name}:"
            f" a client names revision {revision} before the replay has come so far",
            hint=(
                "keep the folder, because its WAL has later writes; name a snapshot"
                " from after that restore, or the restored one if --bump-revision was"
                f" {BUMP} or not given"
            ),
            kind="log-does-not-reach",
        )
    how = f"with --bump-revision={BUMP}" if bumps else "without --bump-revision"
    return ReplayStart(
        restored,
        last_entry_in(restored.path),
        f"that this cluster was restored from {snapshot.name}, {how}; after another"
        " snapshot it had other keys, and after another bump other revisions",
    )


def _is_reached(base: ReplayStart, wal: FolderWal) -> bool:
    return any(one.start - 1 <= base.entry < one.stop for one in wal.stretches)


def _out_of_reach(base: ReplayStart, wal: FolderWal) -> Refused:
    hint = "name a newer snapshot; or restore this one, and lose all writes after it"
    if base.entry > wal.last:
        hint = (
            "keep the folder: if the cluster was restored after this snapshot was"
            " taken, the WAL has later writes, and needs a newer one; if not, the"
            " snapshot is newer than the WAL, and you can restore it as it is"
        )
    return Refused(
        f"the WAL does not go on from {base}: {wal}",
        hint=hint,
        kind="log-does-not-reach",
    )
