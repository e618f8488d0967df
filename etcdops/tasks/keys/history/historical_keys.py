"""Reads keys as they were earlier: from the history of the cluster, from a backup, or
from a file that `inv get PREFIX --prefix --json` has written."""

from __future__ import annotations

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
    on_one_line,
    parse_key,
    range_end,
)
from etcdops.formats.etcd_files.read_keys import read_changes
from etcdops.output import MIB
from etcdops.recovery.execution.executor import Executor, has_keys_of
from etcdops.recovery.execution.latest import latest_backup, warn_of_doubts
from etcdops.recovery.execution.plan_replay import PlanReplay
from etcdops.recovery.plan.planner import Plan
from etcdops.recovery.plan.recovery_target import AtRevision, Wanted, parse_wanted
from etcdops.recovery.replay.replay import Replayer, WalReplay
from etcdops.recovery.repository import find
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.snapshots.snapshot_ref import Latest, Stored
from etcdops.remote.cluster.key_client import KeyClient
from etcdops.remote.runs.run import Run
from etcdops.tasks.keys.history.changes import (
    find_mistake,
    largest_changes,
    ways_back_of_keys,
)
from etcdops.tasks.keys.history.collect_changes import KeyFilter, sort_out
from etcdops.tasks.keys.key_tasks import may_be_binary, show_all, show_value

MAX_SIZE = 256 * MIB  # bytes of keys and values, which are all held in memory
ELSEWHERE = (
    "to take them from elsewhere, add --snapshot=NAME or --revision=N; to list both:"
    " `inv snapshot.list`; to see what happened to the keys: `inv snapshot.changes`"
)


def get_at(
    run: Run, key: str, at: str, revision: int, *, prefix: bool, in_hex: bool
) -> None:
    """Print the value that a key had at a time; with ``prefix`` those of all keys that
    began with ``key``. ``revision`` must be 0: it excludes a time."""
    name = parse_key(key, in_hex)
    wanted = parse_wanted(run, None, at, str(revision) if revision else None)
    source, keys, _ = read_backup(run, "", wanted, name)
    if prefix:
        run.ui.line(f"from {source}")
        show_all(run, [keys[one] for one in sorted(keys)], in_hex=in_hex)
        return
    if name not in keys:
        raise OpsError(
            f"{source} has no key {on_one_line(name, in_hex)}",
            hint=f"`inv snapshot.changes {as_argument(name)}`",
        )
    run.ui.line(f"from {source}")
    entry = keys[name]
    revisions = {"mod_revision": entry.changed, "version": entry.version}
    show_value(run, key, entry.value, revisions, in_hex=in_hex)


def read_document(path: Path, in_hex: bool) -> dict[bytes, KeyValue]:
    """The keys in a file that `inv get PREFIX --prefix --json` has written."""
    with file_errors(path, "read"):
        content = path.read_bytes()
    try:
        pairs = json.loads(content)
        unclear = [pair for pair in pairs if may_be_binary(pair)]
    except (ValueError, LookupError, TypeError):
        raise UsageError(
            f"{path}: is not the output of get PREFIX --prefix --json"
        ) from None
    if not in_hex and unclear:
        raise UsageError(
            f"{path}: may have bytes that are no text",
            hint=(
                "write it again with --hex, and restore it with --hex; or, if"
                f' {unclear[0]["key"]!r} has only text, add "text": true to it'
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
    """The keys at a revision; None if the cluster has dropped that history."""
    try:
        return newest(client.read(prefix or b"\0", range_end(prefix), revision))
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
    source: Stored | Wanted | None,
    prefix: bytes,
) -> tuple[str, dict[bytes, KeyValue], str]:
    """The keys in a backup or at a point in time; for None, in the latest backup.

    Returns the name of the backup, its keys, and how to take them from elsewhere.

    ``id_`` is the id of this cluster, if known.
    """
    with find.open_backups(run, id_) as backups:
        return read_from(backups, source, prefix)


def read_from(
    backups: find.Backups,
    source: Stored | Wanted | None,
    prefix: bytes,
    is_needed: Callable[[bytes], bool] = lambda key: True,
) -> tuple[str, dict[bytes, KeyValue], str]:
    """``read_backup`` with backups that are open. ``is_needed`` chooses among the keys
    that begin with ``prefix``."""

    def collect(changes: Iterable[KeyValue]) -> dict[bytes, KeyValue]:
        below = (change for change in changes if change.key.startswith(prefix))
        return newest(change for change in below if is_needed(change.key))

    if isinstance(source, Wanted):
        return *_keys_at(
            Executor.with_hosts(backups), source, prefix, collect
        ), ELSEWHERE
    if not source or isinstance(source, Latest):
        backups.repository.require_store()
    if not source and not backups.repository.manifests():
        raise OpsError(
            f"{backups.store.where}: there is no backup",
            hint=(
                "to find the command that takes the keys from the cluster's own"
                f" history: `inv snapshot.changes {as_argument(prefix)}`"
            ),
        )
    if source and not isinstance(source, Latest):
        snapshot = backups.find(source)
    else:
        executor = Executor.of_store(backups)
        latest = latest_backup(executor)
        warn_of_doubts(backups, latest.name, latest)
        with executor.attempt():
            snapshot = executor.fetch(latest)
        if executor.damage.files:  # an older backup and the WAL may have the same
            same = AtRevision(latest.revision, timeline=latest.cluster_id)
            return *_keys_at(executor, same, prefix, collect), ELSEWHERE
    keys = collect(read_changes(snapshot.path))
    word = source.word if source else snapshot.name
    return snapshot.name, keys, _before_backup(snapshot, word, prefix)


def _keys_at(
    executor: Executor,
    target: Wanted,
    prefix: bytes,
    collect: Callable[[Iterable[KeyValue]], dict[bytes, KeyValue]],
) -> tuple[str, dict[bytes, KeyValue]]:
    """The keys at a time or revision, and in words where they are from."""
    run = executor.backups.run
    # A later snapshot cannot prove a value that was replaced before it. So a value that
    # goes into a cluster never comes from the replay in Python.
    only_looks = run.task == "get" or run.dry_run

    def read(replay: PlanReplay, wal: WalReplay[Replayer]) -> dict[bytes, KeyValue]:
        replay.go_to_end(wal)
        keys = collect(wal.replayer.changes_below(prefix))
        replay.confirm(wal)
        return keys

    def work(plan: Plan) -> tuple[str, dict[bytes, KeyValue]]:
        revision = plan.end.revision
        origin = "the WAL"
        if (later := executor.later(plan)) and has_keys_of(later, revision):
            is_stored = executor.named or plan.later
            origin = later.name if is_stored else "the running cluster"
            keys = collect(_up_to(read_changes(later.path), revision))
        else:
            replay = PlanReplay(executor, plan, later)
            way = replay.to_look if only_looks else replay.by_etcd
            keys = way(partial(read, replay))
        executor.warn_of_old_timeline(plan)
        return f"{origin} at {plan.end.words}", keys

    while True:
        with executor.attempt():
            return work(executor.plan(target))


def _up_to(changes: Iterable[KeyValue], revision: int) -> Iterable[KeyValue]:
    return takewhile(lambda change: change.changed <= revision, changes)


def _before_backup(snapshot: Snapshot, name: str, prefix: bytes) -> str:
    """How to bring back the keys whose deletion is in the history of the backup
    ``name``; if nothing seems to be lost, how to take them from elsewhere."""
    after = snapshot.info.compact_revision or 0
    groups, deletions = sort_out(read_changes(snapshot.path), KeyFilter(prefix), after)
    mistake = find_mistake(largest_changes(groups, deletions, prefix, after))
    if not mistake or mistake.kind != "deleted":
        return ELSEWHERE
    commands = "; ".join(f"`{way}`" for way in ways_back_of_keys(mistake, name))
    return f"to take them from before they were deleted: {commands}"


def newest(changes: Iterable[KeyValue]) -> dict[bytes, KeyValue]:
    """The keys that are left after ``changes``; ``UsageError`` if they are too large
    for the memory here."""
    values: dict[bytes, KeyValue] = {}
    size = 0
    for change in changes:
        if gone := values.pop(change.key, None):
            size -= gone.size
        if change.version:
            values[change.key] = change
            size += change.size
        if size > MAX_SIZE:
            hint = (
                "use a longer prefix, one after the other, or restore the whole"
                " cluster, which loses all later writes: `inv restore BACKUP`"
            )
            raise UsageError(
                f"these keys and their values have more than {MAX_SIZE // MIB} MiB",
                hint=hint,
            )
    return values
