"""Finds what matters among millions of changes of keys: changes that belong together
become one group.

Somebody has deleted or changed the wrong keys, in one transaction or in thousands,
while applications went on writing. So a group has changes of one kind below one folder,
with few other revisions in between, and weighs about as much as there are keys whose
value is lost.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import dataclass, field
from itertools import groupby
from operator import attrgetter
from typing import Any

from etcdops.formats.etcd.key_format import KeyValue

MAX_UNMERGED_GROUPS = 20  # groups: up to here, each revision has its own
MAX_GROUPS = 10_000  # groups: beyond that, what is farther apart is joined as well
MAX_NEW_KEYS = 50_000  # in new groups: then they are joined, and a key is held once
MAX_REVISION_GAP = 100  # revisions between two changes that still belong together
# keys: a transaction with so many does not belong to the small ones around it
LARGE_TXN_KEYS = 100
MAX_DIR_DEPTH = 3  # slashes in the name of a folder, such as /registry/pods/
MAX_DIRS = 200  # beyond that, the folders above them are used


@dataclass(slots=True)
class ChangeGroup:
    """Changes that belong together."""

    kind: str  # added, changed or deleted
    # the keys had a lease, so they are deleted when their application is gone
    leased: bool
    first: int  # revision
    last: int
    count: int  # of changes
    prefix: bytes  # the only key, or the folder that has all keys
    weight: float
    # keys; those that were added or deleted mostly were so once
    changed: set[bytes] = field(default_factory=set)
    large: bool = False  # is of one transaction, or of several that were as large
    writers: set[Any] = field(default_factory=set)  # who has made them
    changes_objects: bool = False  # some of the changed keys are objects of Kubernetes

    @property
    def keys(self) -> int:
        return 1 if self.is_single else len(self.changed) or self.count

    @property
    def is_single(self) -> bool:
        """Whether ``prefix`` is a key, not a folder."""
        is_dir = self.prefix[-1:] in (b"/", b"")
        return self.count == 1 or len(self.changed) == 1 or not is_dir

    def add(self, other: ChangeGroup) -> None:
        """Add changes that came later."""
        self.last = max(self.last, other.last)
        self.count += other.count
        self.prefix = _common_dir(self.prefix, other.prefix)
        new = 1.0
        if other.changed:
            new = len(other.changed - self.changed) / len(other.changed)
            self.changed |= other.changed
        self.weight += other.weight * new
        self.writers |= other.writers

    def add_key(self, key: bytes, weight: float) -> None:
        """Add a change of the same revision."""
        self.count += 1
        self.prefix = _common_dir(self.prefix, key)
        if self.kind == "changed":
            if key in self.changed:
                return
            self.changed.add(key)
        self.weight += weight


def _common_dir(prefix: bytes, other: bytes) -> bytes:
    if prefix.endswith(b"/") and other.startswith(prefix):  # as it mostly is
        return prefix
    if prefix != other:
        prefix = prefix[: prefix.rfind(b"/") + 1]
    while not other.startswith(prefix):
        prefix = prefix[: prefix.rfind(b"/", 0, -1) + 1]
    return prefix


@dataclass
class ChangeGroups:
    """All groups, the oldest first; ``count`` is the number of changes in them.

    ``joined``: there were many, so changes that belong together are in one.
    """

    all: list[ChangeGroup]
    count: int
    joined: bool

    def largest(self, number: int) -> list[ChangeGroup]:
        """The groups with the largest weight, the newest first.

        Call it once, at the end.
        """

        def by_weight(group: ChangeGroup) -> tuple[float, int]:
            return group.weight, group.last

        candidates = sorted(self.all, key=by_weight)[-10 * number :]
        for group in candidates:
            if group.kind == "deleted" and not group.leased:
                group.weight = min(group.count, self._lost_since(group))
        heaviest = sorted(candidates, key=by_weight)[-number:]
        chosen: list[ChangeGroup] = []
        for group in sorted(heaviest, key=attrgetter("first")):
            # A program that deletes one key after the other goes from folder to folder.
            same = [other for other in chosen if _is_same_bulk_deletion(other, group)]
            if self.joined and same:
                same[0].add(group)
            else:
                chosen.append(group)
        return sorted(chosen, key=attrgetter("last"), reverse=True)

    def _lost_since(self, deletion: ChangeGroup) -> int:
        """How many keys fewer its folder has now than before.

        Some were added again, and some folders are queues.
        """
        lost = 0.0
        for group in self.all:
            if group.leased or not group.prefix.startswith(deletion.prefix):
                continue
            end = group.last + 1
            since = max(end - max(group.first, deletion.first), 0)
            changes = group.count * since / (end - group.first)
            if group.kind == "deleted":
                lost += changes
            elif group.kind == "added":
                lost -= changes
        return max(round(lost), 0)


def _merge_groups(
    groups: Sequence[ChangeGroup], start: int, gap: int
) -> list[ChangeGroup]:
    """``groups``, with those in one that are of the same kind, below the same folder
    and at most ``gap`` revisions apart.

    The first ``start`` bytes of all keys are equal.
    """
    for depth in range(MAX_DIR_DEPTH, -1, -1):
        directories = [_key_dir(group.prefix, start, depth) for group in groups]
        if len(set(directories)) <= MAX_DIRS:
            break
    joined: list[ChangeGroup] = []
    latest: dict[object, ChangeGroup] = {}
    for group, directory in zip(groups, directories, strict=True):
        merge_key = (group.kind, group.leased, group.large, directory)
        before = latest.get(merge_key)
        if before and group.first - before.last <= gap:
            before.add(group)
        else:
            latest[merge_key] = group
            joined.append(group)
    return joined


def _key_dir(key: bytes, start: int, depth: int) -> bytes:
    end = start
    for _ in range(depth):
        end = key.find(b"/", end) + 1 or end
    return key[:end]


def group(
    changes: Iterable[KeyValue],
    prefix: bytes = b"",
    after: int = 0,
    writer_of: Callable[[int], Hashable] = lambda revision: None,
) -> ChangeGroups:
    """The groups of all ``changes`` after a revision, of keys that begin with
    ``prefix``.

    ``writer_of`` tells who has written a revision.
    """
    groups: list[ChangeGroup] = []
    count = new_keys = 0
    gap = MAX_REVISION_GAP
    leased: set[bytes] = set()
    for revision, transaction in groupby(changes, attrgetter("changed")):
        by_kind: dict[tuple[str, bool], ChangeGroup] = {}
        writer = writer_of(revision)
        for key, _, _, lease, version in transaction:
            if not key.startswith(prefix):
                continue
            has_lease = lease > 0 or (version == 0 and key in leased)
            if lease:
                leased.add(key)
            elif leased:
                leased.discard(key)
            if revision <= after:
                continue
            kind, weight = _kind_and_weight(version)
            if has_lease:  # its application will set it again
                weight /= 1000
            if same := by_kind.get((kind, has_lease)):
                same.add_key(key, weight)
                continue
            new = ChangeGroup(kind, has_lease, revision, revision, 1, key, weight)
            if version > 1:
                new.changed.add(key)
            by_kind[kind, has_lease] = new
        for group in by_kind.values():
            group.large = group.count >= LARGE_TXN_KEYS
            group.writers.add(writer)
            count += group.count
            new_keys += len(group.changed)
            groups.append(group)
        while len(groups) > MAX_GROUPS or new_keys > MAX_NEW_KEYS:
            new_keys = 0
            groups = _merge_groups(groups, len(prefix), gap)
            if len(groups) > MAX_GROUPS // 2:
                gap *= 10
    joined = gap > MAX_REVISION_GAP or len(groups) > MAX_UNMERGED_GROUPS
    if joined:
        groups = _merge_groups(groups, len(prefix), gap)
    return ChangeGroups(groups, count, joined)


def _kind_and_weight(version: int) -> tuple[str, float]:
    """What a change to this version of a key is, and how much is lost by it."""
    if version == 0:
        return "deleted", 1
    if version == 1:
        return "added", 0.01
    return "changed", 1 / version  # a value that changes all the time is worth little


def most_damaging(groups: Iterable[ChangeGroup]) -> ChangeGroup | None:
    """The group that somebody wants to undo most likely: of the largest ones a
    deletion, and then the newest."""
    lost = [
        group
        for group in groups
        if group.kind != "added" and not group.leased and group.weight
    ]
    return max(
        lost,
        key=lambda group: (
            len(str(int(group.weight))),
            group.kind == "deleted",
            group.last,
        ),
        default=None,
    )


def _is_same_bulk_deletion(before: ChangeGroup, after: ChangeGroup) -> bool:
    """Whether both are deletions of about the same size, one after the other or at the
    same time."""
    kinds = {(group.kind, group.leased) for group in (before, after)}
    lighter, heavier = sorted((before.weight, after.weight))
    return (
        kinds == {("deleted", False)}
        and after.first - before.last <= MAX_REVISION_GAP
        and lighter * 10 >= heavier
    )
