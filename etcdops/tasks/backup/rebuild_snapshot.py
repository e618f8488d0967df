"""snapshot.rebuild: makes a snapshot from a member's data folder, and says what it
has."""

from __future__ import annotations

import shlex
from pathlib import Path

from etcdops.errors import UsageError
from etcdops.formats.etcd.releases import can_bump_revision, restore_tool
from etcdops.formats.etcd_state.snapshots import alarms_in
from etcdops.formats.etcd_state.state import NOSPACE
from etcdops.output import Reporter, count
from etcdops.recovery.data_folder.folder_wal import FolderWal
from etcdops.recovery.data_folder.rebuild import Rebuilt, rebuild
from etcdops.recovery.data_folder.restored_base import BUMP_FLAGS
from etcdops.recovery.data_folder.source import FolderFlags, open_source, typed_path
from etcdops.recovery.snapshots.snapshot_file import temporary_folder
from etcdops.remote.runs.run import Run
from etcdops.tasks.backup.new_file import new_snapshot_path, put_in_place


def rebuild_snapshot(
    run: Run, flags: FolderFlags, to: str, revision: str | None
) -> None:
    target = new_snapshot_path(to)
    _check_target(target, typed_path(flags.data, "--data"))
    wanted = _parse_revision(revision)
    # on the disk of the result, because $TMPDIR may be small
    with temporary_folder(target.parent) as work:
        with open_source(run, flags, work) as source:
            result = rebuild(source, wanted)
        put_in_place(result.saved.path, target)
    ui = run.ui
    saved = result.saved
    ui.result(
        f"{to}: revision {saved.info.revision}, {count(saved.keys, 'key')}, from"
        f" {result.start}, written by etcd {saved.release}"
    )
    _show_confirmation(ui, result)
    _show_uncommitted(ui, result, source.wal)
    if wanted:
        ui.result(f"all writes after revision {wanted} are left out, as you have asked")
    has_gone_back = bool(wanted) or _show_losses(ui, result, source.wal)
    _show_alarms(ui, target)
    ui.result(
        "to restore it, add the member's --name, --initial-cluster and"
        " --initial-advertise-peer-urls to this command; for kubeadm, k3s, RKE2 and"
        " Talos, see docs/rebuild.md#restore-the-result"
    )
    ui.command(_restore_command(target, saved.release, has_gone_back))


def _check_target(target: Path, data: Path) -> None:
    if target.resolve().is_relative_to(data.resolve()):
        raise UsageError(
            f"{target} is in the data folder, which stays unchanged",
            hint="name another place with --to",
        )


def _parse_revision(text: str | None) -> int | None:
    if text is not None and not (text.isdecimal() and int(text)):
        raise UsageError(
            f"--revision is the number of a revision, such as 4711, not {text!r}"
        )
    return int(text) if text else None


def _show_confirmation(ui: Reporter, result: Rebuilt) -> None:
    comparison = result.comparison
    if result.unproven:
        ui.warn(
            f"keep the folder, and check the result: it is unproven {result.unproven}"
        )
    elif result.same_from:
        ui.result(f"confirmed: {result.same_from} leads to the same keys")
    elif comparison.equal:
        ui.result(
            f"confirmed by {count(comparison.equal, 'record')} that the folder's"
            f" database still has, up to revision {comparison.last_equal}"
        )
    elif result.start.is_own_database:
        ui.warn(
            "nothing confirms the result: a database has no checksums, so a changed"
            " byte in a value would go unnoticed; a --base that this cluster has made"
            " would show that"
        )
    else:
        ui.warn(
            "nothing confirms the result: the folder's database has no record to"
            " compare it with"
        )
    if comparison.different:
        ui.warn(
            f"the folder's database differs in {count(comparison.different, 'record')},"
            f" first at revision {comparison.first_different}; that counts as its"
            " damage"
        )


def _show_uncommitted(ui: Reporter, result: Rebuilt, wal: FolderWal) -> None:
    revision = result.saved.info.revision
    if revision == result.committed:
        return
    text = (
        f"the WAL does not say that the writes after revision {result.committed} were"
        " committed, so their clients may have got no answer; they are included"
    )
    if len(wal.members) > 1:
        text += ", although a new leader may have dropped them"
    ui.warn(f"{text}; --revision={result.committed} leaves them out")


def _show_losses(ui: Reporter, result: Rebuilt, wal: FolderWal) -> bool:
    """Returns whether writes may be lost."""
    revision = result.saved.info.revision
    reached = result.comparison.reached
    trouble = wal.trouble_after(result.saved.last_entry)
    if reached > revision:
        ui.warn(
            f"the writes of the revisions {revision + 1} to at least {reached} are"
            f" lost: {trouble or 'the WAL ends before the database'}; this reads what"
            " is left of them: `inv get '' --prefix --snapshot=FOLDER/member/snap/db"
            " --allow-damage`"
        )
    elif trouble:
        ui.warn(f"writes after revision {revision} may be lost: {trouble}")
    elif wal.is_torn:
        ui.warn(
            "the last record of the WAL is incomplete, and left out; after a power cut,"
            " no client was told that it is stored"
        )
    elif not result.unproven:
        ui.result(f"nothing is lost that the WAL has, up to its last entry, {wal.last}")
    if len(wal.members) > 1:
        ui.warn("the cluster had other members, and these may have later writes")
    is_in_doubt = bool(trouble or result.unproven) or wal.is_torn
    return reached > revision or is_in_doubt or len(wal.members) > 1


def _show_alarms(ui: Reporter, snapshot: Path) -> None:
    kinds = {kind for _, kind in alarms_in(snapshot)}
    for kind in sorted(kinds):
        ui.warn(
            f"the alarm {'NOSPACE' if kind == NOSPACE else 'CORRUPT'} comes with the"
            " snapshot, and nobody can write until it is ended: after the restore,"
            " remove its cause, and run etcdctl alarm disarm"
        )


def _restore_command(file: Path, release: str, has_gone_back: bool) -> str:
    tool = restore_tool(release)
    bump = BUMP_FLAGS if has_gone_back and can_bump_revision(release) else ()
    name = f"./{file}" if str(file).startswith("-") else str(file)
    return shlex.join([tool, "snapshot", "restore", name, "--data-dir=restored", *bump])
