"""Finds the deletions of Kubernetes among the changes of keys, each from its request to
its last consequence.

`kubectl delete namespace shop` deletes no key. It writes a time of deletion into the
namespace. Then controllers delete what is in it, one key after the other, and the
namespace last. A Deployment goes at once, and the garbage collector then deletes what
it has owned. So the time to go back to is before the request, which may be a write.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from itertools import groupby
from operator import attrgetter

from etcdops.formats.etcd.key_format import KeyValue
from etcdops.formats.etcd_files.change_groups import GAP, Group
from etcdops.formats.kubernetes.keys import (
    CLAIMS,
    COMPACTION_KEY,
    NAMESPACES,
    ONLY_DATA,
    REGISTRY,
    container_keys,
)
from etcdops.formats.kubernetes.object_selector import Target, target_of
from etcdops.formats.kubernetes.objects import Object, read_object, summary

SERIES = 4  # from so many deletions in a row on, they count as one
OF_KUBERNETES = (REGISTRY, COMPACTION_KEY)  # how its keys begin


@dataclass(slots=True)
class Deletion(Group):
    """``requested``: what somebody has deleted; several objects for a series.
    ``objects``: these, and all that went with them, without noise.

    ``has_begin``: ``first`` is the revision of the request. Otherwise that is before
    the changes that were read, or in an opaque value.

    ``row``: all deletions that have followed each other closely, with this one.
    """

    requested: list[Object] = field(default_factory=list)
    objects: list[Object] = field(default_factory=list)
    has_begin: bool = True
    is_undone: bool = False
    row: list[Deletion] = field(default_factory=list, compare=False, repr=False)

    @property
    def keys(self) -> int:
        return self.count

    @property
    def target(self) -> Target | None:
        """What has all its objects; None for a series outside of namespaces."""
        root, *others = self.requested
        if not others:
            return target_of(root)
        namespace = root.place.namespace
        return Target(NAMESPACES, "", namespace) if namespace else None

    def __str__(self) -> str:
        """Such as 'deleted Namespace shop: 1 Deployment, 2 Services'."""
        root, *others = self.requested
        if others:
            namespace = root.place.namespace
            where = f" in namespace {namespace}:" if namespace else ""
            text = f"deleted{where} {summary(self.objects)}"
        elif consequences := summary(self.objects[1:]):
            text = f"deleted {root}: {consequences}"
        else:
            text = f"deleted {root}"
        return f"{text} (restored since)" if self.is_undone else text


class Deletions:
    """Follows the objects through the changes of keys. ``all``: the deletions so far,
    the oldest first.

    ``with_noise``: ``sift`` lets the changes of routine objects through.
    """

    def __init__(self, *, with_noise: bool = False) -> None:
        self.all: list[Deletion] = []
        self._objects: dict[bytes, Object] = {}
        self._with_noise = with_noise
        self._has_seen_kubernetes = False
        self._by_uid: dict[str, Deletion] = {}
        self._by_container: dict[bytes, Deletion] = {}  # while that is being deleted

    def sift(
        self, changes: Iterable[KeyValue], writer_of: Callable[[int], Hashable]
    ) -> Iterator[KeyValue]:
        """Yield the ``changes`` that are neither part of a deletion nor noise.

        It has read the first change of the next revision by then.
        """
        for revision, grouped in groupby(changes, attrgetter("changed")):
            transaction = list(grouped)
            # An API server changes one key at a time, and `etcdctl del --prefix` many.
            is_request = len(transaction) == 1
            for change in transaction:
                if not change.key.startswith(OF_KUBERNETES):
                    yield change
                    continue
                one, is_new = self._follow(change)
                if not one:
                    is_noise = change.key == COMPACTION_KEY
                elif is_request and (one.deletion or not change.version):
                    is_noise = one.is_routine
                    if self._note(one, change, is_new, writer_of(revision)):
                        continue
                else:
                    is_noise = one.is_noise or (is_request and self._is_aftermath(one))
                if self._with_noise or not is_noise:
                    yield change

    def mark_objects(self, groups: Iterable[Group]) -> None:
        """After ``sift``. Other programs may have keys below /registry/, too."""
        deleted = {one.key for deletion in self.all for one in deletion.objects}
        keys = self._objects.keys() | deleted
        for group in groups:
            group.changes_objects = not keys.isdisjoint(group.changed)

    def _follow(self, change: KeyValue) -> tuple[Object | None, bool]:
        """The object that is written or deleted, and whether it is seen for the first
        time."""
        before = self._objects.pop(change.key, None)
        if not change.version:
            self._by_container.pop(change.key, None)
            return before, False
        one = read_object(change.key, change.value)
        if not one or (one.may_be_foreign and not self._has_seen_kubernetes):
            return None, not before
        self._has_seen_kubernetes = True
        self._objects[one.key] = one
        if not one.deletion and (earlier := self._by_uid.pop(one.uid, None)):
            self._by_container.pop(one.key, None)
            earlier.is_undone |= earlier.prefix == one.key
        return one, not before

    def _is_aftermath(self, one: Object) -> bool:
        """Whether a write to this object is the work of a controller."""
        return one.is_routine or self._cause_of(one) is not None

    def _note(
        self, one: Object, change: KeyValue, is_new: bool, writer: Hashable
    ) -> bool:
        """Add a step of the deletion of this object. Returns False if it is routine,
        and no consequence of another one."""
        revision = change.changed
        deletion = self._by_uid.get(one.uid)
        if not deletion:
            deletion = self._cause_of(one) or self._seeming_cause(one, revision)
            if not deletion and one.is_routine:
                return False
            if not deletion:
                deletion = Deletion("deleted", False, revision, revision, 0, one.key, 1)
                deletion.requested.append(one)
                deletion.writers.add(writer)
                is_hidden = one.is_container and one.opaque
                deletion.has_begin = not (is_new or is_hidden)
                self.all.append(deletion)
            if not one.is_noise:
                deletion.objects.append(one)
                deletion.count += 1
            if one.uid:
                self._by_uid[one.uid] = deletion
        if one.is_container and change.version:
            self._by_container[one.key] = deletion
        deletion.last = revision
        return True

    def _cause_of(self, one: Object) -> Deletion | None:
        """The deletion of its owner, claim, namespace or definition."""
        uids = [*(owner.uid for owner in one.owners), one.claim]
        causes = [
            *map(self._by_uid.get, uids),
            *map(self._by_container.get, container_keys(one.place)),
        ]
        return next(filter(None, causes), None)

    def _seeming_cause(self, one: Object, revision: int) -> Deletion | None:
        """A deletion that has just taken an object along, if no UID shows that."""
        for deletion in self.all[-SERIES:]:
            if revision - deletion.last > GAP:
                continue
            owners = deletion.objects if one.opaque else ()
            is_owned = any(owner.seems_to_own(one) for owner in owners)
            root = deletion.requested[0]
            is_named = root.opaque and any(map(root.is_named_by, one.owners))
            if is_owned or is_named or root.is_served_by(one):
                return deletion
        return None


def in_series(deletions: Iterable[Deletion]) -> list[Deletion]:
    """``deletions``, with those as one that follow each other in a namespace, or
    outside of namespaces in one resource: `kubectl delete configmaps --all`."""
    rows: list[list[Deletion]] = []
    latest: dict[Hashable, list[Deletion]] = {}
    for deletion in deletions:
        (root,) = deletion.requested
        where = root.place.namespace or (root.place.resource,)
        row = None if root.is_container else latest.get(where)
        if not row or deletion.first - row[-1].last > GAP:
            row = latest[where] = []
            rows.append(row)
        row.append(deletion)
    return [one for row in rows for one in (row if len(row) < SERIES else [_join(row)])]


def _join(row: Sequence[Deletion]) -> Deletion:
    first = row[0]
    return replace(
        first,
        prefix=first.prefix[: first.prefix.rfind(b"/") + 1],
        last=max(deletion.last for deletion in row),
        count=sum(deletion.count for deletion in row),
        writers={writer for deletion in row for writer in deletion.writers},
        requested=[one for deletion in row for one in deletion.requested],
        objects=[one for deletion in row for one in deletion.objects],
        is_undone=all(deletion.is_undone for deletion in row),
    )


def link_rows(deletions: Iterable[Deletion]) -> None:
    """Set the ``row`` of each that is not undone yet. One `kubectl delete -f` may have
    objects of several namespaces, and of the whole cluster."""
    row: list[Deletion] = []
    end = 0
    for deletion in sorted(deletions, key=attrgetter("first")):
        if deletion.is_undone:
            continue
        if deletion.first - end > GAP:
            row = []
        row.append(deletion)
        deletion.row = row
        end = max(end, deletion.last)


def in_order_of_undo(row: Iterable[Deletion]) -> list[Deletion]:
    """Namespaces and owners come before what needs them. Claims and passwords come
    before the objects whose controllers would make new ones."""

    def turn(deletion: Deletion) -> tuple[bool, bool, bool, int]:
        root = deletion.requested[0]
        has_data = root.place.resource in (CLAIMS, *ONLY_DATA)
        return not root.is_container, bool(root.owners), not has_data, deletion.first

    return sorted(row, key=turn)


def worst_deletion(deletions: Iterable[Deletion]) -> Deletion | None:
    """That which somebody wants to undo most likely: of the largest, the newest."""
    return max(
        (deletion for deletion in deletions if not deletion.is_undone),
        key=lambda one: (len(str(one.count)), one.count > 1, one.first),
        default=None,
    )
