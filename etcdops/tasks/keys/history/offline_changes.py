"""Run ``snapshot.changes`` on a snapshot file or a data directory.

Neither needs config.yaml or a running cluster.
"""

import shlex
from dataclasses import replace
from pathlib import Path

from etcdops import local_files
from etcdops.atomic_file import file_errors
from etcdops.errors import UsageError
from etcdops.formats.etcd.key_format import as_argument
from etcdops.formats.etcd_files.change_groups import ChangeGroup
from etcdops.formats.etcd_files.read_keys import read_changes
from etcdops.formats.kubernetes.deletions import Deletion
from etcdops.program_name import with_typed_name
from etcdops.recovery.data_dir.files import find_member_dirs, has_wal
from etcdops.recovery.data_dir.rebuild import start_for_history
from etcdops.recovery.data_dir.source import (
    DataDirFlags,
    open_source,
    parse_path_argument,
)
from etcdops.recovery.execution.open_snapshot import open_snapshot, plain_file
from etcdops.recovery.plan.recovery_target import END, PointTarget
from etcdops.recovery.replay import replay
from etcdops.recovery.replay.replay import Replayer, WalReplay
from etcdops.recovery.snapshots.snapshot_file import temporary_dir
from etcdops.recovery.snapshots.snapshot_ref import LocalFile, SnapshotRef
from etcdops.recovery.store import revision_times
from etcdops.recovery.store.manifest import manifest_path
from etcdops.remote.runs.run import Run
from etcdops.tasks.keys.history.collect_changes import (
    ChangeLog,
    KeyFilter,
    classify_changes,
    collect_from_replay,
)


def parse_data_dir_flags(
    argument: str | None, base: str | None, etcd: str | None
) -> DataDirFlags | None:
    """Return the flags if ``argument`` is a data directory or an archive of one."""
    if argument:
        path = parse_path_argument(argument, "--snapshot")
        with file_errors(path, "read"):
            if has_wal(path) if local_files.is_file(path) else find_member_dirs(path):
                return DataDirFlags(argument, base, etcd)
    if base is not None or etcd is not None:
        raise UsageError("--base and --etcd work only with a data directory")
    return None


def standalone_file(run: Run, stored: SnapshotRef) -> LocalFile | None:
    """Return ``stored`` if it is a local file to read without the store or hosts."""
    file = plain_file(run, stored)
    is_backup = (
        file and run.has_config and local_files.is_file(manifest_path(file.path))
    )
    return None if is_backup else file


def collect_from_file(
    run: Run, file: LocalFile, since: PointTarget | None, keys: KeyFilter
) -> ChangeLog:
    with open_snapshot(run, file) as snapshot:
        info = snapshot.info
        known = revision_times.from_backup(snapshot.manifest)
        after = max(
            since.revision_before(known) if since else 0, info.compact_revision or 0
        )
        groups, deletions = classify_changes(read_changes(snapshot.path), keys, after)
    change_log = ChangeLog(
        snapshot.name, "", after, info.revision, groups, known, has_writers=False
    )
    return replace(change_log, deletions=deletions)


def collect_from_data_dir(
    run: Run, flags: DataDirFlags, since: PointTarget | None, keys: KeyFilter
) -> ChangeLog:
    with temporary_dir() as work, open_source(run, flags, work) as source:
        start = start_for_history(source)
        after = since.revision_before([]) if since else 0  # a WAL has no times

        def read(wal: WalReplay[Replayer]) -> ChangeLog:
            change_log = collect_from_replay(wal, END, after, keys, {}, None)
            if trouble := source.wal.problem_after(wal.next_entry - 1):
                run.ui.warn(f"later changes may be missing: {trouble}")
            return replace(change_log, name=Path(flags.data).name, is_current=False)

        if start.unverified_assumption:
            run.ui.warn(f"could not verify {start.unverified_assumption}")
        run.ui.step(f"Replay from {start}")
        change_log = replay.replay_for_inspection(
            source.locator, start.replay_input(source.wal), read
        )
    if start.snapshot and flags.base is None:
        run.ui.line("to see older changes, pass an earlier snapshot as --base")
    return change_log


def show_undo_command(
    run: Run,
    source: DataDirFlags | str,
    suspect: ChangeGroup | None,
    before: int | None,
) -> None:
    """Print the command that recovers the state before ``suspect``.

    Args:
        source: The data directory or the snapshot file.
        before: The revision before ``suspect``, or None if the history starts later.
    """
    if not suspect or not before:
        return
    if isinstance(source, DataDirFlags):
        run.ui.result(f"to create a snapshot from before revision {before + 1}:")
        flags = {"data": source.data, "base": source.base, "etcd": source.etcd}
        options = [f"--{name}={value}" for name, value in flags.items() if value]
        task = "inv snapshot.rebuild "
        arguments = f"{shlex.join(options)} --to=revision-{before}.db"
    else:
        run.ui.result(f"to read what was there before revision {before + 1}:")
        task = "inv get "
        arguments = f"{_key_arguments(suspect)} --snapshot={shlex.quote(source)}"
    run.ui.command(f"{with_typed_name(task)}{arguments} --revision={before}")


def _key_arguments(suspect: ChangeGroup) -> str:
    if isinstance(suspect, Deletion) and suspect.target:
        return suspect.target.flags
    return as_argument(suspect.prefix) + ("" if suspect.is_single else " --prefix")
