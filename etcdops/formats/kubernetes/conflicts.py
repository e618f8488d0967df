"""Finds the old objects that would harm a present one.

A write to etcd goes around the API server, which never changes a UID and gives each
address only once. Controllers rely on both: they delete what refers to a UID that no
object has, also a volume with its data.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import NamedTuple

from etcdops.formats.etcd.key_format import KeyValue
from etcdops.formats.kubernetes.encodings import decompress
from etcdops.formats.kubernetes.keys import NAMESPACES, ONLY_DATA
from etcdops.formats.kubernetes.objects import Object, read_object
from etcdops.formats.kubernetes.restore_order import Relations

UID = re.compile(rb"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")


class Overwrite(NamedTuple):
    """``old`` is to take the place of ``now``, whose key exists since the revision
    ``created``."""

    old: Object
    now: Object
    created: int

    @property
    def is_hidden(self) -> bool:
        return bool(self.old.opaque or self.now.opaque)

    @property
    def may_change_uid(self) -> bool:
        if self.is_hidden:
            return self.created > self.old.revision
        return self.old.uid != self.now.uid

    @property
    def lost_versions(self) -> list[str]:
        """The API server cannot read an object whose version its definition lacks."""
        return sorted({*self.now.stored_versions} - {*self.old.stored_versions})

    @property
    def is_harmless(self) -> bool:
        """Whether it is the same object, with the same owners, claim and versions."""
        if self.may_change_uid or self.lost_versions:
            return False
        return self.old.references == self.now.references


class Living:
    """The objects that exist now, and which of them contain one of some ``uids``."""

    def __init__(self, entries: Iterable[KeyValue], uids: Collection[str] = ()) -> None:
        self.by_uid: dict[str, Object] = {}
        self.holders: dict[str, list[Object]] = defaultdict(list)
        self._all: list[Object] = []
        self._by_namespace: dict[str, list[Object]] = defaultdict(list)
        for entry in entries:
            one = read_object(entry.key, entry.value, entry.changed)
            if not one:
                continue
            self._all.append(one)
            self._by_namespace[one.place.namespace].append(one)
            if one.uid:
                self.by_uid[one.uid] = one
            in_value = UID.findall(decompress(entry.value))
            contained = {*map(bytes.decode, in_value), *one.references}
            for uid in contained - {one.uid}:
                if uid in uids:
                    self.holders[uid].append(one)

    def opaque_as_in(self, old: Relations) -> set[bytes]:
        """The keys of the opaque objects that have their old values."""
        before = {(one.key, one.digest) for one in old.objects.values() if one.digest}
        return {one.key for one in self._all if (one.key, one.digest) in before}

    def beside(self, one: Object) -> list[Object]:
        """Those in its namespace; all for an object of the whole cluster."""
        resource, namespace, name = one.place
        if namespace or resource == NAMESPACES:
            return self._by_namespace[namespace or name]
        return self._all


def harmful(
    replacements: Iterable[Overwrite],
    old: Relations,
    coming: Collection[Object],
    living: Living,
) -> dict[Object, str]:
    """The old objects that must not replace the present ones, and why. ``coming``: all
    that are written together."""
    keys = {one.key for one in coming} | living.opaque_as_in(old)
    uids = {one.uid for one in coming} | living.by_uid.keys()

    def reasons(replacement: Overwrite) -> Iterator[str]:
        if replacement.may_change_uid:
            for user in _users_of_uid(replacement, living, keys):
                yield f"it was made anew, and {user}"
        if replacement.is_hidden:
            yield from _hidden_harm(replacement.old, old, living, uids)
        before, now, _ = replacement
        if now.claim != before.claim and now.claim in living.by_uid:
            yield f"{living.by_uid[now.claim]} uses it now"
        for version in replacement.lost_versions:
            yield f"its objects may be stored in the newer version {version} now"
        if before.references - now.references - uids:
            yield "its old owner or claim is gone, so Kubernetes would delete it"

    first = {one.old: next(reasons(one), "") for one in replacements}
    return {one: why for one, why in first.items() if why}


def _users_of_uid(
    replacement: Overwrite, living: Living, as_before: Collection[bytes]
) -> Iterator[str]:
    """What needs the present UID. The keys ``as_before`` will have old values."""
    now = replacement.now
    for holder in living.holders[now.uid]:
        yield f"{holder} refers to its new UID"
    for other in living.beside(now):
        if other.key == now.key or other.key in as_before:
            continue
        if other.revision < replacement.created:
            continue
        owners = [(owner.kind, owner.name) for owner in other.owners]
        if now.opaque:
            if (now.kind, now.place.name) in owners:
                yield f"it owns {other}"
        elif other.opaque:
            yield f"{other}, which is {other.opaque}, may refer to its new UID"
        elif (now.kind, other.kind) == ("ServiceAccount", "Pod"):
            yield f"{other} may have a token with its new UID"


def _hidden_harm(
    one: Object, old: Relations, living: Living, uids: Collection[str]
) -> Iterator[str]:
    """The doubts about an opaque object that was made anew. ``uids``: those that
    exist afterwards."""
    if one.place.resource not in ONLY_DATA:
        yield "it was made anew, and its UID cannot be read"
    for owner in old.seeming_owners(one):
        if owner.uid not in uids:
            yield f"its old owner seems to be {owner}, which is gone or was made anew"
    if old.may_lack_owners(one):
        for other in living.beside(one):
            if other.is_custom and other.seems_to_own(one):
                yield f"an earlier {other} may have owned it"


def taken(wanted: Iterable[Object], present: Iterable[Object]) -> Mapping[Object, str]:
    """The ``wanted`` objects with an address or a port that another one has now."""
    holders = {address: one for one in present for address in one.addresses}
    return {
        one: f"{holders[address]} has its {address} now"
        for one in wanted
        for address in one.addresses
        if holders.get(address, one).key != one.key
    }
