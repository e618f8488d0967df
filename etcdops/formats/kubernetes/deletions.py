"""Trace Kubernetes deletions through key changes, from request to last effect.

`kubectl delete namespace shop` does not delete any key. It sets the namespace's
deletionTimestamp. Controllers then delete the contents one key at a time, and the
namespace last. A Deployment is deleted immediately, and the garbage collector then
deletes the objects that it owned. The revision to restore is therefore the one before
the request, and the request itself may be a put rather than a delete.

objects.py defines "noise" and "routine" objects.
"""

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

MIN_SERIES_LENGTH = 4  # this many consecutive deletions are reported as one
KUBERNETES_PREFIXES = (REGISTRY, COMPACTION_KEY)


@dataclass(slots=True)
class Deletion(ChangeGroup):
    """A deletion request and everything that was deleted as a result.

    Attributes:
        requested: The object that a client deleted, or several for a merged series.
        objects: The requested objects and all that were deleted with them, except
            noise.
        is_start_known: Whether ``first`` is the revision of the request. If not, the
            request predates the changes that were read, or is in a value that cannot be
            decoded, such as an encrypted one.
        burst: All deletions that happened in quick succession, including this one.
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
        """A selector that covers all objects, or None for a cluster-scoped series."""
        root, *others = self.requested
        if not others:
            return selector_for(root)
        namespace = root.ref.namespace
        return ObjectSelector(NAMESPACES, "", namespace) if namespace else None

    def __str__(self) -> str:
        """Return text such as 'deleted Namespace shop: 1 Deployment, 2 Services'."""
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
    """A tracker that collects deletions from a stream of key changes.

    ``all`` lists the deletions found so far, oldest first. If ``with_noise`` is set,
    ``filter_changes`` also yields the changes to routine objects.
    """

    def __init__(self, *, with_noise: bool = False) -> None:
        self.all: list[Deletion] = []
        self._objects: dict[bytes, KubernetesObject] = {}
        self._with_noise = with_noise
        self._has_seen_kubernetes = False
        self._by_uid: dict[str, Deletion] = {}
        self._by_container: dict[bytes, Deletion] = {}  # deletions in progress

    def filter_changes(
        self, changes: Iterable[KeyValue], writer_of: Callable[[int], Hashable]
    ) -> Iterator[KeyValue]:
        """Yield the ``changes`` that are neither part of a deletion nor noise.

        By the time a change is yielded, the first change of the next revision has
        already been consumed.
        """
        for revision, grouped in groupby(changes, attrgetter("changed")):
            transaction = list(grouped)
            # The API server changes one key at a time, unlike `etcdctl del --prefix`.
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
        """Mark the groups that change Kubernetes objects.

        Call this after ``filter_changes``. The key prefix alone is not enough, because
        other programs may also use /registry/.
        """
        deleted = {object_.key for deletion in self.all for object_ in deletion.objects}
        keys = self._objects.keys() | deleted
        for group in groups:
            group.changes_objects = not keys.isdisjoint(group.changed)

    def _track_object(self, change: KeyValue) -> tuple[KubernetesObject | None, bool]:
        """Return the object that ``change`` affects, and whether it is newly seen."""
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
        """Return whether a write to this object is attributable to a controller."""
        return object_.is_routine or self._cause_of(object_) is not None

    def _record_deletion_step(
        self,
        object_: KubernetesObject,
        change: KeyValue,
        is_new: bool,
        writer: Hashable,
    ) -> bool:
        """Record one step in the deletion of an object.

        Return False, and record nothing, for a routine object whose deletion was not
        caused by another deletion.
        """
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
        """Return the deletion of the object's owner, PVC, namespace or CRD."""
        uids = [*(owner.uid for owner in object_.owners), object_.claim]
        causes = [
            *map(self._by_uid.get, uids),
            *map(self._by_container.get, container_keys(object_.ref)),
        ]
        return next(filter(None, causes), None)

    def _inferred_cause(
        self, object_: KubernetesObject, revision: int
    ) -> Deletion | None:
        """Guess which recent deletion caused this one, when no UID links them."""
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
    """Merge each series of consecutive deletions into a single deletion.

    A series is confined to one namespace or one cluster-scoped resource, as produced by
    `kubectl delete configmaps --all`.
    """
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
    """Set ``burst`` on each deletion that has not been undone.

    Unlike a series, a burst can span namespaces and include cluster-scoped objects, as
    a single `kubectl delete -f` can.
    """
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
    """Sort the deletions of a burst into the order in which to undo them.

    Namespaces, CRDs and owners come before the objects that depend on them. PVCs,
    Secrets and ConfigMaps come before the objects whose controllers would otherwise
    recreate them.
    """

    def priority(deletion: Deletion) -> tuple[bool, bool, bool, int]:
        root = deletion.requested[0]
        has_data = root.ref.resource in (CLAIMS, *DATA_ONLY_RESOURCES)
        return not root.is_container, bool(root.owners), not has_data, deletion.first

    return sorted(burst, key=priority)


def worst_deletion(deletions: Iterable[Deletion]) -> Deletion | None:
    """Return the deletion that the user most likely wants to undo.

    That is the newest of the largest deletions, comparing sizes by order of magnitude.
    """
    return max(
        (deletion for deletion in deletions if not deletion.is_undone),
        key=lambda deletion: (
            len(str(deletion.count)),
            deletion.count > 1,
            deletion.first,
        ),
        default=None,
    )
