"""Find old objects that would conflict with current ones if they were restored.

Writing to etcd bypasses the API server, which never changes a UID and never assigns an
address twice. Controllers rely on both guarantees. They delete anything that refers to
a nonexistent UID, including a volume and its data.
"""

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import NamedTuple

from etcdops.formats.etcd.key_format import KeyValue
from etcdops.formats.kubernetes.encodings import decompress
from etcdops.formats.kubernetes.keys import DATA_ONLY_RESOURCES, NAMESPACES
from etcdops.formats.kubernetes.objects import KubernetesObject, read_object
from etcdops.formats.kubernetes.restore_order import ObjectGraph

UID = re.compile(rb"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")


class Overwrite(NamedTuple):
    """An old object that would replace a current one.

    Attributes:
        old: The object to restore.
        now: The current object under the same key.
        created: The revision at which the current key was created.
    """

    old: KubernetesObject
    now: KubernetesObject
    created: int

    @property
    def is_opaque(self) -> bool:
        return bool(self.old.opaque or self.now.opaque)

    @property
    def may_change_uid(self) -> bool:
        if self.is_opaque:
            return self.created > self.old.revision
        return self.old.uid != self.now.uid

    @property
    def lost_versions(self) -> list[str]:
        """The current stored versions that the old definition does not list as stored.

        The API server cannot read an object whose version is missing from its
        definition.
        """
        return sorted({*self.now.stored_versions} - {*self.old.stored_versions})

    @property
    def is_harmless(self) -> bool:
        """Whether the overwrite keeps the UID, owners, claim and stored versions."""
        if self.may_change_uid or self.lost_versions:
            return False
        return self.old.references == self.now.references


class LiveObjects:
    """An index of the objects that currently exist.

    ``holders`` maps each of the given ``uids`` to the other objects that mention it.
    """

    def __init__(self, entries: Iterable[KeyValue], uids: Collection[str] = ()) -> None:
        self.by_uid: dict[str, KubernetesObject] = {}
        self.holders: dict[str, list[KubernetesObject]] = defaultdict(list)
        self._all: list[KubernetesObject] = []
        self._by_namespace: dict[str, list[KubernetesObject]] = defaultdict(list)
        for entry in entries:
            object_ = read_object(entry.key, entry.value, entry.changed)
            if not object_:
                continue
            self._all.append(object_)
            self._by_namespace[object_.ref.namespace].append(object_)
            if object_.uid:
                self.by_uid[object_.uid] = object_
            in_value = UID.findall(decompress(entry.value))
            contained = {*map(bytes.decode, in_value), *object_.references}
            for uid in contained - {object_.uid}:
                if uid in uids:
                    self.holders[uid].append(object_)

    def unchanged_opaque_keys(self, old: ObjectGraph) -> set[bytes]:
        """Return the keys of opaque objects that have the same value as in ``old``."""
        before = {
            (object_.key, object_.digest)
            for object_ in old.objects.values()
            if object_.digest
        }
        return {
            object_.key
            for object_ in self._all
            if (object_.key, object_.digest) in before
        }

    def in_same_scope(self, object_: KubernetesObject) -> list[KubernetesObject]:
        """Return the objects in the same namespace, or all for a cluster-scoped object.

        For a Namespace, return the objects in it.
        """
        resource, namespace, name = object_.ref
        if namespace or resource == NAMESPACES:
            return self._by_namespace[namespace or name]
        return self._all


def harmful_overwrites(
    replacements: Iterable[Overwrite],
    old: ObjectGraph,
    incoming: Collection[KubernetesObject],
    live: LiveObjects,
) -> dict[KubernetesObject, str]:
    """Return the old objects that must not replace the current ones, with reasons.

    ``incoming`` lists all the objects that will be written together.
    """
    keys = {item.key for item in incoming} | live.unchanged_opaque_keys(old)
    uids = {item.uid for item in incoming} | live.by_uid.keys()

    def reasons(replacement: Overwrite) -> Iterator[str]:
        if replacement.may_change_uid:
            for user in _users_of_uid(replacement, live, keys):
                yield f"it was recreated, and {user}"
        if replacement.is_opaque:
            yield from _opaque_risks(replacement.old, old, live, uids)
        before, now, _ = replacement
        if now.claim != before.claim and now.claim in live.by_uid:
            yield f"{live.by_uid[now.claim]} uses it now"
        for version in replacement.lost_versions:
            yield f"its objects may now be stored in the newer version {version}"
        if before.references - now.references - uids:
            yield "its old owner or claim is gone, so Kubernetes would delete it"

    first = {item.old: next(reasons(item), "") for item in replacements}
    return {item: why for item, why in first.items() if why}


def _users_of_uid(
    replacement: Overwrite, live: LiveObjects, reverted_keys: Collection[bytes]
) -> Iterator[str]:
    """Describe each object that may depend on the current object's UID.

    ``reverted_keys`` lists the keys that will have their old values after the restore.
    """
    now = replacement.now
    for holder in live.holders[now.uid]:
        yield f"{holder} refers to its new UID"
    for other in live.in_same_scope(now):
        if other.key == now.key or other.key in reverted_keys:
            continue
        if other.revision < replacement.created:
            continue
        owners = [(owner.kind, owner.name) for owner in other.owners]
        if now.opaque:
            if (now.kind, now.ref.name) in owners:
                yield f"it owns {other}"
        elif other.opaque:
            yield f"{other}, which is {other.opaque}, may refer to its new UID"
        elif (now.kind, other.kind) == ("ServiceAccount", "Pod"):
            yield f"{other} may have a token with its new UID"


def _opaque_risks(
    object_: KubernetesObject,
    old: ObjectGraph,
    live: LiveObjects,
    uids: Collection[str],
) -> Iterator[str]:
    """Describe the risks of overwriting an opaque object that was recreated.

    ``uids`` lists the UIDs that will exist after the restore.
    """
    if object_.ref.resource not in DATA_ONLY_RESOURCES:
        yield "it was recreated, and its UID cannot be read"
    for owner in old.inferred_owners(object_):
        if owner.uid not in uids:
            yield f"its old owner seems to be {owner}, which was deleted or recreated"
    if old.may_have_unread_owners(object_):
        for other in live.in_same_scope(object_):
            if other.is_custom and other.seems_to_own(object_):
                yield f"an earlier {other} may have owned it"


def taken(
    wanted: Iterable[KubernetesObject], current: Iterable[KubernetesObject]
) -> Mapping[KubernetesObject, str]:
    """Return the ``wanted`` objects whose address or port is in use, with reasons."""
    holders = {address: object_ for object_ in current for address in object_.addresses}
    return {
        object_: f"{holders[address]} now uses its {address}"
        for object_ in wanted
        for address in object_.addresses
        if holders.get(address, object_).key != object_.key
    }
