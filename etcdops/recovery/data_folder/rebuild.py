"""Lets a real etcd make a snapshot from a data folder, and checks it."""

from __future__ import annotations

from dataclasses import dataclass, field, replace

from etcdops.errors import DamagedData, Refused
from etcdops.recovery.data_folder.comparison import (
    RecordComparison,
    compare,
    have_same_state,
)
from etcdops.recovery.data_folder.folder_plan import plan_folder
from etcdops.recovery.data_folder.source import FolderSource
from etcdops.recovery.data_folder.starts import OWN_DATABASE, ReplayStart
from etcdops.recovery.plan.recovery_target import END
from etcdops.recovery.replay import replay
from etcdops.recovery.replay.by_etcd import EtcdReplayer, SavedData
from etcdops.recovery.replay.replay import WalReplay
from etcdops.recovery.replay.rewind import LEASE_SECONDS, rewind
from etcdops.recovery.replay.sites import EtcdFailed
from etcdops.recovery.store.witnesses import Contradiction


@dataclass(frozen=True)
class Rebuilt:
    """``committed``: the revision up to which all entries are known to be committed.

    ``comparison``: with the folder's own database, unless that is the ``start``.
    ``same_from``: another start that leads to the same state.
    """

    saved: SavedData
    start: ReplayStart
    committed: int
    comparison: RecordComparison = field(default_factory=RecordComparison)
    same_from: ReplayStart | None = None

    @property
    def unproven(self) -> str:
        """That of its start, unless the database has the same writes after it."""
        is_confirmed = self.comparison.last_equal > self.start.revision
        return "" if is_confirmed else self.start.unproven


def rebuild(source: FolderSource, revision: int | None) -> Rebuilt:
    """The cluster right after ``revision``, or as far as the WAL leads."""
    wanted = revision or END
    plan = plan_folder(source.starts, source.wal, wanted)
    reached = 0
    if plan.to_replay:
        result = _from_best(source, plan.to_replay, wanted)
        reached = result.saved.info.revision
        if revision in (None, reached):
            return result
    if plan.to_rewind:
        return _rewind(source, plan.to_rewind[0], wanted)
    if reached:
        why = source.wal.trouble_after(result.saved.last_entry) or "it ends there"
        raise Refused(
            f"the WAL leads only to revision {reached}, not to {wanted}: {why}",
            hint="name a lower --revision, or none",
            kind="log-does-not-reach",
        )
    raise Refused(
        f"revision {wanted} is from before {source.starts[-1]}, whose history no longer"
        " has it",
        hint="name a snapshot from before that revision with --base",
        kind="no-earlier-backup",
    )


def _from_best(source: FolderSource, starts: list[ReplayStart], wanted: int) -> Rebuilt:
    """A database has no checksums. So its keys count as whole only if another start
    that leads as far, if there is one, leads to the same."""
    best = source.furthest(starts)
    proven = [start for start in starts[1:] if not start.unproven]
    other = source.furthest(proven or starts)
    reach = source.wal.reach_from
    can_be_checked = other != best and reach(other.entry) == reach(best.entry)
    if not (best.is_own_database and can_be_checked):
        return _replay(source, best, wanted)
    try:
        check = _replay(source, other, wanted)
    except EtcdFailed as error:  # it may need an older release, or more space
        source.sites.run.ui.warn(f"no comparison with {other}: {error.message}")
        return _replay(source, best, wanted)
    why = f"it differs from what {other} leads to"
    if not check.comparison.different:
        try:
            result = _replay(source, best, wanted)
        except (EtcdFailed, DamagedData, Contradiction) as error:
            why = error.message
        else:
            if have_same_state(result.saved, check.saved):
                return replace(result, same_from=other)
    source.sites.run.ui.warn(f"{OWN_DATABASE} is not used: {why}")
    return check


def _replay(source: FolderSource, start: ReplayStart, wanted: int) -> Rebuilt:
    sites = source.sites
    target = sites.work / f"from-{source.starts.index(start)}.db"
    last_committed = min(source.wal.committed, source.wal.reach_from(start.entry))

    def save(wal: WalReplay[EtcdReplayer]) -> Rebuilt:
        # No entry makes more than one revision, so these steps stop in time.
        for _ in range(start.entry, last_committed):
            steps = min(wanted - wal.revision, last_committed + 1 - wal.next_entry)
            if steps <= 0:
                break
            wal.go_to(0, wal.next_entry - 1 + steps)
        committed = wal.revision
        wal.go_to(wanted)
        saved = replace(wal.replayer.save(target), last_entry=wal.next_entry - 1)
        return Rebuilt(saved, start, committed)

    sites.run.ui.step(f"Replay from {start}")
    try:
        result = replay.by_etcd(sites, start.recording(source.wal), save)
    except Contradiction as contradiction:
        contradiction.hint = "name the release that has written the data with --etcd"
        raise
    return _compared(source, result)


def _rewind(source: FolderSource, start: ReplayStart, revision: int) -> Rebuilt:
    assert start.snapshot
    ui = source.sites.run.ui
    ui.step(f"Go back in the history of {start}")
    release = start.release(source.wal)
    saved, leased = rewind(source.sites, start.snapshot, revision, release)
    ui.warn(
        f"users, roles and leases are those of revision {start.revision}: only keys"
        " have a history, and no WAL leads there from an earlier snapshot"
    )
    if leased:
        ui.warn(
            f"the leases of {leased:,} keys had ended, and get {LEASE_SECONDS} s again"
        )
    return _compared(source, Rebuilt(saved, start, revision))


def _compared(source: FolderSource, result: Rebuilt) -> Rebuilt:
    if result.start.is_own_database:
        return result
    comparison = compare(result.saved, source.database)
    result = replace(result, comparison=comparison)
    if comparison.contradicts or (comparison.different and result.unproven):
        hint = (
            "name a snapshot of this cluster with --base, and its release with --etcd"
        )
        if not result.start.unproven:
            hint += (
                "; if that database is what is wrong, leave it out of a copy of the"
                " folder"
            )
        raise Refused(
            f"{result.start} leads to other keys than the member had: from revision"
            f" {comparison.first_different} on, {comparison.different:,} records in"
            f" {OWN_DATABASE} differ, and {source.wal}",
            hint=hint,
            kind="data-differs",
        )
    return result
