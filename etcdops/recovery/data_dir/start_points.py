"""Find the starting points from which a data directory's WAL can be replayed.

A replay needs the state of the cluster at a known WAL entry. There are three possible
sources: the last two commits of the member's database, a snapshot passed as --base, and
an empty cluster if the WAL goes all the way back to the cluster's creation.

Replaying on top of the wrong state can produce wrong data without any error, so each
candidate is checked against the WAL. If the check is inconclusive, the candidate is
kept but marked as unverified.
"""

import re
from dataclasses import dataclass, replace
from pathlib import Path

from etcdops.errors import DamagedData, Refused
from etcdops.formats.etcd.releases import BUMP, LATEST_PATCHES, SUPPORTED_MINORS, minor
from etcdops.formats.etcd_files.bbolt import Database, Meta, NotADatabase
from etcdops.formats.etcd_files.damaged_database import find_readable
from etcdops.formats.etcd_files.wal_entries import last_entry_in
from etcdops.recovery.data_dir import commits
from etcdops.recovery.data_dir.files import MemberFiles
from etcdops.recovery.data_dir.hidden_keys import find_hidden_keys
from etcdops.recovery.data_dir.repeat_restore import (
    highest_referenced_revision,
    restore_again,
    seems_bumped,
    unreached_revision,
)
from etcdops.recovery.data_dir.snapshot_position import (
    PositionVerdict,
    check_position,
    has_last_put,
    has_puts_up_to,
)
from etcdops.recovery.data_dir.wal_scan import ScannedWal
from etcdops.recovery.replay.etcd_locator import EtcdLocator
from etcdops.recovery.replay.first_entry import first_entries
from etcdops.recovery.replay.replay_input import ReplayInput
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.tolerated import tolerate

LATEST = "the database's latest commit"
PREVIOUS = "the database's previous commit"
BEST_EFFORT_HINT = "run snapshot.rebuild with --allow-damage for a best-effort snapshot"
OTHER_SOURCES_HINT = (
    "if the directory was copied while etcd was running, stop etcd and copy it again;"
    " otherwise, pass your newest snapshot or another member's database as --base, or"
    f" {BEST_EFFORT_HINT}"
)
# Excludes 3.0, which a new cluster reports until all of its members have started.
MINOR_VERSION = re.compile(r"3\.[1-9][0-9]?")


@dataclass(frozen=True)
class StartPoint:
    """The state of the cluster at a known position in the WAL.

    Attributes:
        snapshot: The data, or None for an empty cluster.
        entry: The index of the last WAL entry that the data includes.
        unverified_assumption: An assumption that could not be verified, and the
            consequence if it is false; empty if there is none. It is a clause that
            starts with "that", which ``assumption_warning`` completes.
        doubt: A sign of damage that is too weak to rule out this starting point.
        hidden_keys: The keys that its tree seems to have lost; see hidden_keys.py.
    """

    snapshot: Snapshot | None
    entry: int = 0
    unverified_assumption: str = ""
    doubt: str = ""
    hidden_keys: tuple[bytes, ...] = ()

    @property
    def revision(self) -> int:
        return self.snapshot.info.revision if self.snapshot else 1

    @property
    def term(self) -> int:
        """The Raft term of ``entry``, or 0 if it is not recorded, as in etcd 3.4."""
        if not self.snapshot:
            return 0
        with Database(self.snapshot.path) as db:
            return int.from_bytes(dict(db.bucket(b"meta")).get(b"term", b""))

    @property
    def is_member_database(self) -> bool:
        return self.snapshot is not None and self.snapshot.name in (LATEST, PREVIOUS)

    @property
    def has_checksums(self) -> bool:
        """Whether checksums would have revealed any damage to this starting point."""
        is_raw = self.snapshot is not None and self.snapshot.info.raw
        return not (self.is_member_database or is_raw)

    @property
    def assumption_warning(self) -> str:
        """A complete message about the ``unverified_assumption``."""
        return f"could not verify {self.unverified_assumption}"

    def __str__(self) -> str:
        if not self.snapshot:
            return "the first entry of the WAL"
        return f"{self.snapshot.name} (revision {self.revision}, entry {self.entry})"

    def release(self, wal: ScannedWal) -> str:
        """Return the etcd release to start the replay with.

        A data directory records only the cluster's minor version, so use the newest
        known patch release of that version.
        """
        own = minor(self.snapshot.info.cluster_version) if self.snapshot else ""
        later = [name for entry, name in wal.versions.items() if entry > self.entry]
        earlier = reversed(wal.versions.values())
        return (
            newest_release(own, *later, *earlier)
            or LATEST_PATCHES[SUPPORTED_MINORS[-1]]
        )

    def replay_input(self, wal: ScannedWal) -> ReplayInput:
        releases = {
            entry: LATEST_PATCHES[version]
            for entry, version in wal.versions.items()
            if version in LATEST_PATCHES
        }
        return ReplayInput(
            self.snapshot,
            self.release(wal),
            wal.entries_from,
            releases=releases,
            # Whatever the cluster's size, what matters to a replay is whether this
            # member received every request.
            has_one_member=len(wal.members) == 1,
        )


@dataclass(frozen=True)
class StartPoints:
    """The usable starting points, and the ``refusal`` to raise if there are none."""

    usable: list[StartPoint]
    refusal: Refused


def newest_release(*minors: str) -> str:
    """Return the newest known release of the first valid minor version, or ''."""
    version = next(filter(MINOR_VERSION.fullmatch, minors), "")
    return version and LATEST_PATCHES.get(version, f"{version}.0")


def find_start_points(
    directory: MemberFiles,
    wal: ScannedWal,
    base: Snapshot | None,
    locator: EtcdLocator,
    *,
    is_forced: bool = False,
) -> StartPoints:
    """Find the usable starting points, and warn about those that are ruled out.

    The order is the database's latest commit, its previous commit, ``base``, and the
    empty cluster, except that unverified starting points go last. With ``is_forced``,
    the latest commit is used even if some of its data appears to be lost.

    Raise ``Refused`` if ``base`` is from a different cluster, or is newer than
    everything in the directory.
    """
    ui = locator.run.ui
    starts = _from_member_database(
        directory.database, wal, locator, is_forced=is_forced
    )
    refusal = no_start_point_error()
    if too_old := [start for start in starts if start.entry + 1 < wal.first]:
        starts = [start for start in starts if start not in too_old]
        if not starts:
            refusal = _too_old_error(too_old[0], wal)
            ui.warn(
                f"cannot use {too_old[0]}: the WAL does not start until entry"
                f" {wal.first}"
            )
    if base:
        end = max([wal.last, *(start.entry for start in starts)])
        outcome = _from_base(base, directory, wal, locator, end)
        if isinstance(outcome, StartPoint):
            starts.append(_with_signs_of_damage(outcome, base, wal))
        else:
            refusal = outcome
            if starts or (wal.beginning.is_empty and wal.first == 1):
                ui.warn(f"ignoring --base: {outcome.message}")
    if wal.beginning.is_empty and wal.first == 1 and not (is_forced and starts):
        starts.append(StartPoint(None))
    starts = [_with_skipped_entries(start, wal) for start in starts]
    return StartPoints(
        sorted(starts, key=lambda start: bool(start.unverified_assumption)), refusal
    )


def no_start_point_error() -> Refused:
    return Refused(
        "cannot rebuild the exact state: the database has no usable commit, and the WAL"
        " does not go back to an empty cluster",
        hint=OTHER_SOURCES_HINT,
        kind="no-earlier-backup",
    )


def newer_base_error(base: Snapshot) -> Refused:
    return Refused(
        f"{base.name} (revision {base.info.revision}) is newer than the data directory",
        hint=(
            f"restore {base.name} instead; to bump its revision first, pass the"
            " uncompressed file as --data, without --base; if the cluster was restored"
            " after that snapshot was taken, keep the data directory and omit --base"
        ),
        kind="log-does-not-reach",
    )


def _too_old_error(start: StartPoint, wal: ScannedWal) -> Refused:
    return Refused(
        "the database is intact but too old for the WAL: it ends at entry"
        f" {start.entry} (revision {start.revision}), and {wal}; it can be restored as"
        " is, but all writes in the WAL would be lost",
        hint=OTHER_SOURCES_HINT,
        kind="no-earlier-backup",
    )


def _with_signs_of_damage(
    start: StartPoint, base: Snapshot, wal: ScannedWal
) -> StartPoint:
    """Add the doubts about a --base that was copied from a member's disk."""
    if not base.info.raw:
        return start
    with Database(base.path) as db:
        hidden = find_hidden_keys(base.path, db.meta, wal)
        doubt = commits.sign_of_damage(base, db.meta, wal)
    return replace(start, doubt=doubt, hidden_keys=(*hidden,))


def _with_skipped_entries(start: StartPoint, wal: ScannedWal) -> StartPoint:
    """Mark ``start`` as unverified if the replay would skip the entries after it.

    etcd 3.4 does not save its consistent index after every entry, so the replay has to
    guess which entries a database already includes. A data directory has no recorded
    revisions to check that guess against.
    """
    last = first_entries(start.replay_input(wal))[0] - 1
    if last <= start.entry or start.unverified_assumption:
        return start
    return replace(
        start,
        unverified_assumption=(
            f"that etcd rejected every write in entries {start.entry + 1} to {last}"
            " because of an alarm or a missing lease; if it accepted any, they are"
            " missing from the result"
        ),
    )


def _from_member_database(
    database: Path | None, wal: ScannedWal, locator: EtcdLocator, *, is_forced: bool
) -> list[StartPoint]:
    """Return the usable commits of the database, and warn about the others."""
    ui = locator.run.ui
    if not database:
        ui.warn("the database is missing")
        return []
    with Database(database) as db:
        metas = db.commits()
    size = database.stat().st_size
    if not metas:
        why = "both of its meta pages are damaged" if size else "the file is empty"
        ui.warn(f"cannot use the database: {why}")
    starts: list[StartPoint] = []
    for name, meta in zip([LATEST, PREVIOUS], metas, strict=False):
        copy = locator.work / f"commit-{len(starts)}.db"
        try:
            starts.append(_from_commit(name, database, meta, copy, wal, is_forced))
        except DamagedData as damage:
            copy.unlink(missing_ok=True)
            why = damage.message
            if size < meta.size:
                why = (
                    f"the file is too short ({size:,} of {meta.size:,} bytes); if it is"
                    " a copy, copy it again"
                )
            # An intact file need not have a previous commit: a defragmentation leaves
            # none, and etcd may already have reused its pages.
            if not starts:
                ui.warn(f"cannot use {name}: {why}")
        if is_forced:
            break
    if len(starts) == 2:
        latest, previous = starts
        # A restore resets the entry index, but the previous commit keeps the old one.
        is_restored = previous.entry > max(latest.entry, wal.last)
        if is_restored and previous.revision <= latest.revision:
            return [latest]
    return starts


def _from_commit(
    name: str, database: Path, meta: Meta, copy: Path, wal: ScannedWal, is_forced: bool
) -> StartPoint:
    """Return a starting point for one commit, or raise ``DamagedData``."""
    if not is_forced:
        commits.require_readable(database, meta)
    snapshot = Snapshot(name, copy, commits.copy_commit(database, meta, copy), None)
    hidden = find_hidden_keys(database, meta, wal)
    start = StartPoint(snapshot, last_entry_in(copy), hidden_keys=(*hidden,))
    if not start.entry and start.revision == 1:
        raise DamagedData("it is empty, which suggests that etcd recreated it")
    if commits.is_before_restart(start.entry, wal):
        doubt = (
            "etcd may have restarted after this commit and applied some writes twice"
        )
        start = replace(start, doubt=doubt)
    is_recent = commits.is_after_compaction(start.entry, wal)
    suspects = commits.unverified_values(
        database, meta, wal, after_compaction=is_recent
    )
    if not suspects:
        return start
    doubt, is_damaged = commits.describe(suspects)
    if is_damaged and not is_forced:
        raise DamagedData(
            f"{doubt}; if the value is correct, pass the database itself as --base"
        )
    return replace(start, doubt=doubt)


def _from_base(
    snapshot: Snapshot,
    directory: MemberFiles,
    wal: ScannedWal,
    locator: EtcdLocator,
    end: int,
) -> StartPoint | Refused:
    """Locate ``snapshot`` in the WAL and return it as a starting point.

    A snapshot does not record its cluster ID. Matching member IDs and entry indexes are
    no proof either, because both repeat when a cluster is recreated or restored at the
    same addresses. The real test is to find the snapshot's last write in the WAL.

    Raise ``Refused`` if the snapshot is from a different cluster, or is newer than the
    directory, whose last entry is ``end``. If the WAL merely does not continue from it,
    return the error instead, so that the caller can try another starting point.
    """
    base = StartPoint(snapshot, last_entry_in(snapshot.path))
    members = {int(member.id, 16) & 0xFFFF for member in snapshot.info.members}
    if members and wal.members and members.isdisjoint(wal.members):
        why = "its member IDs do not match the WAL's"
    else:
        verdict = check_position(wal, base.entry, snapshot, locator.work)
        if verdict is PositionVerdict.VERIFIED:
            return base
        is_refuted = verdict is PositionVerdict.REFUTED
        why = "its last write is not in the WAL" if is_refuted else ""
    is_restored = wal.beginning.has_first_entry and not wal.beginning.is_empty
    if is_restored and (why or not _may_have_puts_of(wal, snapshot, base)):
        return _from_restore(snapshot, directory, wal, locator)
    if why:
        raise Refused(
            f"{base} is from a different cluster or predates a restore: {why}; {wal}",
            hint="pass a snapshot taken from this cluster, or omit --base",
            kind="snapshot-of-other-cluster",
        )
    if not _is_reached(base, wal):
        return _unreachable_base_error(base, wal, directory.database, end)
    return replace(
        base,
        unverified_assumption=(
            f"that {snapshot.name} was taken from this cluster; if it predates a"
            " restore or is from a different cluster, the result is missing writes"
        ),
    )


def _may_have_puts_of(wal: ScannedWal, snapshot: Snapshot, base: StartPoint) -> bool:
    """Return whether the snapshot may already include puts from the WAL.

    If it does not, the entire WAL can safely be replayed on top of it.
    """
    end = wal.last_reachable_from(wal.first)
    if base.entry <= end:
        return has_puts_up_to(wal, base.entry)
    return _is_reached(base, wal) or has_last_put(snapshot, wal, end)


def _from_restore(
    snapshot: Snapshot, directory: MemberFiles, wal: ScannedWal, locator: EtcdLocator
) -> StartPoint | Refused:
    """Return a starting point that assumes the cluster was restored from ``snapshot``.

    The restore is repeated with a guessed revision bump, so the starting point is
    always unverified. Return a refusal if the WAL's requests disprove the assumption.
    """
    bumps = seems_bumped(snapshot, wal, directory.database)
    site = locator.find(StartPoint(snapshot).release(wal))
    restored = restore_again(site, snapshot, "restored.db", BUMP if bumps else 0)
    if revision := unreached_revision(restored, wal, locator.work):
        return Refused(
            f"the WAL starts with a restore but does not continue from {snapshot.name}:"
            f" a request refers to revision {revision} before the replay reaches it",
            hint=(
                "keep the data directory, because its WAL contains later writes; pass a"
                " snapshot taken after that restore, or the snapshot that was restored"
                f" if --bump-revision was {BUMP} or omitted; otherwise,"
                f" {BEST_EFFORT_HINT}"
            ),
            kind="log-does-not-reach",
        )
    how = f"with --bump-revision={BUMP}" if bumps else "without --bump-revision"
    return StartPoint(
        restored,
        last_entry_in(restored.path),
        f"that this cluster was restored from {snapshot.name} {how}; if it was not, the"
        " result has the wrong keys or revisions",
    )


def _is_reached(base: StartPoint, wal: ScannedWal) -> bool:
    return any(
        entry_range.start - 1 <= base.entry < entry_range.stop
        for entry_range in wal.ranges
    )


def _unreachable_base_error(
    base: StartPoint, wal: ScannedWal, database: Path | None, end: int
) -> Refused:
    """Return the error for a base outside the WAL, or raise it if the base is newer."""
    assert base.snapshot
    message = f"the WAL does not continue from {base}: {wal}"
    if wal.tail_problem and wal.files:
        message += f"; {wal.tail_problem}"
    reached = 0
    if database:
        with tolerate(NotADatabase):  # rely on the WAL alone
            reached = find_readable(database).info.revision
    if reached > base.revision:
        message += f"; the database contains later writes, up to revision {reached}"
    # A restore renumbers the entries, so the revisions must also show that it is newer.
    seen = max(reached, highest_referenced_revision(wal))
    if base.entry > end and base.revision >= seen:
        raise newer_base_error(base.snapshot)
    hint = (
        "restoring this snapshot would lose writes that are still readable; pass a"
        f" newer snapshot as --base, or {BEST_EFFORT_HINT}"
    )
    return Refused(message, hint=hint, kind="log-does-not-reach")
