"""Read the earlier values of keys.

The source is the cluster's history, a backup, a WAL replay, or a file written by
``inv get PREFIX --prefix --json``.
"""

import json
from collections.abc import Callable, Iterable
from functools import partial
from itertools import takewhile
from pathlib import Path

from etcdops.atomic_file import file_errors
from etcdops.errors import OpsError, UsageError
from etcdops.formats.etcd import messages
from etcdops.formats.etcd.key_format import (
    KeyValue,
    as_argument,
    parse_key,
    range_end,
    to_single_line,
)
from etcdops.formats.etcd_files.read_keys import read_changes
from etcdops.output import MIB
from etcdops.recovery.execution.executor import Executor, history_includes
from etcdops.recovery.execution.latest import latest_backup
from etcdops.recovery.execution.plan_replay import PlanReplay
from etcdops.recovery.plan.planner import Plan
from etcdops.recovery.plan.recovery_target import (
    AtRevision,
    PointTarget,
    parse_point_target,
)
from etcdops.recovery.replay.replay import Replayer, WalReplay
from etcdops.recovery.repository import find
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.snapshots.snapshot_ref import Latest, SnapshotRef
from etcdops.remote.cluster.key_client import KeyClient
from etcdops.remote.runs.run import Run
from etcdops.tasks.keys.history.changes import (
    find_suspect_change,
    largest_changes,
    restore_keys_commands,
)
from etcdops.tasks.keys.history.collect_changes import KeyFilter, classify_changes
from etcdops.tasks.keys.key_tasks import may_be_binary, show_all, show_value

MAX_SIZE = 256 * MIB  # bytes of keys and values, which are all held in memory
OTHER_SOURCE_HINT = (
    "to use a different source, add --snapshot=NAME or --revision=N; to list both:"
    " `inv snapshot.list`; to see what happened to the keys: `inv snapshot.changes`"
)


def get_at(
    run: Run, key: str, at: str, revision: int, *, prefix: bool, in_hex: bool
) -> None:
    """Print the value that ``key`` had at the time ``at``.

    With ``prefix``, print all keys under ``key``. ``revision`` must be 0, because --at
    and --revision are mutually exclusive.
    """
    name = parse_key(key, in_hex)
    wanted = parse_point_target(run, None, at, str(revision) if revision else None)
    source, keys, _ = read_backup(run, "", wanted, name)
    if prefix:
        run.ui.line(f"from {source}")
        show_all(run, [keys[entry_key] for entry_key in sorted(keys)], in_hex=in_hex)
        return
    if name not in keys:
        raise OpsError(
            f"{source} has no key {to_single_line(name, in_hex)}",
            hint=f"`inv snapshot.changes {as_argument(name)}`",
        )
    run.ui.line(f"from {source}")
    entry = keys[name]
    revisions = {"mod_revision": entry.changed, "version": entry.version}
    show_value(run, key, entry.value, revisions, in_hex=in_hex)


def read_document(path: Path, in_hex: bool) -> dict[bytes, KeyValue]:
    """Read the keys in a file written by ``inv get PREFIX --prefix --json``."""
    with file_errors(path, "read"):
        content = path.read_bytes()
    try:
        pairs = json.loads(content)
        ambiguous = [pair for pair in pairs if may_be_binary(pair)]
    except ValueError, LookupError, TypeError:
        raise UsageError(
            f"{path}: is not the output of get PREFIX --prefix --json"
        ) from None
    if not in_hex and ambiguous:
        raise UsageError(
            f"{path}: may contain binary data",
            hint=(
                "export it again with --hex, and restore it with --hex; or, if"
                f' {ambiguous[0]["key"]!r} contains only text, add "text": true to'
                " it"
            ),
        )
    entries = [
        KeyValue(
            parse_key(pair["key"], in_hex),
            parse_key(pair["value"], in_hex),
            changed=0,
            lease=int(bool(pair.get("lease"))),
        )
        for pair in pairs
    ]
    return {entry.key: entry for entry in entries}


def read_history(
    client: KeyClient, prefix: bytes, revision: int
) -> dict[bytes, KeyValue] | None:
    """Read the keys at ``revision`` from the cluster; None if it was compacted."""
    try:
        return live_keys(client.read(prefix or b"\0", range_end(prefix), revision))
    except OpsError as error:
        if messages.IS_COMPACTED in error.message:
            return None
        if messages.IS_FUTURE_REVISION in error.message:
            raise UsageError(
                f"the cluster has not reached revision {revision} yet",
                hint="`inv status --json`",
            ) from None
        raise


def read_backup(
    run: Run,
    id_: str,
    source: SnapshotRef | PointTarget | None,
    prefix: bytes,
) -> tuple[str, dict[bytes, KeyValue], str]:
    """Read the keys under ``prefix`` from a backup or at a point in time.

    Args:
        id_: The cluster ID, if known.
        source: What to read; None means the latest backup.

    Returns:
        A description of the source, its keys, and a hint about other sources.
    """
    with find.open_backups(run, id_) as backups:
        return read_from(backups, source, prefix)


def read_from(
    backups: find.Backups,
    source: SnapshotRef | PointTarget | None,
    prefix: bytes,
    is_needed: Callable[[bytes], bool] = lambda key: True,
) -> tuple[str, dict[bytes, KeyValue], str]:
    """Read keys like ``read_backup``, from ``backups`` that are already open.

    ``is_needed`` further filters the keys under ``prefix``.
    """

    def collect(changes: Iterable[KeyValue]) -> dict[bytes, KeyValue]:
        matching = (change for change in changes if change.key.startswith(prefix))
        return live_keys(change for change in matching if is_needed(change.key))

    if isinstance(source, PointTarget):
        executor = Executor.with_hosts(backups)
        return *_keys_at(executor, source, prefix, collect), OTHER_SOURCE_HINT
    if not source or isinstance(source, Latest):
        backups.repository.require_store()
    if not (
        source
        or backups.repository.manifests()
        or any(backups.on_available_hosts.values())
    ):
        raise OpsError(
            f"{backups.store.where}: there is no backup",
            hint=(
                "to find the command that restores the keys from the cluster's own"
                f" history: `inv snapshot.changes {as_argument(prefix)}`"
            ),
        )
    if source and not isinstance(source, Latest):
        snapshot = backups.find(source)
    else:
        executor = Executor.of_store(backups)
        latest = latest_backup(executor)
        if not latest.disputed:
            with executor.attempt():
                snapshot = executor.fetch(latest)
        # Fall back to an older backup plus the WAL.
        if executor.damage.files or latest.disputed:
            same_revision = AtRevision(latest.revision, timeline=latest.cluster_id)
            return *_keys_at(
                executor, same_revision, prefix, collect
            ), OTHER_SOURCE_HINT
    keys = collect(read_changes(snapshot.path))
    word = source.word if source else snapshot.name
    return snapshot.name, keys, _deletion_hint(snapshot, word, prefix)


def _keys_at(
    executor: Executor,
    target: PointTarget,
    prefix: bytes,
    collect: Callable[[Iterable[KeyValue]], dict[bytes, KeyValue]],
) -> tuple[str, dict[bytes, KeyValue]]:
    """Return a description of the source, and the keys at ``target``."""
    run = executor.backups.run
    executor = executor.without_disputed()
    # A later snapshot cannot verify a value that had already been overwritten, so
    # values that will be written to a cluster never come from the Python replayer.
    is_read_only = run.task.name == "get" or run.dry_run

    def read(replay: PlanReplay, wal: WalReplay[Replayer]) -> dict[bytes, KeyValue]:
        replay.advance_to_end(wal)
        keys = collect(wal.replayer.changes_with_prefix(prefix))
        replay.confirm(wal)
        return keys

    def work(plan: Plan) -> tuple[str, dict[bytes, KeyValue]]:
        revision = plan.end.revision
        origin = "the WAL"
        if (later := executor.later(plan)) and history_includes(later, revision):
            is_stored = executor.named or plan.later
            origin = later.name if is_stored else "the running cluster"
            keys = collect(_up_to(read_changes(later.path), revision))
        else:
            replay = PlanReplay(executor, plan, later)
            replay_with = (
                replay.replay_for_inspection
                if is_read_only
                else replay.replay_with_etcd
            )
            keys = replay_with(partial(read, replay))
        executor.warn_if_old_timeline(plan)
        return f"{origin} at {plan.end.description}", keys

    while True:
        with executor.attempt():
            return work(executor.plan(target))


def _up_to(changes: Iterable[KeyValue], revision: int) -> Iterable[KeyValue]:
    return takewhile(lambda change: change.changed <= revision, changes)


def _deletion_hint(snapshot: Snapshot, name: str, prefix: bytes) -> str:
    """Return a hint for restoring keys that were deleted in the snapshot's history.

    If nothing seems to be lost, return the general hint about other sources.
    """
    after = snapshot.info.compact_revision or 0
    groups, deletions = classify_changes(
        read_changes(snapshot.path), KeyFilter(prefix), after
    )
    suspect = find_suspect_change(largest_changes(groups, deletions, prefix, after))
    if not suspect or suspect.kind != "deleted":
        return OTHER_SOURCE_HINT
    commands = "; ".join(
        f"`{command}`" for command in restore_keys_commands(suspect, name)
    )
    return f"to restore them from before they were deleted: {commands}"


def live_keys(changes: Iterable[KeyValue]) -> dict[bytes, KeyValue]:
    """Return the keys that exist after ``changes``.

    Raise ``UsageError`` if they exceed ``MAX_SIZE`` at any point.
    """
    values: dict[bytes, KeyValue] = {}
    size = 0
    for change in changes:
        if previous := values.pop(change.key, None):
            size -= previous.size
        if change.version:
            values[change.key] = change
            size += change.size
        if size > MAX_SIZE:
            hint = (
                "use several longer prefixes, one at a time, or restore the entire"
                " cluster, which loses all later writes: `inv restore BACKUP`"
            )
            raise UsageError(
                f"these keys and their values exceed {MAX_SIZE // MIB} MiB",
                hint=hint,
            )
    return values
