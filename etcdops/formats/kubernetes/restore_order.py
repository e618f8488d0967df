"""Which objects of an earlier point in time can come back into a cluster that runs, and
in which order. Its controllers see each write at once, and act on it."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from etcdops.formats.etcd.key_format import KeyValue
from etcdops.formats.kubernetes.keys import (
    ALLOCATIONS,
    CLAIMS,
    DEFINITIONS,
    NAMESPACES,
    container_keys,
    place_of,
)
from etcdops.formats.kubernetes.object_selector import Target
from etcdops.formats.kubernetes.objects import Object

Objects = Mapping[bytes, Object]  # by key


class Relations:
    """The objects of one point in time, and how they depend on each other."""

    def __init__(self, objects: Objects) -> None:
        self.objects = objects
        self._by_uid = {one.uid: one for one in objects.values() if one.uid}
        self._dependents: dict[bytes, list[Object]] = defaultdict(list)
        self._custom: dict[str, list[Object]] = defaultdict(list)  # by namespace
        self._by_uid |= dict(self._opaque_owners())
        for one in objects.values():
            if one.is_custom:
                self._custom[one.place.namespace].append(one)
            for parent in self.parents(one):
                self._dependents[parent.key].append(one)

    def _opaque_owners(self) -> Iterator[tuple[str, Object]]:
        """The opaque objects that others name as their owners, each with its UID."""
        by_name = defaultdict(list)
        for one in self.objects.values():
            if one.opaque:
                by_name[one.place.namespace, one.place.name].append(one)
        for one in self.objects.values():
            for owner in one.owners:
                beside = by_name[one.place.namespace, owner.name]
                for other in (*by_name["", owner.name], *beside):
                    if owner.uid not in self._by_uid and other.is_named_by(owner):
                        yield owner.uid, other

    def in_keys(self, entries: Iterable[KeyValue]) -> list[Object]:
        keys = (entry.key for entry in entries)
        return [self.objects[key] for key in keys if key in self.objects]

    def owners(self, one: Object) -> list[Object]:
        known = (self._by_uid.get(owner.uid) for owner in one.owners)
        return [owner for owner in known if owner]

    def seeming_owners(self, one: Object) -> list[Object]:
        """The custom objects whose names fit an opaque one best. An operator gives
        the name of a Database also to what that owns, so the topmost one counts."""

        def fit(owner: Object) -> tuple[int, bool]:
            return len(owner.place.name), not owner.owners

        custom = self._custom[one.place.namespace] if one.opaque else []
        owners = [owner for owner in custom if owner.seems_to_own(one)]
        best = max(map(fit, owners), default=None)
        return [owner for owner in owners if fit(owner) == best]

    def likely_owners(self, one: Object) -> list[Object]:
        return self.owners(one) or self.seeming_owners(one)

    def needed_claims(self, one: Object) -> list[Object]:
        """The claim without which Kubernetes deletes this volume, if that is known."""
        claim = self._by_uid.get(one.claim)
        return [claim] if claim and one.needs_claim else []

    def needed(self, one: Object) -> list[Object]:
        """What must exist when it is written."""
        return [*self.likely_owners(one), *self.needed_claims(one)]

    def may_lack_owners(self, one: Object) -> bool:
        """Whether they may be outside of the prefix that was read."""
        if one.opaque:
            return bool(one.place.namespace) and not self.containers(one)
        return len(self.owners(one)) < len(one.owners)

    def lineage(self, one: Object) -> list[Object]:
        """The object, its likely owner, the owner of that, and so on."""
        chain = [one]
        while (owners := self.likely_owners(chain[-1])) and owners[0] not in chain:
            chain.append(owners[0])
        return chain

    def containers(self, one: Object) -> list[Object]:
        """Its namespace and its CustomResourceDefinition."""
        keys = container_keys(one.place)
        return [self.objects[key] for key in keys if key in self.objects]

    def parents(self, one: Object) -> list[Object]:
        return [*self.containers(one), *self.owners(one)]

    def has_dependents(self, one: Object) -> bool:
        return one.key in self._dependents

    def family(self, root: Object) -> list[Object]:
        """``root``, and all that Kubernetes deletes with it."""
        members = [root]
        keys = {root.key}
        for member in members:
            for dependent in self._dependents.get(member.key, ()):
                if dependent.key not in keys:
                    keys.add(dependent.key)
                    members.append(dependent)
        return members

    def opaque_beside(self, family: Collection[Object]) -> list[Object]:
        """The opaque objects in the namespaces of a family. It may own some."""
        namespaces = {one.place.namespace for one in family} - {""}
        keys = {one.key for one in family}
        return [
            one
            for one in self.objects.values()
            if one.opaque and one.place.namespace in namespaces and one.key not in keys
        ]

    def volumes(self, objects: Iterable[Object]) -> list[tuple[Object, Object]]:
        """Each claim among the ``objects`` with its volume."""
        claims = {one.uid: one for one in objects if one.place.resource == CLAIMS}
        return [
            (claims[volume.claim], volume)
            for volume in self.objects.values()
            if volume.claim and volume.claim in claims
        ]


def is_there(one: Object, present: Objects) -> bool:
    """Whether this very object exists, and is not being deleted."""
    now = present.get(one.key)
    return now is not None and now.uid == one.uid and not now.deletion


def deleted_container(
    one: Object, old: Relations, coming: Collection[bytes], present: Objects
) -> Target | None:
    """Its namespace or its definition, if that is deleted or being deleted, and its key
    is not ``coming`` back."""
    for key in container_keys(one.place):
        place = place_of(key)
        assert place
        # some of Kubernetes' own kinds have a group, but no definition
        is_needed = place.resource == NAMESPACES or key in old.objects
        stays = key in present and not present[key].deletion
        if is_needed and not stays and key not in coming:
            return Target(*place)
    return None


def left_out(
    old: Relations, wanted: Iterable[Object], present: Objects, asked_for: bytes = b""
) -> dict[Object, str]:
    """Those of the ``wanted`` objects that Kubernetes would delete again or makes by
    itself, and why.

    ``asked_for``: the key of one that is wanted although its owner has replaced it.
    """
    writing = {one.key: one for one in wanted}

    def will_be_there(one: Object) -> bool:
        return one.key in writing or is_there(one, present)

    def why_not(one: Object) -> str:
        if one.deletion:
            return "it was being deleted at that time"
        if container := deleted_container(one, old, writing, present):
            return f"{container} is deleted"
        if one.place.resource in ALLOCATIONS and one.key in present:
            return "the API server notes there what the present Services have"
        if one.needs_claim and not any(map(will_be_there, old.needed_claims(one))):
            return "its claim is deleted or was made anew, and its policy is not Retain"
        owners = old.owners(one)
        if staying := [owner for owner in owners if is_there(owner, present)]:
            # With a pod too many, a ReplicaSet deletes the newest one.
            is_wanted = one.key == asked_for and staying[0].kind != "ReplicaSet"
            is_replaced = one.is_routine and not is_wanted
            return f"{staying[0]} makes its own" if is_replaced else ""
        if owners and not any(owner.key in writing for owner in owners):
            return f"its owner, {owners[0]}, is deleted or was made anew"
        return ""

    reasons: dict[Object, str] = {}
    while more := {one: why for one in writing.values() if (why := why_not(one))}:
        reasons |= more
        for one in more:
            del writing[one.key]
    return reasons


def stages(
    old: Relations, wanted: Iterable[Object], present: Objects
) -> Iterator[list[list[Object]]]:
    """The objects in the order to write them, with a pause after each stage. A stage
    has groups, each of which belongs into one transaction.

    The garbage collector deletes an object whose owner is not there, so owners come
    first. If it sees an object before it has seen its owner, it checks the owner of
    that one, and remembers that as deleted. So each further generation needs a stage.
    """
    waiting = {one.key: one for one in wanted}

    def awaited(one: Object) -> set[bytes]:
        # While its namespace is missing, no operator can be faster. Then an opaque
        # object can wait for all that may own it.
        can_wait = any(above.key not in present for above in old.containers(one))
        owners = old.owners(one) if can_wait else old.needed(one)
        return {owner.key for owner in owners if owner.key in waiting}

    while waiting:
        # objects may own each other
        ready = [one for one in waiting.values() if not awaited(one)]
        turns = {one: _turn(one, present) for one in ready or waiting.values()}
        first_turn = min(turns.values())
        stage = [one for one, turn in turns.items() if turn == first_turn]
        # A controller must find its claim or its password when it sees the owner, or it
        # makes a new one. So owners come last, each together with what it owns.
        stage.sort(key=lambda one: (old.has_dependents(one) or one.is_custom, one.key))
        tops = {one.key for one in stage if not one.owners}
        below = [one for one in waiting.values() if set() < awaited(one) <= tops]
        below.sort(key=_urgency)
        yield _groups(stage, {one: awaited(one) for one in below})
        for one in (*stage, *below):
            del waiting[one.key]


def _urgency(one: Object) -> tuple[bool, bool, bytes]:
    """What comes first, if an owner has more than a transaction can hold."""
    return one.place.resource not in (CLAIMS, "secrets"), one.is_routine, one.key


def _groups(
    tops: Sequence[Object], below: Mapping[Object, set[bytes]]
) -> list[list[Object]]:
    """Each of the ``tops``, followed by what it owns. ``below`` has the keys of the
    owners; an object with several follows the last one."""
    position = {one.key: number for number, one in enumerate(tops)}
    groups = [[one] for one in tops]
    for one, owners in below.items():
        groups[max(position[key] for key in owners)].append(one)
    return groups


def _turn(one: Object, present: Objects) -> int:
    """Which objects go first, of those whose owners are there."""
    if one.place.resource == DEFINITIONS or (one.is_container and one.key in present):
        return 0
    if one.place.resource == NAMESPACES:
        # Until it exists, the API server lets no controller make anything in it.
        return 4
    if one.opaque and one.is_custom:  # it may own other opaque objects
        return 2
    # Their owners cannot be read, or they are deleted without their Service.
    return 3 if one.opaque or one.is_noise else 1


def replaced(gone: Iterable[Object], old: Relations, present: Objects) -> list[Object]:
    """Those objects that are gone and not missed, because their controller makes its
    own. Owners come first in ``gone``."""
    unmissed: dict[bytes, Object] = {}
    for one in gone:
        has_controller = any(
            is_there(owner, present) or owner.key in unmissed
            for owner in old.owners(one)
        )
        if one.is_noise or (one.is_routine and has_controller):
            unmissed[one.key] = one
    return list(unmissed.values())


def why_gone(one: Object, old: Relations, present: Objects) -> str:
    """Why an object that was just written is not there any more."""
    for container in map(present.get, container_keys(one.place)):
        if container and container.deletion:
            return f"{container} is being deleted"
    if one.owners and not any(is_there(owner, present) for owner in old.owners(one)):
        kind, name, _ = one.owners[0]
        return f"its owner, {kind} {name}, was not restored with it"
    if one.opaque:
        return f"it is {one.opaque}, and may have had an owner or a time of deletion"
    return "a controller or a person has deleted it; Kubernetes' audit log says who"
