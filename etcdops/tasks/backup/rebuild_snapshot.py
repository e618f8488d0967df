"""snapshot.rebuild: makes a snapshot from a member's data directory."""

from __future__ import annotations

import shlex
from pathlib import Path

from etcdops.errors import Refused, UsageError
from etcdops.formats.etcd.releases import BUMP
from etcdops.formats.etcd_state.snapshots import alarms_in
from etcdops.formats.etcd_state.state import NOSPACE
from etcdops.output import Reporter, count
from etcdops.recovery.data_dir.files import member_directory
from etcdops.recovery.data_dir.rebuild import Rebuilt, rebuild
from etcdops.recovery.data_dir.repeat_restore import restore_again
from etcdops.recovery.data_dir.salvage import Salvaged, salvage
from etcdops.recovery.data_dir.source import (
    FolderFlags,
    FolderSource,
    open_source,
    typed_path,
)
from etcdops.recovery.data_dir.wal_scan import FolderWal
from etcdops.recovery.replay.etcd_locator import EtcdFailed, Site
from etcdops.recovery.replay.etcd_replayer import SavedData
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.snapshots.snapshot_file import temporary_folder
from etcdops.remote.runs.run import Run
from etcdops.tasks.backup.output_file import new_snapshot_path, put_in_place

KEEP_DATA = "keep the data directory until you have checked the restored cluster"


def rebuild_snapshot(
    run: Run,
    flags: FolderFlags,
    to: str,
    revision: str | None,
    *,
    allow_damage: bool = False,
) -> None:
    target = new_snapshot_path(to)
    _check_target(target, typed_path(flags.data, "--data"))
    wanted = _parse_revision(revision)
    if wanted and allow_damage:
        raise UsageError(
            "--allow-damage cannot stop at a revision",
            hint="omit --revision for a best-effort snapshot of the latest state",
        )
    # on the disk of the result, because $TMPDIR may be small
    with temporary_folder(target.parent) as work:
        with open_source(run, flags, work) as source:
            result = _best_effort(source) if allow_damage else rebuild(source, wanted)
        saved = result.saved
        site = source.sites.find(saved.release)
        is_raised = bool(wanted) or _may_have_gone_back(result, source.wal)
        put_in_place(_raise_revision(site, saved) if is_raised else saved.path, target)
        tool = source.sites.restore_tool(site)
    ui = run.ui
    if isinstance(result, Salvaged):
        _show_salvaged(ui, to, result)
    else:
        _show_rebuilt(ui, to, result, source.wal, wanted)
    if len(source.wal.members) > 1 and not wanted:
        ui.warn("the cluster had other members, and these may have later writes")
    _show_alarms(ui, target)
    if is_raised:
        ui.result(
            f"the file's revision is raised to {saved.info.revision + BUMP} and its"
            " history is marked as compacted, so that clients read everything again"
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
            f"{target} is in the data directory, which must stay unchanged",
            hint="pass a different location as --to",
        )


def _parse_revision(text: str | None) -> int | None:
    if text is not None and not (text.isdecimal() and int(text)):
        raise UsageError(
            f"--revision is the number of a revision, such as 4711, not {text!r}"
        )
    return int(text) if text else None


def _best_effort(source: FolderSource) -> Rebuilt | Salvaged:
    """Prefer an exact replay, unless it omits writes that are still readable."""
    try:
        result = rebuild(source, None)
    except Refused as refusal:
        source.sites.run.ui.warn(refusal.message)
        return salvage(source, None if refusal.kind == "data-differs" else source.base)
    if not _omits_readable_writes(result, source.wal):
        return result
    saved = result.saved
    name = f"the replay up to revision {saved.info.revision}"
    earlier = Snapshot(name, saved.path, saved.info, None)
    return salvage(source, source.base if result.findings else earlier)


def _omits_readable_writes(result: Rebuilt, wal: FolderWal) -> bool:
    saved = result.saved
    is_behind_database = result.comparison.reached > saved.info.revision
    return is_behind_database or saved.last_entry < wal.last or bool(result.findings)


def _may_have_gone_back(result: Rebuilt | Salvaged, wal: FolderWal) -> bool:
    """Return whether a client may have seen something that the result does not have."""
    if isinstance(result, Salvaged):
        return True
    return bool(result.doubts or _lost_writes(result, wal)) or len(wal.members) > 1


def _raise_revision(site: Site, saved: SavedData) -> Path:
    """Return a copy with a bumped revision. k3s, RKE2 and Talos restore without one."""
    info = saved.info
    expected = info.revision + BUMP
    snapshot = Snapshot("the result", saved.path, info, None)
    raised = restore_again(site, snapshot, "raised.db", expected - info.stored_revision)
    if (raised.info.revision, raised.info.compact_revision) != (expected, expected):
        raise EtcdFailed(
            f"{site}: raised the revision to {raised.info.revision}, not {expected}",
            hint="pass a different release as --etcd",
        )
    return raised.path


def _show_salvaged(ui: Reporter, to: str, result: Salvaged) -> None:
    saved = result.saved
    ui.result(
        f"{to}: revision {saved.info.revision}, {count(saved.keys, 'key')}, from the"
        f" readable data, written by etcd {saved.release} (incomplete)"
    )
    ui.warn(
        "the result is incomplete: it combines what could be read, and the cluster may"
        f" never have been in exactly this state; {KEEP_DATA}"
    )
    for loss in result.losses:
        ui.warn(loss)


def _show_rebuilt(
    ui: Reporter, to: str, result: Rebuilt, wal: FolderWal, wanted: int | None
) -> None:
    saved = result.saved
    label = " (unconfirmed)" if result.doubts else ""
    ui.result(
        f"{to}: revision {saved.info.revision}, {count(saved.keys, 'key')}, from"
        f" {result.start}, written by etcd {saved.release}{label}"
    )
    _show_confirmation(ui, result)
    _show_uncommitted(ui, result, wal)
    if wanted:
        ui.result(f"all writes after revision {wanted} are omitted, as requested")
        return
    if lost := _lost_writes(result, wal):
        ui.warn(lost)
    elif not result.doubts:
        ui.result(f"nothing is lost that the WAL has, up to its last entry, {wal.last}")
    if _omits_readable_writes(result, wal):
        ui.warn(
            "the data directory has readable writes that this result seems to lack; to"
            " include them in a best-effort snapshot, add --allow-damage"
        )


def _show_confirmation(ui: Reporter, result: Rebuilt) -> None:
    comparison = result.comparison
    if result.disagreement:
        ui.warn(result.disagreement)
    if comparison.different:
        ui.warn(
            f"the database differs from the result in"
            f" {count(comparison.different, 'record')}, first at revision"
            f" {comparison.first_different}"
        )
    if result.doubts:
        ui.warn(f"the result is unconfirmed: {'; '.join(result.doubts)}; {KEEP_DATA}")
    elif result.same_from:
        ui.result(
            f"confirmed: {result.same_from} leads to the same keys, leases, users and"
            " roles"
        )
    elif comparison.equal:
        ui.result(
            f"confirmed by {count(comparison.equal, 'record')} that the database still"
            f" has, up to revision {comparison.last_equal}"
        )
    else:
        ui.result(
            "confirmed by checksums only: the database has no record to compare with"
        )


def _show_uncommitted(ui: Reporter, result: Rebuilt, wal: FolderWal) -> None:
    revision = result.saved.info.revision
    if revision == result.committed:
        return
    text = (
        f"the WAL does not record that the writes after revision {result.committed}"
        " were committed, so their clients may not have received a response; they are"
        " included"
    )
    if len(wal.members) > 1:
        text += ", although a new leader may have dropped them"
    ui.warn(f"{text}; --revision={result.committed} leaves them out")


def _lost_writes(result: Rebuilt, wal: FolderWal) -> str:
    """Describe the writes that may be missing after the result, or return ''."""
    revision = result.saved.info.revision
    reached = result.comparison.reached
    trouble = wal.trouble_after(result.saved.last_entry)
    if reached > revision:
        return (
            f"the writes of revisions {revision + 1} to at least {reached} are lost:"
            f" {trouble or 'the WAL ends before the database'}"
        )
    if trouble:
        return f"writes after revision {revision} may be lost: {trouble}"
    if wal.is_torn:
        return (
            "the last record of the WAL was only partly written, and is omitted; after"
            " a power cut, no client was told that it is stored"
        )
    return ""


def _show_alarms(ui: Reporter, snapshot: Path) -> None:
    kinds = {kind for _, kind in alarms_in(snapshot)}
    for kind in sorted(kinds):
        ui.warn(
            f"the alarm {'NOSPACE' if kind == NOSPACE else 'CORRUPT'} is part of the"
            " snapshot, and blocks all writes; after the restore, remove its cause,"
            " then run: `etcdctl alarm disarm`"
        )
