"""snapshot.changes: what happened to the keys, from a backup, and the commands that go
back to before it."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime, timedelta
from operator import attrgetter
from typing import Any

from etcdops.errors import UsageError
from etcdops.formats.etcd.key_format import (
    as_argument,
    on_one_line,
    parse_key,
    that_begins_with,
    to_text,
)
from etcdops.formats.etcd_files.change_groups import Group, Groups, worst
from etcdops.formats.kubernetes.deletions import (
    Deletion,
    in_order_of_undo,
    in_series,
    link_rows,
    worst_deletion,
)
from etcdops.program_name import with_typed_name
from etcdops.recovery.plan.recovery_target import AtRevision, AtTime, Wanted
from etcdops.recovery.repository import find
from etcdops.recovery.snapshots.snapshot_ref import parse_stored
from etcdops.recovery.store import revision_times
from etcdops.recovery.store.manifest import Manifest, by_age
from etcdops.recovery.store.revision_times import MAX_GAP, RevisionTime
from etcdops.remote.runs import time_args
from etcdops.remote.runs.run import Run
from etcdops.tasks.keys.history.collect_changes import (
    KeyFilter,
    Seen,
    seen_in_backup,
    seen_until_now,
)
from etcdops.tasks.keys.history.offline_changes import (
    folder_flags,
    foreign_file,
    seen_in_file,
    seen_in_folder,
    show_way_back,
)
from etcdops.tasks.keys.history.writers import UNKNOWN, one_for_each_client

ROWS = 20
LATE_RECORD = timedelta(seconds=15)
MOST_WRITERS = 2  # of a change that are shown by name
OF_KUBERNETES = (
    "etcd sees only the API server; who has asked that is in Kubernetes' audit log"
)
UNDO_A_CHANGE = (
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
    """Show the largest changes of the keys that begin with ``prefix``, the newest
    first.

    ``since`` is a time or a revision; '' means all that the backup has.
    ``with_noise``: also what Kubernetes writes all the time. ``base`` and ``etcd`` are
    for a data folder.
    """
    named = which is not None
    folder = folder_flags(which, base, etcd)
    stored = None if which is None or folder else parse_stored(which, raw=raw)
    file = stored and foreign_file(run, stored)
    start = parse_key(prefix, in_hex)
    wanted = _parse_since(run, since, asks_hosts=not (folder or file))
    keys = KeyFilter(start, with_noise)
    manifests: Sequence[Manifest] = ()
    if folder:
        seen = seen_in_folder(run, folder, wanted, keys)
    elif file:
        seen = seen_in_file(run, file, wanted, keys)
    else:
        with find.open_backups(run) as backups:
            if stored:
                seen = seen_in_backup(backups, stored, wanted, keys)
            else:
                seen = seen_until_now(backups, wanted, keys)
            manifests = backups.repository.manifests()
    has_cluster = not folder and (not file or run.has_config)
    _refuse_unreached(wanted, seen)
    groups = seen.groups
    known = seen.known
    after = seen.after
    largest = largest_changes(groups, seen.deletions, start, after)
    mistake = find_mistake(largest)
    deletions = _of_keys(seen.deletions, start, after)
    total = groups.count + sum(deletion.count for deletion in deletions)
    left_out = total - sum(group.count for group in largest)
    document = {
        "name": seen.name,
        "after_revision": after,
        "revision": seen.revision,
        "changes": [
            {
                **_fields(group, known, in_hex),
                "by": [writer._asdict() for writer in sorted(group.writers)]
                if seen.has_writers
                else None,
            }
            for group in largest
        ],
        "left_out": left_out,
        "revision_before": mistake and _revision_before(mistake),
    }

    def show() -> None:
        further = older_backup(seen, manifests)
        if not wanted and not named and seen.after:
            further = _hour_further(seen, run.now())
        run.ui.line(describe_span(seen, wanted, further))
        if not largest:
            what = f"no key{that_begins_with(start, in_hex)}"
            run.ui.result(f"{what} was changed after revision {after}")
        run.ui.rows(_rows(largest, known, in_hex))
        if left_out:
            run.ui.line(
                f"{left_out:,} smaller changes are left out; --prefix and --since show"
                " more"
            )
        if deletions:
            run.ui.line(OF_KUBERNETES)
        if named:
            what = "WAL" if folder else "backup"
            run.ui.line(f"this {what} ends with revision {seen.revision}")
        if not has_cluster:
            before = _revision_before(mistake) if mistake else None
            show_way_back(run, folder or which or "", mistake, before)
            return
        if mistake and mistake.is_single and mistake.kind == "changed":
            key = as_argument(mistake.prefix)
            run.ui.result(
                f"its value before: `inv get {key} --revision={mistake.first - 1}`"
            )
        if mistake:
            before = _revision_before(mistake)
            begin = f"revision {before + 1}" if before else "that"
            run.ui.result(f"to go back to before {begin}:")
            for command in ways_back(mistake, which or seen.stored):
                run.ui.command(command)
        elif any(group.kind == "deleted" and not group.leased for group in largest):
            run.ui.line(
                "as many keys were written there since, so nothing seems to be lost"
            )
        if any(group.changes_objects for group in largest):
            run.ui.result(
                "etcd cannot tell a person's change of an object from a controller's;"
                " to undo one, name a TIME before it, or a --revision:"
            )
            run.ui.command(with_typed_name(UNDO_A_CHANGE))

    run.emit(document, show)


def largest_changes(
    groups: Groups, deletions: Iterable[Deletion], prefix: bytes, after: int
) -> list[Group]:
    """The rows to show, the newest first."""
    series = in_series(_of_keys(deletions, prefix, after))
    link_rows(series)
    shown = sorted(series, key=attrgetter("count", "first"))[-ROWS * 3 // 4 :]
    rows = [*shown, *groups.largest(ROWS - len(shown))]
    return sorted(rows, key=attrgetter("last"), reverse=True)


def _of_keys(
    deletions: Iterable[Deletion], prefix: bytes, after: int
) -> list[Deletion]:
    return [
        deletion
        for deletion in deletions
        if deletion.last > after
        and any(one.key.startswith(prefix) for one in deletion.objects)
    ]


def find_mistake(rows: Sequence[Group]) -> Group | None:
    """Controllers change objects all the time, so that is never taken for it. A
    deletion of Kubernetes comes before all but a larger deletion of keys."""
    deletions = [row for row in rows if isinstance(row, Deletion)]
    if not deletions:
        return worst(row for row in rows if not row.changes_objects)
    deletion = worst_deletion(deletions)
    size = deletion.count if deletion else 0
    others = (row for row in rows if row not in deletions and row.kind == "deleted")
    return worst(row for row in others if row.weight > size) or deletion


def _parts(mistake: Group) -> Sequence[Group]:
    """What has to be undone, in that order."""
    return in_order_of_undo(mistake.row) if isinstance(mistake, Deletion) else [mistake]


def _has_begin(part: Group) -> bool:
    return not isinstance(part, Deletion) or part.has_begin


def _revision_before(mistake: Group) -> int | None:
    parts = _parts(mistake)
    first = min(part.first for part in parts)
    return first - 1 if all(map(_has_begin, parts)) else None


def _parse_since(run: Run, since: str, *, asks_hosts: bool = True) -> Wanted | None:
    """None for '' and for revision 0, which leave nothing out."""
    if since.isdecimal():
        return AtRevision(int(since)) if int(since) else None
    if since and not asks_hosts:
        return AtTime(time_args.take_time(run, since, "--since"))
    return AtTime(time_args.parse_by_hosts(run, since, "--since")) if since else None


def _refuse_unreached(wanted: Wanted | None, seen: Seen) -> None:
    """``UsageError`` if what was ``seen`` ends before the ``wanted`` time, so that it
    cannot tell what happened since."""
    end = seen.known[-1].time if seen.known and not seen.is_current else None
    match wanted:
        # the next revision is what a script asks for that has seen the newest one
        case AtRevision(revision) if revision > seen.revision + 1:
            is_time = time_args.is_time(f"@{revision}")
            raise UsageError(
                f"{'the cluster' if seen.is_current else seen.name} has not reached"
                f" revision {revision}, only {seen.revision}",
                hint=f"for a time, write --since={f'@{revision}' if is_time else '1h'}",
            )
        case AtTime(time) if end and end < time:
            raise UsageError(
                f"{seen.name} ends at {time_args.show(end)}, before that time",
                hint="choose an earlier time, or a later backup: `inv snapshot.list`",
            )


def describe_span(seen: Seen, wanted: Wanted | None, further: str) -> str:
    """From when on the changes were looked at; and how to look ``further``, if that is
    not as far as was ``wanted``."""
    text = f"looked at all changes after revision {seen.after}"
    if not seen.known:
        return f"{text}; no times are known"
    if seen.after and wanted and wanted.revision_before(seen.known) == seen.after:
        return text
    if begin := revision_times.time_of(seen.after, seen.known):
        text += f", since {time_args.show(begin)}"
    return f"{text}; {further or 'nothing older is known'}"


def _hour_further(seen: Seen, now: datetime) -> str:
    begin = revision_times.time_of(seen.after, seen.known) or now
    hours = max(round((now - begin) / timedelta(hours=1)), 0) + 1
    return f"to look further back, add --since={hours}h"


def older_backup(seen: Seen, backups: Sequence[Manifest]) -> str:
    begin = seen.after and revision_times.time_of(seen.after, seen.known)
    older = [
        backup
        for backup in backups
        if begin and backup.taken < begin and backup.revision != seen.after
    ]
    if not older:
        return ""
    return f"older changes: `inv snapshot.changes {max(older, key=by_age).name}`"


def _rows(
    groups: Sequence[Group], known: Sequence[RevisionTime], in_hex: bool
) -> list[tuple[str, ...]]:
    """Such as '2026-12-20 14:32  revision 81240  by shop through etcd02  deleted 10,412
    keys below /registry/', in columns; without 'by' if nothing is known of anybody."""
    columns = [
        [time_of_change(group, known) for group in groups],
        [_revisions(group) for group in groups],
        [_by(group) for group in groups],
        [describe(group, in_hex) for group in groups],
    ]
    if all(group.writers == {UNKNOWN} for group in groups):
        del columns[2]
    return list(zip(*columns, strict=True))


def _by(group: Group) -> str:
    """Such as 'by shop through etcd02' or 'by 3 clients'."""
    writers = one_for_each_client(group.writers)
    if len(writers) > MOST_WRITERS:
        return f"by {len(writers)} clients"
    return f"by {' and '.join(sorted(map(str, writers)))}"


def describe(group: Group, in_hex: bool) -> str:
    """Such as 'deleted 10,412 keys below /registry/'."""
    if isinstance(group, Deletion):
        return str(group)
    name = on_one_line(group.prefix, in_hex)
    if group.is_single:
        what = f"{name}{', which had a lease' if group.leased else ''}"
    else:
        leased = " with a lease" if group.leased else ""
        below = f" below {name}" if name else ""
        what = f"{group.keys:,} keys{leased}{below}"
    times = f", {group.count:,} times" if group.count > group.keys else ""
    return f"{group.kind} {what}{times}"


def ways_back(mistake: Group, backup: str) -> Iterator[str]:
    """The commands that bring back what was there before the ``mistake``: only these
    keys, or everything."""
    name = f"{shlex.quote(backup)} " if backup else ""
    yield from ways_back_of_keys(mistake, backup)
    if (before := _revision_before(mistake)) is not None:
        yield f"{with_typed_name('inv restore ')}{name}--revision={before}"


def ways_back_of_keys(mistake: Group, backup: str) -> list[str]:
    """A command for each part of the ``mistake``, in the order to type them."""
    snapshot = f"--snapshot={shlex.quote(backup)} " if backup else ""
    return [_restore_keys(part, snapshot) for part in _parts(mistake)]


def _restore_keys(part: Group, snapshot: str) -> str:
    keys = as_argument(part.prefix)
    flags = " --exact" if part.is_single else ""
    if part.kind == "changed":
        flags += " --overwrite"
    if isinstance(part, Deletion) and (target := part.target):
        keys = target.flags
        flags = ""
    command = f"{with_typed_name('inv restore-keys ')}{keys}"
    if not _has_begin(part):  # it looks further back by itself
        return command
    return f"{command} {snapshot}--revision={part.first - 1}{flags}"


def _revisions(group: Group) -> str:
    until = f" to {group.last}" if group.last > group.first else ""
    return f"revision {group.first}{until}"


def time_of_change(group: Group, known: Sequence[RevisionTime]) -> str:
    """Such as '2026-12-20 14:30 to 14:32'; 'by' that time, if nobody knows the
    minute."""
    first = revision_times.time_of(group.first, known)
    last = revision_times.time_of(group.last, known)
    if not first or not last:
        return ""
    earlier = [record.time for record in known if record.revision < group.first]
    since = max((time for time in earlier if first - time <= MAX_GAP), default=None)
    by = "" if since else "by "
    if since:
        # a host records the revision at the end of each minute; a busy one a bit later
        first, last = (max(time - LATE_RECORD, since) for time in (first, last))
    begin = f"{first.astimezone():%Y-%m-%d %H:%M}"
    end = f"{last.astimezone():%Y-%m-%d %H:%M}"
    if end <= begin:
        return f"{by}{begin}"
    same_day = end[:10] == begin[:10]
    return f"{by}{begin} to {end[11:] if same_day else end}"


def _fields(
    group: Group, known: Sequence[RevisionTime], in_hex: bool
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
