"""The part of a test restore that tests the WAL archive."""

from dataclasses import replace
from typing import Any

from etcdops.errors import Refused
from etcdops.recovery.execution.executor import Executor
from etcdops.recovery.execution.plan_replay import PlanReplay, witness_of
from etcdops.recovery.plan.catalog import Catalog
from etcdops.recovery.plan.planner import Plan
from etcdops.recovery.plan.recovery_target import AtPoint, RecoveryPoint
from etcdops.recovery.replay.etcd_replayer import EtcdReplayer
from etcdops.recovery.replay.replay import WalReplay
from etcdops.recovery.repository.find import Backups
from etcdops.recovery.repository.scrub import check_files
from etcdops.recovery.repository.store_health import REPAIR_HINT
from etcdops.recovery.repository.unreadable_files import bases_for_current_key
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.snapshots.snapshot_ref import Latest
from etcdops.recovery.store.archive.file_names import STOP, ArchiveFile, ranges_of
from etcdops.recovery.store.manifest import Manifest


def drill_archive(backups: Backups, snapshot: Snapshot) -> dict[str, Any] | None:
    """Test the WAL archive of the snapshot's timeline.

    First read every segment. Then replay the WAL between two consecutive backups, and
    compare the resulting keys with the later one. That is ``snapshot`` itself, or else
    the last backup before it that the archive covers. If ``snapshot`` is the newest
    backup, also replay to the end of the archive. Like a restore, never replay from a
    disputed backup.

    Return how far the replay got, for --json, or None if the snapshot has no manifest
    or the archive covers no suitable backup.
    """
    manifest = snapshot.manifest
    if not manifest:
        return None
    executor = Executor.of_store(backups, manifest.cluster_id).without_disputed()
    timeline = executor.catalog.timeline(manifest.cluster_id)
    segments = [file for file in timeline.archive if file.kind != STOP]
    damaged = check_files(backups.repository, segments, executor.catalog)
    _refuse_damage([*damaged.values()])
    bases = _testable_bases(executor.catalog, manifest)
    eligible_bases = [base for base in bases if base.taken <= manifest.taken]
    is_newest = eligible_bases == bases
    covered = _last_covered(segments, eligible_bases)
    if not covered:
        if segments and bases and is_newest:
            # Nothing can be replayed, but the planner refuses if later writes are lost.
            executor.plan(Latest(timeline.id))
        return None
    *earlier, later = covered[-2:]
    result = {"from": later.name, "same_keys_as": None, "revision": later.revision}

    def compare(plan: Plan) -> None:
        second = (
            snapshot  # the replay shows whether its data is right
            if later.disputed
            else executor.snapshot_after(only_later, later.revision)
        )
        replay = PlanReplay(executor, plan, second)

        def work(wal: WalReplay[EtcdReplayer]) -> None:
            replay.advance_to_end(wal)
            result["from"] = wal.origin
            if second and wal.compare(second):
                result["same_keys_as"] = later.name

        replay.replay_with_etcd(work)

    def replay_to_end(plan: Plan) -> None:
        replay = PlanReplay(executor, plan)

        def work(wal: WalReplay[EtcdReplayer]) -> int:
            replay.advance_to_end(wal)
            replay.confirm(wal)
            return wal.revision

        if plan.replays:
            result["revision"] = replay.replay_with_etcd(work)

    only_later = replace(timeline, backups=[later])
    if earlier:
        point = RecoveryPoint(later.revision, entry=witness_of(later).entry)
        target = AtPoint(replace(timeline, backups=earlier), point)
        with executor.attempt():
            compare(executor.plan(target))
        _refuse_skipped_files(executor)
    if is_newest:
        with executor.attempt():
            replay_to_end(executor.plan(Latest(timeline.id)))
        _refuse_skipped_files(executor)
    return result


def _testable_bases(catalog: Catalog, tested: Manifest) -> list[Manifest]:
    """Return the undisputed bases for the current age key, and ``tested`` itself.

    ``status`` reports the backups for other keys.
    """
    return [
        base
        for base in bases_for_current_key(catalog, tested.cluster_id)
        if not base.disputed or base.name == tested.name
    ]


def _last_covered(segments: list[ArchiveFile], bases: list[Manifest]) -> list[Manifest]:
    """Return the bases in the last gapless range that a replay can start in."""
    for wal in reversed(ranges_of(segments, bases)):
        if not all(base.disputed for base in wal.bases):
            return list(wal.bases)
    return []


def _refuse_skipped_files(executor: Executor) -> None:
    """Fail if a file was unreadable, although a real restore would work around it."""
    reasons = executor.damage.without(executor.stored.disputed).reasons
    if reasons and executor.no_access:
        raise executor.no_access
    _refuse_damage(reasons)


def _refuse_damage(reasons: list[str]) -> None:
    if reasons:
        raise Refused(
            "; ".join(reasons[:3]), hint=REPAIR_HINT, kind="stored-log-broken"
        )
