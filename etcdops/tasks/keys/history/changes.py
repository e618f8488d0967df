"""The ``snapshot.changes`` task: summarize changes to keys, and how to undo them.

Related changes are merged into groups, one per row. The *suspect* is the group that
most likely did the damage, and the suggested commands restore the state before it.
"""

import shlex
from collections.abc import Iterable, Sequence
from datetime import datetime, timedelta
from operator import attrgetter
from typing import Any

from etcdops.errors import UsageError
from etcdops.formats.etcd.key_format import (
    as_argument,
    parse_key,
    to_single_line,
    to_text,
    with_prefix,
)
from etcdops.formats.etcd_files.change_groups import (
    ChangeGroup,
    ChangeGroups,
    most_damaging,
)
from etcdops.formats.kubernetes.deletions import (
    Deletion,
    in_undo_order,
    link_bursts,
    merge_series,
    worst_deletion,
)
from etcdops.program_name import with_typed_name
from etcdops.recovery.plan.recovery_target import AtRevision, AtTime, PointTarget
from etcdops.recovery.repository import find
from etcdops.recovery.snapshots.snapshot_ref import parse_snapshot_ref
from etcdops.recovery.store import revision_times
from etcdops.recovery.store.manifest import Manifest, by_age
from etcdops.recovery.store.revision_times import MAX_GAP, RevisionTime
from etcdops.remote.runs import time_args
from etcdops.remote.runs.run import Run
from etcdops.tasks.keys.history.collect_changes import (
    ChangeLog,
    KeyFilter,
    collect_from_backup,
    collect_until_now,
)
from etcdops.tasks.keys.history.offline_changes import (
    collect_from_data_dir,
    collect_from_file,
    parse_data_dir_flags,
    show_undo_command,
    standalone_file,
)
from etcdops.tasks.keys.history.writers import UNKNOWN, dedupe_by_client

MAX_ROWS = 20
RECORD_DELAY = timedelta(seconds=15)
MAX_NAMED_WRITERS = 2  # per row; more are only counted
KUBERNETES_AUDIT_NOTE = (
    "etcd sees only the API server; the Kubernetes audit log shows who made the request"
)
UNDO_CHANGE_COMMAND = (
    "inv restore-keys --namespace=NS --object=KIND/NAME --at=TIME --overwrite"
)


def changes(
    run: Run,
    which: str | None,
    prefix: str,
    since: str,
    *,
    in_hex: bool = False,
    raw: bool = False,
    with_noise: bool = False,
    base: str | None = None,
    etcd: str | None = None,
) -> None:
    """Show the largest changes to the keys under ``prefix``, newest first.

    Args:
        which: A backup, snapshot file or data directory; None for the cluster.
        since: A time or a revision; '' for all the history that the source has.
        with_noise: Include Kubernetes' routine writes, such as leases and events.
        base: For a data directory, the snapshot to replay its WAL onto.
        etcd: For a data directory, the etcd to replay its WAL with.
    """
    is_named = which is not None
    dir_flags = parse_data_dir_flags(which, base, etcd)
    stored = None if which is None or dir_flags else parse_snapshot_ref(which, raw=raw)
    file = stored and standalone_file(run, stored)
    start = parse_key(prefix, in_hex)
    since_target = _parse_since(run, since, query_hosts=not (dir_flags or file))
    keys = KeyFilter(start, with_noise)
    manifests: Sequence[Manifest] = ()
    if dir_flags:
        change_log = collect_from_data_dir(run, dir_flags, since_target, keys)
    elif file:
        change_log = collect_from_file(run, file, since_target, keys)
    else:
        with find.open_backups(run) as backups:
            if stored:
                change_log = collect_from_backup(backups, stored, since_target, keys)
            else:
                change_log = collect_until_now(backups, since_target, keys)
            manifests = backups.repository.manifests()
    has_cluster = not dir_flags and (not file or run.has_config)
    _require_target_reached(since_target, change_log)
    groups = change_log.groups
    known = change_log.known
    after = change_log.after
    largest = largest_changes(groups, change_log.deletions, start, after)
    suspect = find_suspect_change(largest)
    deletions = _filter_deletions(change_log.deletions, start, after)
    total = groups.count + sum(deletion.count for deletion in deletions)
    omitted = total - sum(group.count for group in largest)
    document = {
        "name": change_log.name,
        "after_revision": after,
        "revision": change_log.revision,
        "changes": [
            {
                **_fields(group, known, in_hex),
                "by": [writer._asdict() for writer in sorted(group.writers)]
                if change_log.has_writers
                else None,
            }
            for group in largest
        ],
        "left_out": omitted,
        "revision_before": suspect and _revision_before(suspect),
    }

    def show() -> None:
        older_hint = older_backup_hint(change_log, manifests)
        if not since_target and not is_named and change_log.after:
            older_hint = _longer_span_hint(change_log, run.now())
        run.ui.line(describe_span(change_log, since_target, older_hint))
        if not largest:
            what = with_prefix("no key", start, in_hex)
            run.ui.result(f"{what} was changed after revision {after}")
        run.ui.rows(_rows(largest, known, in_hex))
        if omitted:
            run.ui.line(
                f"{omitted:,} smaller changes are omitted; narrow the search with"
                " --prefix or --since"
            )
        if deletions:
            run.ui.line(KUBERNETES_AUDIT_NOTE)
        if is_named:
            what = "WAL" if dir_flags else "backup"
            run.ui.line(f"this {what} ends at revision {change_log.revision}")
        if not has_cluster:
            before = _revision_before(suspect) if suspect else None
            show_undo_command(run, dir_flags or which or "", suspect, before)
            return
        if suspect and suspect.is_single and suspect.kind == "changed":
            key = as_argument(suspect.prefix)
            run.ui.result(
                f"its previous value: `inv get {key} --revision={suspect.first - 1}`"
            )
        if suspect:
            _show_undo_commands(run, suspect, which or change_log.stored)
        elif any(group.kind == "deleted" and not group.leased for group in largest):
            run.ui.line(
                "where keys were deleted, at least as many have been written since, so"
                " nothing seems to be lost"
            )
        if any(group.changes_objects for group in largest):
            run.ui.result(
                "etcd cannot distinguish a user's change to an object from a"
                " controller's; to undo one, pass an earlier TIME or --revision:"
            )
            run.ui.command(with_typed_name(UNDO_CHANGE_COMMAND))

    run.emit(document, show)


def largest_changes(
    groups: ChangeGroups, deletions: Iterable[Deletion], prefix: bytes, after: int
) -> list[ChangeGroup]:
    """Return the groups to show, newest first."""
    series = merge_series(_filter_deletions(deletions, prefix, after))
    link_bursts(series)
    shown = sorted(series, key=attrgetter("count", "first"))[-MAX_ROWS * 3 // 4 :]
    rows = [*shown, *groups.largest(MAX_ROWS - len(shown))]
    return sorted(rows, key=attrgetter("last"), reverse=True)


def _filter_deletions(
    deletions: Iterable[Deletion], prefix: bytes, after: int
) -> list[Deletion]:
    return [
        deletion
        for deletion in deletions
        if deletion.last > after
        and any(
            deleted_object.key.startswith(prefix) for deleted_object in deletion.objects
        )
    ]


def find_suspect_change(rows: Sequence[ChangeGroup]) -> ChangeGroup | None:
    """Return the change that most likely did the damage, if there is one.

    Updates of Kubernetes objects never qualify, because controllers make them all the
    time. A Kubernetes deletion outranks everything but a larger deletion of other keys.
    """
    deletions = [row for row in rows if isinstance(row, Deletion)]
    if not deletions:
        return most_damaging(row for row in rows if not row.changes_objects)
    deletion = worst_deletion(deletions)
    size = deletion.count if deletion else 0
    others = (row for row in rows if row not in deletions and row.kind == "deleted")
    return most_damaging(row for row in others if row.weight > size) or deletion


def _undo_parts(suspect: ChangeGroup) -> Sequence[ChangeGroup]:
    """Return the parts of ``suspect`` in the order in which to undo them."""
    return in_undo_order(suspect.burst) if isinstance(suspect, Deletion) else [suspect]


def _has_known_start(part: ChangeGroup) -> bool:
    return not isinstance(part, Deletion) or part.is_start_known


def _revision_before(suspect: ChangeGroup) -> int | None:
    parts = _undo_parts(suspect)
    first = min(part.first for part in parts)
    return first - 1 if all(map(_has_known_start, parts)) else None


def _parse_since(
    run: Run, since: str, *, query_hosts: bool = True
) -> PointTarget | None:
    """Parse --since; return None for '' or revision 0, which exclude nothing."""
    if since.isdecimal():
        return AtRevision(int(since)) if int(since) else None
    if since and not query_hosts:
        return AtTime(time_args.parse_and_report(run, since, "--since"))
    return (
        AtTime(time_args.parse_with_host_clocks(run, since, "--since"))
        if since
        else None
    )


def _require_target_reached(
    since_target: PointTarget | None, change_log: ChangeLog
) -> None:
    """Raise ``UsageError`` if ``change_log`` ends before the --since target."""
    end = (
        change_log.known[-1].time
        if change_log.known and not change_log.is_current
        else None
    )
    match since_target:
        # Allow one revision past the newest, which a polling script would request.
        case AtRevision(revision) if revision > change_log.revision + 1:
            is_time = time_args.is_time(f"@{revision}")
            raise UsageError(
                f"{'the cluster' if change_log.is_current else change_log.name} has"
                f" only reached revision {change_log.revision}, not {revision}",
                hint=f"for a time, use --since={f'@{revision}' if is_time else '1h'}",
            )
        case AtTime(time) if end and end < time:
            raise UsageError(
                f"{change_log.name} ends at {time_args.show(end)}, before that time",
                hint="choose an earlier time, or a later backup: `inv snapshot.list`",
            )


def describe_span(
    change_log: ChangeLog, since_target: PointTarget | None, older_hint: str
) -> str:
    """Describe how far back the changes were examined.

    Append ``older_hint`` unless that is exactly as far as the user requested.
    """
    text = f"examined all changes after revision {change_log.after}"
    if not change_log.known:
        return f"{text}; no times are known"
    if not change_log.after:
        return "examined the entire history"
    if (
        since_target
        and since_target.revision_before(change_log.known) == change_log.after
    ):
        return text
    if start_time := revision_times.time_of(change_log.after, change_log.known):
        text += f", since {time_args.show(start_time)}"
    return f"{text}; {older_hint or 'nothing older is known'}"


def _longer_span_hint(change_log: ChangeLog, now: datetime) -> str:
    start_time = revision_times.time_of(change_log.after, change_log.known) or now
    hours = max(round((now - start_time) / timedelta(hours=1)), 0) + 1
    return f"to look further back, add --since={hours}h"


def older_backup_hint(change_log: ChangeLog, backups: Sequence[Manifest]) -> str:
    start_time = change_log.after and revision_times.time_of(
        change_log.after, change_log.known
    )
    older = [
        backup
        for backup in backups
        if start_time
        and backup.taken < start_time
        and backup.revision != change_log.after
    ]
    if not older:
        return ""
    return f"older changes: `inv snapshot.changes {max(older, key=by_age).name}`"


def _rows(
    groups: Sequence[ChangeGroup], known: Sequence[RevisionTime], in_hex: bool
) -> list[tuple[str, ...]]:
    """Return the table rows: time, revisions, writers and a description.

    Omit the writers column if no writer is known.
    """
    columns = [
        [format_change_time(group, known) for group in groups],
        [_describe_revisions(group) for group in groups],
        [_describe_writers(group) for group in groups],
        [describe(group, in_hex) for group in groups],
    ]
    if all(group.writers == {UNKNOWN} for group in groups):
        del columns[2]
    return list(zip(*columns, strict=True))


def _describe_writers(group: ChangeGroup) -> str:
    """Return text such as 'by shop via etcd02' or 'by 3 clients'."""
    writers = dedupe_by_client(group.writers)
    if len(writers) > MAX_NAMED_WRITERS:
        return f"by {len(writers)} clients"
    return f"by {' and '.join(sorted(map(str, writers)))}"


def describe(group: ChangeGroup, in_hex: bool) -> str:
    """Return text such as 'deleted 10,412 keys below /registry/'."""
    if isinstance(group, Deletion):
        return str(group)
    name = to_single_line(group.prefix, in_hex)
    if group.is_single:
        what = f"{name}{', which had a lease' if group.leased else ''}"
    else:
        leased = " with a lease" if group.leased else ""
        below = f" below {name}" if name else ""
        what = f"{group.keys:,} keys{leased}{below}"
    times = f", {group.count:,} times" if group.count > group.keys else ""
    return f"{group.kind} {what}{times}"


def _show_undo_commands(run: Run, suspect: ChangeGroup, backup: str) -> None:
    """Show how to undo ``suspect``: for its keys, or else for the whole cluster."""
    before = _revision_before(suspect)
    begin = f"revision {before + 1}" if before else "that"
    run.ui.result(f"to go back to before {begin}:")
    for command in restore_keys_commands(suspect, backup):
        run.ui.command(command)
    if command := cluster_restore_command(suspect, backup):
        run.ui.result("or, to roll back the entire cluster, losing all later writes:")
        run.ui.command(command)


def cluster_restore_command(suspect: ChangeGroup, backup: str) -> str:
    """Return the restore to just before ``suspect``, or '' if that point is unknown."""
    before = _revision_before(suspect)
    if before is None:
        return ""
    name = f"{shlex.quote(backup)} " if backup else ""
    return f"{with_typed_name('inv restore ')}{name}--revision={before}"


def restore_keys_commands(suspect: ChangeGroup, backup: str) -> list[str]:
    """Return a restore-keys command for each part of ``suspect``, in order."""
    snapshot = f"--snapshot={shlex.quote(backup)} " if backup else ""
    return [_restore_keys_command(part, snapshot) for part in _undo_parts(suspect)]


def _restore_keys_command(part: ChangeGroup, snapshot: str) -> str:
    keys = as_argument(part.prefix)
    flags = " --exact" if part.is_single else ""
    if part.kind == "changed":
        flags += " --overwrite"
    if isinstance(part, Deletion) and (target := part.target):
        keys = target.flags
        flags = ""
    command = f"{with_typed_name('inv restore-keys ')}{keys}"
    if not _has_known_start(part):  # restore-keys searches further back itself
        return command
    return f"{command} {snapshot}--revision={part.first - 1}{flags}"


def _describe_revisions(group: ChangeGroup) -> str:
    until = f" to {group.last}" if group.last > group.first else ""
    return f"revision {group.first}{until}"


def format_change_time(group: ChangeGroup, known: Sequence[RevisionTime]) -> str:
    """Return text such as '2026-12-20 14:30 to 14:32', or '' if it is unknown.

    The text starts with 'by' if only an upper bound is known.
    """
    first = revision_times.time_of(group.first, known)
    last = revision_times.time_of(group.last, known)
    if not first or not last:
        return ""
    earlier = [record.time for record in known if record.revision < group.first]
    since = max((time for time in earlier if first - time <= MAX_GAP), default=None)
    by = "" if since else "by "
    if since:
        # A host records the revision as each minute ends, or slightly later if busy.
        first, last = (max(time - RECORD_DELAY, since) for time in (first, last))
    start_time = f"{first.astimezone():%Y-%m-%d %H:%M}"
    end = f"{last.astimezone():%Y-%m-%d %H:%M}"
    if end <= start_time:
        return f"{by}{start_time}"
    same_day = end[:10] == start_time[:10]
    return f"{by}{start_time} to {end[11:] if same_day else end}"


def _fields(
    group: ChangeGroup, known: Sequence[RevisionTime], in_hex: bool
) -> dict[str, Any]:
    first = revision_times.time_of(group.first, known)
    last = revision_times.time_of(group.last, known)
    objects = group.objects if isinstance(group, Deletion) else []
    return {
        "change": group.kind,
        "lease": group.leased,
        "prefix": to_text(group.prefix, in_hex),
        "keys": group.keys,
        "count": group.count,
        **({"objects": list(map(str, objects))} if objects else {}),
        "first_revision": group.first,
        "last_revision": group.last,
        "first_time": first and f"{first:%Y-%m-%dT%H:%M:%SZ}",
        "last_time": last and f"{last:%Y-%m-%dT%H:%M:%SZ}",
    }
