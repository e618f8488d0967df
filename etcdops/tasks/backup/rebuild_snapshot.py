"""The ``snapshot.rebuild`` task: create a snapshot from a member's data directory.

``recovery.data_dir`` does the rebuilding. This module validates the arguments, bumps
the revision, and reports how far the result can be trusted.
"""

import shlex
from pathlib import Path

from etcdops.errors import NeedsAttention, Refused, UsageError
from etcdops.formats.etcd.releases import unused_revision
from etcdops.formats.etcd_files.wal import Position
from etcdops.formats.etcd_state.snapshots import alarms_in
from etcdops.formats.etcd_state.state import NOSPACE
from etcdops.output import Reporter, count
from etcdops.recovery.data_dir.files import member_directory
from etcdops.recovery.data_dir.local_etcd import restore_tool_path
from etcdops.recovery.data_dir.rebuild import NOT_COMPARED, RebuildResult, rebuild
from etcdops.recovery.data_dir.repeat_restore import restore_again
from etcdops.recovery.data_dir.salvage import SalvageResult, salvage
from etcdops.recovery.data_dir.source import (
    DataDirFlags,
    DataDirSource,
    open_source,
    parse_path_argument,
)
from etcdops.recovery.data_dir.start_points import newer_base_error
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
        if not target_revision:
            _require_not_behind(saved, source.base)
        site = source.locator.find(saved.release)
        now = run.now().timestamp()
        bumped_revision = unused_revision(saved.info.revision, now)
        verify_and_move(_bump_revision(site, saved, bumped_revision), target)
        tool = restore_tool_path(site, work)
        position = source.wal.end
        if isinstance(result, RebuildResult):
            position = result.position(source.wal)
    ui = run.ui
    if isinstance(result, SalvageResult):
        _show_salvaged(ui, to, result)
    else:
        _show_rebuilt(ui, to, result, source, target_revision)
    if not (target_revision or source.is_snapshot):
        _show_position(ui, position, source.member_count)
    _show_alarms(ui, target)
    ui.result(
        f"the snapshot's revision was bumped to {bumped_revision} and its history"
        " marked as compacted, so that clients reload all their data"
    )
    if bumped_revision > now * 1_000_000:
        ui.warn(
            "this machine's clock is behind the data's revision, so a second rebuild"
            " would reuse the same revisions; correct the clock before you repeat it"
        )
    ui.result(
        "to restore a single member, add its --name, --initial-cluster and"
        " --initial-advertise-peer-urls to this command; for several members, kubeadm,"
        " k3s, RKE2 and Talos, see docs/rebuild.md#restore-the-result"
    )
    name = f"./{target}" if str(target).startswith("-") else str(target)
    ui.command(shlex.join([tool, "snapshot", "restore", name, "--data-dir=restored"]))
    if isinstance(result, RebuildResult) and not allow_damage:
        _require_exact(to, result, source, target_revision)


def _require_exact(
    to: str, result: RebuildResult, source: DataDirSource, target_revision: int | None
) -> None:
    """Raise ``NeedsAttention`` if the result may be wrong or may have lost writes."""
    if result.doubts:
        raise NeedsAttention(f"{to} was written, but it is unconfirmed")
    is_short = _lost_writes(result, source) or _omits_readable_writes(
        result, source.wal
    )
    if is_short and not target_revision:
        raise NeedsAttention(f"{to} was written, but it may be missing writes")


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
    return salvage(source, source.base if _seems_incomplete(result) else earlier)


def _omits_readable_writes(result: RebuildResult, wal: ScannedWal) -> bool:
    saved = result.saved
    is_behind_database = result.comparison.reached > saved.info.revision
    return (
        is_behind_database or saved.last_entry < wal.last or _seems_incomplete(result)
    )


def _seems_incomplete(result: RebuildResult) -> bool:
    return bool(result.findings or result.start.hidden_keys)


def _require_not_behind(saved: SavedData, base: Snapshot | None) -> None:
    """Refuse a result that is older than --base, whatever their WAL entries suggest.

    A restore renumbers the entries, so only the result's revision can reveal this.
    """
    if base and base.info.revision > saved.info.revision:
        raise newer_base_error(base)


def _bump_revision(site: ReplaySite, saved: SavedData, expected: int) -> Path:
    """Return a copy of the snapshot at revision ``expected``, marked as compacted.

    Every result needs this, because a directory cannot show which writes clients saw
    after it was copied. The bump has to be in the file, because k3s, RKE2 and Talos
    restore without --bump-revision.
    """
    info = saved.info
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
    source: DataDirSource,
    target_revision: int | None,
) -> None:
    saved = result.saved
    label = " (unconfirmed)" if result.doubts else ""
    ui.result(
        f"{to}: revision {saved.info.revision}, {count(saved.keys, 'key')}, from"
        f" {result.start}, written by etcd {saved.release}{label}"
    )
    if source.is_snapshot:
        ui.result("confirmed: the snapshot's SHA-256 matches its content")
    else:
        _show_confirmation(ui, result)
    if source.member_count != 1:
        _show_uncommitted(ui, result)
    if target_revision:
        ui.result(
            f"all writes after revision {target_revision} are omitted, as requested"
        )
        return
    if lost := _lost_writes(result, source):
        ui.warn(lost)
    elif source.wal.is_torn:
        ui.warn(
            "the last record of the WAL was only partly written and is omitted; if a"
            " power cut caused this, the write was never acknowledged to a client"
        )
    elif not (result.doubts or source.is_snapshot):
        ui.result(
            "nothing is lost from the WAL, but it cannot show whether the cluster"
            " accepted writes after this directory was last used or copied"
        )
    if _omits_readable_writes(result, source.wal):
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
        doubts = "; ".join(result.doubts)
        if NOT_COMPARED in result.doubts:
            doubts += "; pass a snapshot as --base to check them"
        ui.warn(f"the result is unconfirmed: {doubts}; {KEEP_DATA_HINT}")
    elif result.is_in_step:
        ui.result(
            "confirmed against the WAL: the database shows no sign of damage, and"
            " matches the logged writes"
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


def _show_uncommitted(ui: Reporter, result: RebuildResult) -> None:
    """Warn about writes that the other members may never have accepted.

    Do not suggest omitting them: a WAL records a commit only with its next entry, so
    most such writes were acknowledged.
    """
    # etcd applies only committed entries to its database.
    committed = max(result.committed, result.comparison.last_equal)
    if result.saved.info.revision > committed:
        ui.warn(
            f"the WAL does not record that the writes after revision {committed} were"
            " committed; the result includes them, because they may have been"
            " acknowledged, but a later leader may have dropped them"
        )


def _show_position(ui: Reporter, position: Position, member_count: int) -> None:
    ui.result(f"last entry: term {position.term or 'unknown'}, index {position.index}")
    if member_count != 1:
        had = "had" if member_count else "may have had"
        ui.warn(
            f"the cluster {had} other members, whose data directories may contain later"
            " writes; rebuild each one, and use the result with the highest term, then"
            " the highest index, ranking incomplete results last"
        )


def _lost_writes(result: RebuildResult, source: DataDirSource) -> str:
    """Return a warning about later writes that the result may be missing, or ''."""
    if source.is_snapshot:
        return ""
    wal = source.wal
    revision = result.saved.info.revision
    reached = result.comparison.reached
    trouble = source.newer_snapshot or wal.problem_after(result.saved.last_entry)
    if reached > revision:
        return (
            f"the writes from revision {revision + 1} to at least {reached} are lost:"
            f" {trouble or 'the WAL ends before the database does'}"
        )
    if trouble:
        return f"writes after revision {revision} may be lost: {trouble}"
    return ""


def _show_alarms(ui: Reporter, snapshot: Path) -> None:
    kinds = {kind for _, kind in alarms_in(snapshot)}
    for kind in sorted(kinds):
        ui.warn(
            f"the snapshot contains a {'NOSPACE' if kind == NOSPACE else 'CORRUPT'}"
            " alarm, which blocks writes; after the restore, fix its cause, then run:"
            " `etcdctl alarm disarm`"
        )
