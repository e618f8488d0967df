"""snapshot.changes for a snapshot file or a data folder, without config.yaml."""

from __future__ import annotations

import shlex
from dataclasses import replace
from pathlib import Path

from etcdops.atomic_file import file_errors
from etcdops.errors import UsageError
from etcdops.formats.etcd.key_format import as_argument
from etcdops.formats.etcd_files.change_groups import Group
from etcdops.formats.etcd_files.read_keys import read_changes
from etcdops.formats.kubernetes.deletions import Deletion
from etcdops.program_name import with_typed_name
from etcdops.recovery.data_dir.files import has_wal, members_in
from etcdops.recovery.data_dir.rebuild import start_for_history
from etcdops.recovery.data_dir.source import FolderFlags, open_source, typed_path
from etcdops.recovery.execution.open_snapshot import open_snapshot, plain_file
from etcdops.recovery.plan.recovery_target import END, Wanted
from etcdops.recovery.replay import replay
from etcdops.recovery.replay.replay import Replayer, WalReplay
from etcdops.recovery.snapshots.snapshot_file import temporary_folder
from etcdops.recovery.snapshots.snapshot_ref import LocalFile, Stored
from etcdops.recovery.store import revision_times
from etcdops.recovery.store.manifest import manifest_path
from etcdops.remote.runs.run import Run
from etcdops.tasks.keys.history.collect_changes import (
    KeyFilter,
    Seen,
    seen_in_replay,
    sort_out,
)


def folder_flags(
    word: str | None, base: str | None, etcd: str | None
) -> FolderFlags | None:
    """None unless ``word`` names a data folder, or an archive of one."""
    if word:
        path = typed_path(word, "--snapshot")
        with file_errors(path, "read"):
            if has_wal(path) if path.is_file() else members_in(path):
                return FolderFlags(word, base, etcd)
    if base is not None or etcd is not None:
        raise UsageError("--base and --etcd work only with a data folder")
    return None


def foreign_file(run: Run, stored: Stored) -> LocalFile | None:
    """``stored``, if it is a file of which the store and the hosts know nothing."""
    file = plain_file(run, stored)
    is_backup = file and run.has_config and manifest_path(file.path).is_file()
    return None if is_backup else file


def seen_in_file(
    run: Run, file: LocalFile, since: Wanted | None, keys: KeyFilter
) -> Seen:
    with open_snapshot(run, file) as snapshot:
        info = snapshot.info
        known = revision_times.recorded(snapshot.manifest)
        after = max(
            since.revision_before(known) if since else 0, info.compact_revision or 0
        )
        groups, deletions = sort_out(read_changes(snapshot.path), keys, after)
    seen = Seen(
        snapshot.name, "", after, info.revision, groups, known, has_writers=False
    )
    return replace(seen, deletions=deletions)


def seen_in_folder(
    run: Run, flags: FolderFlags, since: Wanted | None, keys: KeyFilter
) -> Seen:
    with temporary_folder() as work, open_source(run, flags, work) as source:
        start = start_for_history(source)
        after = since.revision_before([]) if since else 0  # a WAL has no times

        def read(wal: WalReplay[Replayer]) -> Seen:
            seen = seen_in_replay(wal, END, after, keys, {}, None)
            if trouble := source.wal.trouble_after(wal.next_entry - 1):
                run.ui.warn(f"later changes may be missing: {trouble}")
            return replace(seen, name=Path(flags.data).name, is_current=False)

        if start.unproven:
            run.ui.warn(f"nothing verifies {start.unproven}")
        run.ui.step(f"Replay from {start}")
        seen = replay.to_look(source.sites, start.recording(source.wal), read)
    if start.snapshot and flags.base is None:
        run.ui.line("an earlier snapshot as --base shows older changes")
    return seen


def show_way_back(
    run: Run, source: FolderFlags | str, mistake: Group | None, before: int | None
) -> None:
    """``source`` is a data folder or a file. ``before``: the revision before the
    ``mistake``, if the history has it."""
    if not mistake or not before:
        return
    if isinstance(source, FolderFlags):
        run.ui.result(f"to make a snapshot from before revision {before + 1}:")
        flags = {"data": source.data, "base": source.base, "etcd": source.etcd}
        words = [f"--{name}={value}" for name, value in flags.items() if value]
        task = "inv snapshot.rebuild "
        given = f"{shlex.join(words)} --to=revision-{before}.db"
    else:
        run.ui.result(f"to read what was there before revision {before + 1}:")
        task = "inv get "
        given = f"{_keys_of(mistake)} --snapshot={shlex.quote(source)}"
    run.ui.command(f"{with_typed_name(task)}{given} --revision={before}")


def _keys_of(mistake: Group) -> str:
    if isinstance(mistake, Deletion) and mistake.target:
        return mistake.target.flags
    return as_argument(mistake.prefix) + ("" if mistake.is_single else " --prefix")
