"""Collects what happened to the keys: from the history of a snapshot, and where that
begins too late, from a log."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cache
from itertools import pairwise
from typing import NamedTuple

from etcdops.backup import moment
from etcdops.backup.find import Backups, Snapshot
from etcdops.backup.manifest import Manifest
from etcdops.backup.moment import Moment
from etcdops.backup.stored import Latest, Stored
from etcdops.errors import Refused
from etcdops.etcd.key_format import KeyValue
from etcdops.etcd_files.change_groups import Groups, group
from etcdops.etcd_files.log_entries import Request
from etcdops.etcd_files.read_keys import read_changes
from etcdops.kubernetes.deletions import Deletion, Deletions
from etcdops.kubernetes.objects import names_routine
from etcdops.past import kept_changes
from etcdops.past.histories import History
from etcdops.past.replay import END, replay_from
from etcdops.past.sources import Sources
from etcdops.past.wanted_moment import AtTime, Wanted
from etcdops.past.writers import (
    UNKNOWN,
    Writer,
    find_writer,
    find_writers,
    member_names,
)


@dataclass(frozen=True)
class Seen:
    """The changes after the revision ``after``, up to ``revision``.

    ``name``: of the snapshot or backup that they come from. ``stored``: that name, if
    a command can take the keys from there. ``is_current``: no later change is missing.
    ``deletions``: those of Kubernetes, which are not in the ``groups``; also earlier
    ones, and those of other keys.
    """

    name: str
    stored: str
    after: int
    revision: int
    groups: Groups
    known: Sequence[Moment]
    has_writers: bool
    is_current: bool = False
    deletions: Sequence[Deletion] = ()

    def after_those_of(self, earlier: Seen) -> Seen:
        groups = Groups(
            [*earlier.groups.all, *self.groups.all],
            earlier.groups.count + self.groups.count,
            earlier.groups.joined or self.groups.joined,
        )
        return replace(
            self,
            stored="",
            after=earlier.after,
            groups=groups,
            known=[*earlier.known, *self.known],
            has_writers=earlier.has_writers or self.has_writers,
            deletions=[*earlier.deletions, *self.deletions],
        )


class KeyFilter(NamedTuple):
    """The keys that begin with ``prefix``; of Kubernetes' own routine, such as leases
    and events, only ``with_noise`` or if the prefix names them."""

    prefix: bytes
    with_noise: bool = False


def sort_out(
    changes: Iterable[KeyValue],
    keys: KeyFilter,
    after: int,
    writer_of: Callable[[int], Writer] = lambda revision: UNKNOWN,
) -> tuple[Groups, list[Deletion]]:
    """The deletions of Kubernetes, and the groups of all other changes."""
    deletions = Deletions(with_noise=keys.with_noise or names_routine(keys.prefix))
    others = deletions.sift(changes, writer_of)
    groups = group(others, keys.prefix, after, writer_of)
    deletions.mark_objects(groups.all)
    return groups, deletions.all


def seen_in_backup(
    backups: Backups, stored: Stored, since: Wanted | None, keys: KeyFilter
) -> Seen:
    """All that one backup has in its own history."""
    snapshot = backups.find_for_restore(stored)
    known = moment.recorded(snapshot.manifest, backups.manifests)
    after = since.revision_before(known) if since else 0
    return _in_snapshot(backups, snapshot, known, after, keys)


def seen_until_now(backups: Backups, since: Wanted | None, keys: KeyFilter) -> Seen:
    """From ``since`` on, or as far back as backups and logs allow; also from before a
    restore. Without ``since``, what etcd's own history has."""
    sources = Sources.look(backups)
    if not sources.histories:
        return seen_in_backup(backups, Latest(), since, keys)  # which says why not
    if isinstance(since, AtTime):
        sources.read_times_around(since.time)
    seen = _in_history(sources, sources.histories[0], since, keys)
    for later, history in pairwise(sources.histories):
        if not since or since.revision_before(seen.known) >= seen.after:
            break
        has_gap = seen.after > min((one.revision for one in later.known), default=0)
        # Before 3.4.27 and 3.5.10, a restore makes etcd count the same revisions again.
        if has_gap or history.revision > seen.after:
            break
        backups.run.ui.step(f"Look before the restore, in cluster {history.cluster_id}")
        seen = seen.after_those_of(_in_history(sources, history, since, keys))
    return seen


def _in_history(
    sources: Sources, history: History, since: Wanted | None, keys: KeyFilter
) -> Seen:
    backups = sources.backups
    last = _last_snapshot(sources, history)
    begin = (last.info.compact_revision or 0) if last else history.revision
    after = since.revision_before(history.known) if since else begin
    if history.ends_in_log or not last:
        begin = END
    trouble = None
    if after < begin:
        for base in sources.bases(history, _bases_for(history, after, begin)):
            try:
                return _in_log(sources, history, base, last, after, keys)
            except Refused as error:
                trouble = error
    if not last:
        raise trouble or Refused(
            "no member gives a snapshot, and no log leads on from a backup",
            hint="inv status",
            kind="no-earlier-backup",
        )
    if trouble:
        backups.run.ui.warn(f"{trouble}; this is all that {last.name} has")
    seen = _in_snapshot(backups, last, history.known, after, keys)
    return replace(seen, is_current=bool(history.running))


def _last_snapshot(sources: Sources, history: History) -> Snapshot | None:
    searched = sources.backups.searched
    id_ = history.cluster_id
    if last := searched.get(id_) or sources.snapshot_after(history, history.revision):
        searched[id_] = last
    return last


def _bases_for(history: History, after: int, before: int) -> list[Manifest | None]:
    """From where a log may lead to the changes between two revisions, the best first.

    That is the last backup before them. If the logs do not go back that far, each later
    one shows fewer of them.
    """
    earlier = [backup for backup in history.bases if backup.revision <= after]
    later = [
        backup for backup in history.bases_with_log if after < backup.revision < before
    ]
    return [earlier[-1] if earlier else None, *later]


def _in_snapshot(
    backups: Backups,
    snapshot: Snapshot,
    known: Sequence[Moment],
    after: int,
    keys: KeyFilter,
) -> Seen:
    after = max(after, snapshot.info.compact_revision or 0)
    writers = find_writers(backups.run, snapshot, after, backups.work)
    groups, deletions = sort_out(
        read_changes(snapshot.path),
        keys,
        after,
        lambda revision: writers.get(revision, UNKNOWN),
    )
    stored = snapshot.name if snapshot.manifest in backups.manifests else ""
    revision = snapshot.info.revision
    seen = Seen(snapshot.name, stored, after, revision, groups, known, bool(writers))
    return replace(seen, deletions=deletions)


def _in_log(
    sources: Sources,
    history: History,
    base: Snapshot | None,
    last: Snapshot | None,
    after: int,
    keys: KeyFilter,
) -> Seen:
    """The changes in the history of ``base``, and those that the log has since then."""
    backups = sources.backups
    run = backups.run
    members = member_names(history.running, history.backups)
    end = last.info.revision if last and not history.ends_in_log else END
    oldest = (base and base.info.compact_revision) or 0
    after = max(after, oldest)
    # of the newest revisions: those that were read ahead, and the one before them
    writers: deque[Writer] = deque(maxlen=kept_changes.BATCH + 1)

    @cache
    def writer(kind: str, client: str, member: int) -> Writer:
        return find_writer([Request(kind, client, member, b"")], members, run.config)

    with replay_from(base, history, backups) as replay:

        def writer_of(revision: int) -> Writer:
            age = replay.state.revision - revision
            return writers[-1 - age] if age < len(writers) else UNKNOWN

        def changes() -> Iterator[KeyValue]:
            if base:
                yield from read_changes(base.path)
            for request, written in replay.writes(end):
                writers.append(writer(request.kind, request.client, request.member))
                yield from written

        noted = kept_changes.noting(changes(), backups)
        groups, deletions = sort_out(noted, keys, after, writer_of)
        replay.require(end)
        if replay.confirm(last) and not history.fell_behind:
            kept_changes.keep(
                backups, history.cluster_id, oldest, replay.state.revision
            )
        if trouble := end == END and replay.chain.trouble:
            run.ui.warn(f"later changes may be missing: {trouble}")
        name = last.name if last else replay.origin
        revision = replay.state.revision
    return Seen(name, "", after, revision, groups, history.known, True, True, deletions)
