"""The ``snapshot.rebuild`` task: create a snapshot from a member's data directory.

``recovery.data_dir`` does the rebuilding. This module validates the arguments, bumps
the revision if clients may have seen writes that the result omits, and reports how far
the result can be trusted.
"""

from __future__ import annotations

import shlex
from pathlib import Path

from etcdops.errors import Refused, UsageError
from etcdops.formats.etcd.releases import BUMP
from etcdops.formats.etcd_state.snapshots import alarms_in
from etcdops.formats.etcd_state.state import NOSPACE
from etcdops.output import Reporter, count
from etcdops.recovery.data_dir.files import member_directory
from etcdops.recovery.data_dir.rebuild import RebuildResult, rebuild
from etcdops.recovery.data_dir.repeat_restore import restore_again
from etcdops.recovery.data_dir.salvage import SalvageResult, salvage
from etcdops.recovery.data_dir.source import (
    DataDirFlags,
    DataDirSource,
    open_source,
    parse_path_argument,
)
from etcdops.recovery.data_dir.wal_scan import ScannedWal
from etcdops.recovery.replay.etcd_locator import EtcdFailed, ReplaySite
from etcdops.recovery.replay.etcd_replayer import SavedData
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.snapshots.snapshot_file import temporary_dir
from etcdops.remote.runs.run import Run
from etcdops.tasks.backup.output_file import new_snapshot_path, verify_and_move

KEEP_DATA_HINT = "keep the data directory until you have checked the restored cluster"


def rebuild_snapshot(
    run: Run,
    flags: DataDirFlags,
    to: str,
    revision: str | None,
    *,
    allow_damage: bool = False,
) -> None:
    target = new_snapshot_path(to)
    _check_target(target, parse_path_argument(flags.data, "--data"))
    target_revision = _parse_revision(revision)
    if target_revision and allow_damage:
        raise UsageError(
            "--allow-damage cannot be combined with --revision",
            hint="omit --revision for a best-effort snapshot of the latest state",
        )
    # Work next to the output file, because $TMPDIR may be too small.
    with temporary_dir(target.parent) as work:
        with open_source(run, flags, work) as source:
            result = (
                _best_effort(source)
                if allow_damage
                else rebuild(source, target_revision)
            )
        saved = result.saved
        site = source.locator.find(saved.release)
        is_bumped = bool(target_revision) or _may_be_behind_clients(result, source.wal)
        verify_and_move(
            _bump_revision(site, saved) if is_bumped else saved.path, target
        )
        tool = source.locator.restore_tool(site)
    ui = run.ui
    if isinstance(result, SalvageResult):
        _show_salvaged(ui, to, result)
    else:
        _show_rebuilt(ui, to, result, source.wal, target_revision)
    if len(source.wal.members) > 1 and not target_revision:
        ui.warn(
            "the cluster had other members, whose data directories may contain later"
            " writes"
        )
    _show_alarms(ui, target)
    if is_bumped:
        ui.result(
            f"the snapshot's revision was bumped to {saved.info.revision + BUMP} and"
            " its history marked as compacted, so that clients reload all their data"
        )
    ui.result(
        "to restore it, add the member's --name, --initial-cluster and"
        " --initial-advertise-peer-urls to this command; for kubeadm, k3s, RKE2 and"
        " Talos, see docs/rebuild.md#restore-the-result"
    )
    name = f"./{target}" if str(target).startswith("-") else str(target)
    ui.command(shlex.join([tool, "snapshot", "restore", name, "--data-dir=restored"]))


def _check_target(target: Path, data: Path) -> None:
    if target.resolve().is_relative_to(member_directory(data).resolve()):
        raise UsageError(
            f"{target} is inside the data directory, which must stay unchanged",
            hint="pass a different location as --to",
        )


def _parse_revision(text: str | None) -> int | None:
    if text is not None and not (text.isdecimal() and int(text)):
        raise UsageError(
            f"--revision must be a revision number, such as 4711, not {text!r}"
        )
    return int(text) if text else None


def _best_effort(source: DataDirSource) -> RebuildResult | SalvageResult:
    """Try an exact replay, and salvage instead if it fails or omits readable writes."""
    try:
        result = rebuild(source, None)
    except Refused as refusal:
        source.locator.run.ui.warn(refusal.message)
        return salvage(source, None if refusal.kind == "data-differs" else source.base)
    if not _omits_readable_writes(result, source.wal):
        return result
    saved = result.saved
    name = f"the replay up to revision {saved.info.revision}"
    earlier = Snapshot(name, saved.path, saved.info, None)
    return salvage(source, source.base if result.findings else earlier)


def _omits_readable_writes(result: RebuildResult, wal: ScannedWal) -> bool:
    saved = result.saved
    is_behind_database = result.comparison.reached > saved.info.revision
    return is_behind_database or saved.last_entry < wal.last or bool(result.findings)


def _may_be_behind_clients(
    result: RebuildResult | SalvageResult, wal: ScannedWal
) -> bool:
    """Return whether a client may have seen a write that is missing from the result."""
    if isinstance(result, SalvageResult):
        return True
    return bool(result.doubts or _lost_writes(result, wal)) or len(wal.members) > 1


def _bump_revision(site: ReplaySite, saved: SavedData) -> Path:
    """Return a copy of the snapshot with a bumped revision.

    The bump has to be in the file, because k3s, RKE2 and Talos restore without
    --bump-revision.
    """
    info = saved.info
    expected = info.revision + BUMP
    snapshot = Snapshot("the result", saved.path, info, None)
    bumped = restore_again(site, snapshot, "raised.db", expected - info.stored_revision)
    if (bumped.info.revision, bumped.info.compact_revision) != (expected, expected):
        raise EtcdFailed(
            f"{site}: bumped the revision to {bumped.info.revision} instead of"
            f" {expected}",
            hint="pass a different etcd release as --etcd",
        )
    return bumped.path


def _show_salvaged(ui: Reporter, to: str, result: SalvageResult) -> None:
    saved = result.saved
    ui.result(
        f"{to}: revision {saved.info.revision}, {count(saved.keys, 'key')}, from the"
        f" readable data, written by etcd {saved.release} (incomplete)"
    )
    ui.warn(
        "the result is incomplete: it is pieced together from the data that was"
        " readable, and the cluster may never have been in exactly this state;"
        f" {KEEP_DATA_HINT}"
    )
    for loss in result.losses:
        ui.warn(loss)


def _show_rebuilt(
    ui: Reporter,
    to: str,
    result: RebuildResult,
    wal: ScannedWal,
    target_revision: int | None,
) -> None:
    saved = result.saved
    label = " (unconfirmed)" if result.doubts else ""
    ui.result(
        f"{to}: revision {saved.info.revision}, {count(saved.keys, 'key')}, from"
        f" {result.start}, written by etcd {saved.release}{label}"
    )
    _show_confirmation(ui, result)
    _show_uncommitted(ui, result, wal)
    if target_revision:
        ui.result(
            f"all writes after revision {target_revision} are omitted, as requested"
        )
        return
    if lost := _lost_writes(result, wal):
        ui.warn(lost)
    elif not result.doubts:
        ui.result(
            "nothing is lost from the WAL: the result includes it up to its last entry,"
            f" {wal.last}"
        )
    if _omits_readable_writes(result, wal):
        ui.warn(
            "the data directory contains readable writes that appear to be missing from"
            " this result; to include them in a best-effort snapshot, add"
            " --allow-damage"
        )


def _show_confirmation(ui: Reporter, result: RebuildResult) -> None:
    comparison = result.comparison
    if result.disagreement:
        ui.warn(result.disagreement)
    if comparison.different:
        ui.warn(
            "the database differs from the result in"
            f" {count(comparison.different, 'record')}, starting at revision"
            f" {comparison.first_different}"
        )
    if result.doubts:
        ui.warn(
            f"the result is unconfirmed: {'; '.join(result.doubts)}; {KEEP_DATA_HINT}"
        )
    elif result.confirming_start:
        ui.result(
            f"confirmed: replaying from {result.confirming_start} produces the same"
            " keys, leases, users and roles"
        )
    elif comparison.equal:
        ui.result(
            f"confirmed by {count(comparison.equal, 'matching record')} in the"
            f" database, up to revision {comparison.last_equal}"
        )
    else:
        ui.result(
            "confirmed by checksums only: the database has no records to compare with"
        )


def _show_uncommitted(ui: Reporter, result: RebuildResult, wal: ScannedWal) -> None:
    revision = result.saved.info.revision
    if revision == result.committed:
        return
    text = (
        f"the WAL does not record that the writes after revision {result.committed}"
        " were committed, so their clients may not have received a response; the result"
        " includes them"
    )
    if len(wal.members) > 1:
        text += ", although a new leader may have dropped them"
    ui.warn(f"{text}; --revision={result.committed} omits them")


def _lost_writes(result: RebuildResult, wal: ScannedWal) -> str:
    """Return a warning about later writes that the result may be missing, or ''."""
    revision = result.saved.info.revision
    reached = result.comparison.reached
    trouble = wal.problem_after(result.saved.last_entry)
    if reached > revision:
        return (
            f"the writes from revision {revision + 1} to at least {reached} are lost:"
            f" {trouble or 'the WAL ends before the database does'}"
        )
    if trouble:
        return f"writes after revision {revision} may be lost: {trouble}"
    if wal.is_torn:
        return (
            "the last record of the WAL was only partly written and is omitted; if a"
            " power cut caused this, the write was never acknowledged to a client"
        )
    return ""


def _show_alarms(ui: Reporter, snapshot: Path) -> None:
    kinds = {kind for _, kind in alarms_in(snapshot)}
    for kind in sorted(kinds):
        ui.warn(
            f"the snapshot contains a {'NOSPACE' if kind == NOSPACE else 'CORRUPT'}"
            " alarm, which blocks writes; after the restore, fix its cause, then run:"
            " `etcdctl alarm disarm`"
        )
