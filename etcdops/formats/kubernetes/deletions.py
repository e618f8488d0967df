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
from etcdops.formats.etcd_files.change_groups import MAX_REVISION_GAP, ChangeGroup
from etcdops.formats.kubernetes.keys import (
    CLAIMS,
    COMPACTION_KEY,
    DATA_ONLY_RESOURCES,
    NAMESPACES,
    REGISTRY,
    container_keys,
)
from etcdops.formats.kubernetes.object_selector import ObjectSelector, selector_for
from etcdops.formats.kubernetes.objects import KubernetesObject, read_object, summary

MIN_SERIES_LENGTH = 4  # from so many deletions in a row on, they count as one
KUBERNETES_PREFIXES = (REGISTRY, COMPACTION_KEY)  # how its keys begin


@dataclass(slots=True)
class Deletion(ChangeGroup):
    """``requested``: what somebody has deleted; several objects for a series.
    ``objects``: these, and all that went with them, without noise.

    ``is_start_known``: ``first`` is the revision of the request. Otherwise that is before
    the changes that were read, or in an opaque value.

    ``burst``: all deletions that have followed each other closely, with this one.
    """

    requested: list[KubernetesObject] = field(default_factory=list)
    objects: list[KubernetesObject] = field(default_factory=list)
    is_start_known: bool = True
    is_undone: bool = False
    burst: list[Deletion] = field(default_factory=list, compare=False, repr=False)

    @property
    def keys(self) -> int:
        return self.count

    @property
    def target(self) -> ObjectSelector | None:
        """What has all its objects; None for a series outside of namespaces."""
        root, *others = self.requested
        if not others:
            return selector_for(root)
        namespace = root.ref.namespace
        return ObjectSelector(NAMESPACES, "", namespace) if namespace else None

    def __str__(self) -> str:
        """Such as 'deleted Namespace shop: 1 Deployment, 2 Services'."""
        root, *others = self.requested
        if others:
            namespace = root.ref.namespace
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

    ``with_noise``: ``filter_changes`` lets the changes of routine objects through.
    """

    def __init__(self, *, with_noise: bool = False) -> None:
        self.all: list[Deletion] = []
        self._objects: dict[bytes, KubernetesObject] = {}
        self._with_noise = with_noise
        self._has_seen_kubernetes = False
        self._by_uid: dict[str, Deletion] = {}
        self._by_container: dict[bytes, Deletion] = {}  # while that is being deleted

    def filter_changes(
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
                if not change.key.startswith(KUBERNETES_PREFIXES):
                    yield change
                    continue
                object_, is_new = self._track_object(change)
                if not object_:
                    is_noise = change.key == COMPACTION_KEY
                elif is_request and (object_.deletion or not change.version):
                    is_noise = object_.is_routine
                    if self._record_deletion_step(
                        object_, change, is_new, writer_of(revision)
                    ):
                        continue
                else:
                    is_noise = object_.is_noise or (
                        is_request and self._is_controller_write(object_)
                    )
                if self._with_noise or not is_noise:
                    yield change

    def mark_objects(self, groups: Iterable[ChangeGroup]) -> None:
        """After ``filter_changes``. Other programs may have keys below /registry/, too."""
        deleted = {object_.key for deletion in self.all for object_ in deletion.objects}
        keys = self._objects.keys() | deleted
        for group in groups:
            group.changes_objects = not keys.isdisjoint(group.changed)

    def _track_object(self, change: KeyValue) -> tuple[KubernetesObject | None, bool]:
        """The object that is written or deleted, and whether it is seen for the first
        time."""
        before = self._objects.pop(change.key, None)
        if not change.version:
            self._by_container.pop(change.key, None)
            return before, False
        object_ = read_object(change.key, change.value)
        if not object_ or (object_.may_be_foreign and not self._has_seen_kubernetes):
            return None, not before
        self._has_seen_kubernetes = True
        self._objects[object_.key] = object_
        if not object_.deletion and (earlier := self._by_uid.pop(object_.uid, None)):
            self._by_container.pop(object_.key, None)
            earlier.is_undone |= earlier.prefix == object_.key
        return object_, not before

    def _is_controller_write(self, object_: KubernetesObject) -> bool:
        """Whether a write to this object is the work of a controller."""
        return object_.is_routine or self._cause_of(object_) is not None

    def _record_deletion_step(
        self,
        object_: KubernetesObject,
        change: KeyValue,
        is_new: bool,
        writer: Hashable,
    ) -> bool:
        """Add a step of the deletion of this object. Returns False if it is routine,
        and no consequence of another one."""
        revision = change.changed
        deletion = self._by_uid.get(object_.uid)
        if not deletion:
            deletion = self._cause_of(object_) or self._inferred_cause(
                object_, revision
            )
            if not deletion and object_.is_routine:
                return False
            if not deletion:
                deletion = Deletion(
                    "deleted", False, revision, revision, 0, object_.key, 1
                )
                deletion.requested.append(object_)
                deletion.writers.add(writer)
                is_opaque_container = object_.is_container and object_.opaque
                deletion.is_start_known = not (is_new or is_opaque_container)
                self.all.append(deletion)
            if not object_.is_noise:
                deletion.objects.append(object_)
                deletion.count += 1
            if object_.uid:
                self._by_uid[object_.uid] = deletion
        if object_.is_container and change.version:
            self._by_container[object_.key] = deletion
        deletion.last = revision
        return True

    def _cause_of(self, object_: KubernetesObject) -> Deletion | None:
        """The deletion of its owner, claim, namespace or definition."""
        uids = [*(owner.uid for owner in object_.owners), object_.claim]
        causes = [
            *map(self._by_uid.get, uids),
            *map(self._by_container.get, container_keys(object_.ref)),
        ]
        return next(filter(None, causes), None)

    def _inferred_cause(
        self, object_: KubernetesObject, revision: int
    ) -> Deletion | None:
        """A deletion that has just taken an object along, if no UID shows that."""
        for deletion in self.all[-MIN_SERIES_LENGTH:]:
            if revision - deletion.last > MAX_REVISION_GAP:
                continue
            owners = deletion.objects if object_.opaque else ()
            is_owned = any(owner.seems_to_own(object_) for owner in owners)
            root = deletion.requested[0]
            is_named = root.opaque and any(map(root.is_named_by, object_.owners))
            if is_owned or is_named or root.is_served_by(object_):
                return deletion
        return None


def merge_series(deletions: Iterable[Deletion]) -> list[Deletion]:
    """``deletions``, with those as one that follow each other in a namespace, or
    outside of namespaces in one resource: `kubectl delete configmaps --all`."""
    all_series: list[list[Deletion]] = []
    latest: dict[Hashable, list[Deletion]] = {}
    for deletion in deletions:
        (root,) = deletion.requested
        where = root.ref.namespace or (root.ref.resource,)
        series = None if root.is_container else latest.get(where)
        if not series or deletion.first - series[-1].last > MAX_REVISION_GAP:
            series = latest[where] = []
            all_series.append(series)
        series.append(deletion)
    return [
        item
        for series in all_series
        for item in (series if len(series) < MIN_SERIES_LENGTH else [_join(series)])
    ]


def _join(series: Sequence[Deletion]) -> Deletion:
    first = series[0]
    return replace(
        first,
        prefix=first.prefix[: first.prefix.rfind(b"/") + 1],
        last=max(deletion.last for deletion in series),
        count=sum(deletion.count for deletion in series),
        writers={writer for deletion in series for writer in deletion.writers},
        requested=[object_ for deletion in series for object_ in deletion.requested],
        objects=[object_ for deletion in series for object_ in deletion.objects],
        is_undone=all(deletion.is_undone for deletion in series),
    )


def link_bursts(deletions: Iterable[Deletion]) -> None:
    """Set the ``burst`` of each that is not undone yet. One `kubectl delete -f` may have
    objects of several namespaces, and of the whole cluster."""
    burst: list[Deletion] = []
    end = 0
    for deletion in sorted(deletions, key=attrgetter("first")):
        if deletion.is_undone:
            continue
        if deletion.first - end > MAX_REVISION_GAP:
            burst = []
        burst.append(deletion)
        deletion.burst = burst
        end = max(end, deletion.last)


def in_undo_order(burst: Iterable[Deletion]) -> list[Deletion]:
    """Namespaces and owners come before what needs them. Claims and passwords come
    before the objects whose controllers would make new ones."""

    def priority(deletion: Deletion) -> tuple[bool, bool, bool, int]:
        root = deletion.requested[0]
        has_data = root.ref.resource in (CLAIMS, *DATA_ONLY_RESOURCES)
        return not root.is_container, bool(root.owners), not has_data, deletion.first

    return sorted(burst, key=priority)


def worst_deletion(deletions: Iterable[Deletion]) -> Deletion | None:
    """That which somebody wants to undo most likely: of the largest, the newest."""
    return max(
        (deletion for deletion in deletions if not deletion.is_undone),
        key=lambda deletion: (
            len(str(deletion.count)),
            deletion.count > 1,
            deletion.first,
        ),
        default=None,
    )
