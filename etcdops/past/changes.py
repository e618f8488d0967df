"""snapshot.changes: what happened to the keys, from a backup, and the commands that go
back to before it."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from datetime import datetime, timedelta
from typing import Any

from etcdops.backup import create, find, moment
from etcdops.backup.find import Snapshot
from etcdops.backup.manifest import Manifest, by_age
from etcdops.backup.moment import MAX_GAP, Moment
from etcdops.backup.of_this_cluster import own_backups
from etcdops.backup.stored import Latest, parse_stored
from etcdops.cluster.ask_members import ask_members
from etcdops.errors import OpsError, Refused, UsageError
from etcdops.etcd.key_format import (
    as_argument,
    on_one_line,
    parse_key,
    that_begins_with,
    to_text,
)
from etcdops.etcd.quorum_and_leader import statuses_of
from etcdops.etcd_files.change_groups import Group, group, worst
from etcdops.etcd_files.read_keys import read_changes
from etcdops.past import replay
from etcdops.past.wanted_moment import AtRevision, AtTime, Wanted
from etcdops.past.writers import UNKNOWN, find_writers, one_for_each_client
from etcdops.program_name import with_typed_name
from etcdops.runs import typed_times
from etcdops.runs.run import Run

ROWS = 20
MOST_WRITERS = 2  # of a change that are shown by name


def changes(
    run: Run,
    which: str | None,
    prefix: str,
    since: str,
    *,
    in_hex: bool = False,
    raw: bool = False,
) -> None:
    """Show the largest changes of the keys that begin with ``prefix``, the newest
    first.

    ``since`` is a time or a revision; '' means all that the backup has.
    """
    named = None if which is None else parse_stored(which, raw=raw)
    start = parse_key(prefix, in_hex)
    wanted = _parse_since(run, since)
    with find.open_backups(run) as backups:
        manifests = backups.manifests
        if named:
            snapshot, is_current = backups.find_for_restore(named), False
        else:
            snapshot, is_current = _newest(backups)
        _refuse_unreached(wanted, snapshot, is_current=is_current)
        if wanted and not named:
            try:
                snapshot = replay.with_history(backups, wanted, snapshot)
            except Refused as error:
                run.ui.warn(f"{error}; this is all that {snapshot.name} has")
        known = moment.recorded(snapshot.manifest, manifests)
        oldest = snapshot.info.compact_revision or 0
        after = oldest
        match wanted:
            case AtRevision(revision):
                after = max(oldest, revision - 1)
            case AtTime(time):
                if not known:
                    run.ui.warn(f"{snapshot.name} has no times, so all of it is shown")
                before = [record.revision for record in known if record.time <= time]
                after = max([oldest, *before])
                begin = moment.time_of(oldest, known)
                if begin and begin > time:
                    run.ui.line(where_older(begin, manifests))
        writers = find_writers(run, snapshot, after, backups.work)
        groups = group(
            read_changes(snapshot.path),
            start,
            after,
            lambda revision: writers.get(revision, UNKNOWN),
        )
    largest = groups.largest(ROWS)
    mistake = worst(largest)
    left_out = groups.count - sum(group.count for group in largest)
    newest = snapshot.info.revision
    document = {
        "name": snapshot.name,
        "after_revision": after,
        "revision": newest,
        "changes": [
            {
                **_fields(group, known, in_hex),
                "by": [writer._asdict() for writer in sorted(group.writers)]
                if writers
                else None,
            }
            for group in largest
        ],
        "left_out": left_out,
        "revision_before": mistake.first - 1 if mistake else None,
    }

    def show() -> None:
        if not largest:
            what = f"no key{that_begins_with(start, in_hex)}"
            run.ui.result(f"{what} was changed after revision {after}")
        for line in _lines(largest, known, in_hex):
            run.ui.data(line)
        if left_out:
            run.ui.line(
                f"{left_out:,} smaller changes are left out; --prefix and --since show"
                " more"
            )
        if named:
            run.ui.line(f"this backup ends with revision {newest}")
        if mistake and mistake.is_single and mistake.kind == "changed":
            key = as_argument(mistake.prefix)
            run.ui.result(
                f"its value before: inv get {key} --revision={mistake.first - 1}"
            )
        if mistake:
            run.ui.result(f"to go back to before revision {mistake.first}:")
            # what a log has given is not stored, and restore gets it in the same way
            is_stored = snapshot.manifest in manifests
            name = which or (snapshot.name if is_stored else "")
            for command in ways_back(mistake, name):
                run.ui.data(f"    {command}")
        elif any(group.kind == "deleted" and not group.leased for group in largest):
            run.ui.line(
                "as many keys were written there since, so nothing seems to be lost"
            )

    run.emit(document, show)


def _parse_since(run: Run, since: str) -> Wanted | None:
    """None for '' and for revision 0, which leave nothing out."""
    if since.isdecimal():
        return AtRevision(int(since)) if int(since) else None
    return AtTime(typed_times.parse_by_hosts(run, since, "--since")) if since else None


def _refuse_unreached(
    wanted: Wanted | None, snapshot: Snapshot, *, is_current: bool
) -> None:
    """``UsageError`` if the snapshot ends before the ``wanted`` moment, so that it
    cannot tell what happened since. ``is_current``: the cluster has nothing newer."""
    newest = snapshot.info.revision
    taken = snapshot.manifest and snapshot.manifest.taken
    match wanted:
        # the next revision is what a script asks for that has seen the newest one
        case AtRevision(revision) if revision > newest + 1:
            is_time = typed_times.is_time(f"@{revision}")
            raise UsageError(
                f"{'the cluster' if is_current else snapshot.name} has not reached"
                f" revision {revision}, only {newest}",
                hint=f"for a time, write --since={f'@{revision}' if is_time else '1h'}",
            )
        case AtTime(time) if taken and taken < time and not is_current:
            raise UsageError(
                f"{snapshot.name} ends at {typed_times.show(taken)}, before that time",
                hint="choose an earlier time, or a later backup: inv snapshot.list",
            )


def where_older(begin: datetime, manifests: Sequence[Manifest]) -> str:
    """That the history begins later than somebody wants to see, as after a restore, and
    which backup has what was before."""
    older = [manifest for manifest in manifests if manifest.taken < begin]
    text = f"this history begins at {typed_times.show(begin)}"
    if older:
        text += f"; older changes: inv snapshot.changes {max(older, key=by_age).name}"
    return text


def _newest(backups: find.Backups) -> tuple[Snapshot, bool]:
    """The latest backup; or a snapshot of the running cluster, if that has newer
    changes. Also whether it is known to have all changes until now."""
    run = backups.run
    views = ask_members(run)
    statuses = statuses_of(views).values()
    reached = max((status.revision for status in statuses), default=0)
    own = own_backups(run, backups.manifests)
    if reached > max((backup.revision for backup in own), default=0):
        try:
            return create.snapshot_with_history(run, views, backups.work), True
        except OpsError as error:
            run.ui.warn(f"{error}; so this is what the latest backup has")
    latest = backups.find_for_restore(Latest())
    return latest, reached == latest.info.revision


def _lines(groups: Sequence[Group], known: Sequence[Moment], in_hex: bool) -> list[str]:
    """Such as '2026-12-20 14:32  revision 81240  by shop through etcd02  deleted 10,412
    keys below /registry/', in columns; without 'by' if nothing is known of anybody."""
    columns = [
        [_when(group, known) for group in groups],
        [_revisions(group) for group in groups],
        [_by(group) for group in groups],
        [describe(group, in_hex) for group in groups],
    ]
    if all(group.writers == {UNKNOWN} for group in groups):
        del columns[2]
    for column in columns:
        width = max(map(len, column), default=0)
        column[:] = [cell.ljust(width) for cell in column]
    return ["  ".join(row).strip() for row in zip(*columns, strict=True)]


def _by(group: Group) -> str:
    """Such as 'by shop through etcd02' or 'by 3 clients'."""
    writers = one_for_each_client(group.writers)
    if len(writers) > MOST_WRITERS:
        return f"by {len(writers)} clients"
    return f"by {' and '.join(sorted(map(str, writers)))}"


def describe(group: Group, in_hex: bool) -> str:
    """Such as 'deleted 10,412 keys below /registry/'."""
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
    revision = f"--revision={mistake.first - 1}"
    name = f"{shlex.quote(backup)} " if backup else ""
    snapshot = f"--snapshot={name}" if backup else ""
    flags = " --exact" if mistake.is_single else ""
    if mistake.kind == "changed":
        flags += " --overwrite"
    yield (
        f"{with_typed_name('inv restore-keys ')}{as_argument(mistake.prefix)}"
        f" {snapshot}{revision}{flags}"
    )
    yield f"{with_typed_name('inv restore ')}{name}{revision}"


def _revisions(group: Group) -> str:
    until = f" to {group.last}" if group.last > group.first else ""
    return f"revision {group.first}{until}"


def _when(group: Group, known: Sequence[Moment]) -> str:
    """Such as '2026-12-20 14:30 to 14:32'; 'by' that time, if nobody knows the
    minute."""
    first = moment.time_of(group.first, known)
    last = moment.time_of(group.last, known)
    if not first or not last:
        return ""
    earlier = [record.time for record in known if record.revision < group.first]
    is_known = any(first - time <= MAX_GAP for time in earlier)
    by = "" if is_known else "by "
    # a host records the revision at the end of each minute, or right after it
    shift = timedelta(seconds=1) if is_known else timedelta()
    begin = f"{(first - shift).astimezone():%Y-%m-%d %H:%M}"
    end = f"{(last - shift).astimezone():%Y-%m-%d %H:%M}"
    if end <= begin:
        return f"{by}{begin}"
    same_day = end[:10] == begin[:10]
    return f"{by}{begin} to {end[11:] if same_day else end}"


def _fields(group: Group, known: Sequence[Moment], in_hex: bool) -> dict[str, Any]:
    first = moment.time_of(group.first, known)
    last = moment.time_of(group.last, known)
    return {
        "change": group.kind,
        "lease": group.leased,
        "prefix": to_text(group.prefix, in_hex),
        "keys": group.keys,
        "count": group.count,
        "first_revision": group.first,
        "last_revision": group.last,
        "first_time": first and f"{first:%Y-%m-%dT%H:%M:%SZ}",
        "last_time": last and f"{last:%Y-%m-%dT%H:%M:%SZ}",
    }
