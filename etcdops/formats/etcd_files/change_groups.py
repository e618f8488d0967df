"""Summarize millions of key changes as a few groups of related changes.

The goal is to find an accidental deletion or overwrite, which may span one transaction
or thousands, among the normal writes of applications.

A group holds changes of one kind (added, changed or deleted) that are under one
directory and close together in revisions. A directory here is a key prefix that ends in
a slash. A group's weight approximates the number of keys whose values were lost.
"""

from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import dataclass, field
from itertools import groupby
from operator import attrgetter
from typing import Any

from etcdops.formats.etcd.key_format import KeyValue

MAX_UNMERGED_GROUPS = 20  # with at most this many groups, none are merged
MAX_GROUPS = 10_000  # above this, merge groups that are farther apart as well
# Merge once the new groups hold this many keys, so that repeated keys are stored once.
MAX_NEW_KEYS = 50_000
MAX_REVISION_GAP = 100  # the most revisions between two changes of one group
# A transaction with this many keys is not merged with the small ones around it.
LARGE_TXN_KEYS = 100
MAX_DIR_DEPTH = 3  # slashes in a directory name, such as /registry/pods/
MAX_DIRS = 200  # above this, group by the parent directories


@dataclass(slots=True)
class ChangeGroup:
    """A group of related changes."""

    kind: str  # added, changed or deleted
    # Whether the keys had a lease, and so expire when their application stops.
    leased: bool
    first: int  # the first and last revision
    last: int
    count: int  # the number of changes
    prefix: bytes  # the only key, or the directory that contains all the keys
    weight: float
    # The distinct keys, for the kind "changed" only. Additions and deletions rarely
    # repeat a key, so ``count`` is close enough for those.
    changed: set[bytes] = field(default_factory=set)
    large: bool = False  # consists of transactions of at least LARGE_TXN_KEYS keys
    writers: set[Any] = field(default_factory=set)  # who made the changes
    changes_objects: bool = False  # some changed keys are Kubernetes objects

    @property
    def keys(self) -> int:
        return 1 if self.is_single else len(self.changed) or self.count

    @property
    def is_single(self) -> bool:
        """Whether ``prefix`` is a single key rather than a directory."""
        is_dir = self.prefix[-1:] in (b"/", b"")
        return self.count == 1 or len(self.changed) == 1 or not is_dir

    def add(self, other: ChangeGroup) -> None:
        """Merge a later group into this one."""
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
        """Add another change from the same revision."""
        self.count += 1
        self.prefix = _common_dir(self.prefix, key)
        if self.kind == "changed":
            if key in self.changed:
                return
            self.changed.add(key)
        self.weight += weight


def _common_dir(prefix: bytes, other: bytes) -> bytes:
    if prefix.endswith(b"/") and other.startswith(prefix):  # the common case
        return prefix
    if prefix != other:
        prefix = prefix[: prefix.rfind(b"/") + 1]
    while not other.startswith(prefix):
        prefix = prefix[: prefix.rfind(b"/", 0, -1) + 1]
    return prefix


@dataclass
class ChangeGroups:
    """The result of grouping changes.

    Attributes:
        all: The groups, oldest first.
        count: The total number of changes.
        joined: Whether there were so many groups that related ones were merged across
            revisions.
    """

    all: list[ChangeGroup]
    count: int
    joined: bool

    def largest(self, number: int) -> list[ChangeGroup]:
        """Return up to ``number`` of the heaviest groups, newest first.

        This modifies the groups, so call it only once, at the end.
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
            # A client that deletes keys one by one moves from directory to directory.
            same = [other for other in chosen if _is_same_bulk_deletion(other, group)]
            if self.joined and same:
                same[0].add(group)
            else:
                chosen.append(group)
        return sorted(chosen, key=attrgetter("last"), reverse=True)

    def _lost_since(self, deletion: ChangeGroup) -> int:
        """Estimate the net loss of keys in the directory since ``deletion`` started.

        Deleted keys may have been added again, and some directories are used as queues.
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
    """Merge groups of the same kind and directory that are within ``gap`` revisions.

    All keys share their first ``start`` bytes.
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
    """Group the changes after revision ``after`` to keys that start with ``prefix``.

    ``writer_of`` returns the client that wrote a given revision.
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
            if has_lease:  # the application will recreate the key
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
    """Classify a change by the key's new version, and estimate how much it loses."""
    if version == 0:
        return "deleted", 1
    if version == 1:
        return "added", 0.01
    return "changed", 1 / version  # frequently updated values matter less


def most_damaging(groups: Iterable[ChangeGroup]) -> ChangeGroup | None:
    """Return the group that the user most likely wants to undo.

    Rank by the order of magnitude of the weight, then prefer deletions, and then the
    newest group.
    """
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
    """Return whether two groups are nearby or overlapping deletions of similar size."""
    kinds = {(group.kind, group.leased) for group in (before, after)}
    lighter, heavier = sorted((before.weight, after.weight))
    return (
        kinds == {("deleted", False)}
        and after.first - before.last <= MAX_REVISION_GAP
        and lighter * 10 >= heavier
    )
