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
    parse_object_key,
)
from etcdops.formats.kubernetes.object_selector import ObjectSelector
from etcdops.formats.kubernetes.objects import KubernetesObject

Objects = Mapping[bytes, KubernetesObject]  # by key


class ObjectGraph:
    """The objects of one point in time, and how they depend on each other."""

    def __init__(self, objects: Objects) -> None:
        self.objects = objects
        self._by_uid = {
            object_.uid: object_ for object_ in objects.values() if object_.uid
        }
        self._dependents: dict[bytes, list[KubernetesObject]] = defaultdict(list)
        self._custom: dict[str, list[KubernetesObject]] = defaultdict(
            list
        )  # by namespace
        self._by_uid |= dict(self._opaque_owners())
        for object_ in objects.values():
            if object_.is_custom:
                self._custom[object_.ref.namespace].append(object_)
            for parent in self.parents(object_):
                self._dependents[parent.key].append(object_)

    def _opaque_owners(self) -> Iterator[tuple[str, KubernetesObject]]:
        """The opaque objects that others name as their owners, each with its UID."""
        by_name = defaultdict(list)
        for object_ in self.objects.values():
            if object_.opaque:
                by_name[object_.ref.namespace, object_.ref.name].append(object_)
        for object_ in self.objects.values():
            for owner in object_.owners:
                same_namespace = by_name[object_.ref.namespace, owner.name]
                for other in (*by_name["", owner.name], *same_namespace):
                    if owner.uid not in self._by_uid and other.is_named_by(owner):
                        yield owner.uid, other

    def in_keys(self, entries: Iterable[KeyValue]) -> list[KubernetesObject]:
        keys = (entry.key for entry in entries)
        return [self.objects[key] for key in keys if key in self.objects]

    def owners(self, object_: KubernetesObject) -> list[KubernetesObject]:
        known = (self._by_uid.get(owner.uid) for owner in object_.owners)
        return [owner for owner in known if owner]

    def inferred_owners(self, object_: KubernetesObject) -> list[KubernetesObject]:
        """The custom objects whose names fit an opaque one best. An operator gives
        the name of a Database also to what that owns, so the topmost one counts."""

        def match_score(owner: KubernetesObject) -> tuple[int, bool]:
            return len(owner.ref.name), not owner.owners

        custom = self._custom[object_.ref.namespace] if object_.opaque else []
        owners = [owner for owner in custom if owner.seems_to_own(object_)]
        best = max(map(match_score, owners), default=None)
        return [owner for owner in owners if match_score(owner) == best]

    def likely_owners(self, object_: KubernetesObject) -> list[KubernetesObject]:
        return self.owners(object_) or self.inferred_owners(object_)

    def needed_claims(self, object_: KubernetesObject) -> list[KubernetesObject]:
        """The claim without which Kubernetes deletes this volume, if that is known."""
        claim = self._by_uid.get(object_.claim)
        return [claim] if claim and object_.needs_claim else []

    def needed(self, object_: KubernetesObject) -> list[KubernetesObject]:
        """What must exist when it is written."""
        return [*self.likely_owners(object_), *self.needed_claims(object_)]

    def may_have_unread_owners(self, object_: KubernetesObject) -> bool:
        """Whether they may be outside of the prefix that was read."""
        if object_.opaque:
            return bool(object_.ref.namespace) and not self.containers(object_)
        return len(self.owners(object_)) < len(object_.owners)

    def lineage(self, object_: KubernetesObject) -> list[KubernetesObject]:
        """The object, its likely owner, the owner of that, and so on."""
        chain = [object_]
        while (owners := self.likely_owners(chain[-1])) and owners[0] not in chain:
            chain.append(owners[0])
        return chain

    def containers(self, object_: KubernetesObject) -> list[KubernetesObject]:
        """Its namespace and its CustomResourceDefinition."""
        keys = container_keys(object_.ref)
        return [self.objects[key] for key in keys if key in self.objects]

    def parents(self, object_: KubernetesObject) -> list[KubernetesObject]:
        return [*self.containers(object_), *self.owners(object_)]

    def has_dependents(self, object_: KubernetesObject) -> bool:
        return object_.key in self._dependents

    def family(self, root: KubernetesObject) -> list[KubernetesObject]:
        """``root``, and all that Kubernetes deletes with it."""
        members = [root]
        keys = {root.key}
        for member in members:
            for dependent in self._dependents.get(member.key, ()):
                if dependent.key not in keys:
                    keys.add(dependent.key)
                    members.append(dependent)
        return members

    def opaque_in_same_namespaces(
        self, family: Collection[KubernetesObject]
    ) -> list[KubernetesObject]:
        """The opaque objects in the namespaces of a family. It may own some."""
        namespaces = {object_.ref.namespace for object_ in family} - {""}
        keys = {object_.key for object_ in family}
        return [
            object_
            for object_ in self.objects.values()
            if object_.opaque
            and object_.ref.namespace in namespaces
            and object_.key not in keys
        ]

    def volumes(
        self, objects: Iterable[KubernetesObject]
    ) -> list[tuple[KubernetesObject, KubernetesObject]]:
        """Each claim among the ``objects`` with its volume."""
        claims = {
            object_.uid: object_
            for object_ in objects
            if object_.ref.resource == CLAIMS
        }
        return [
            (claims[volume.claim], volume)
            for volume in self.objects.values()
            if volume.claim and volume.claim in claims
        ]


def is_live(object_: KubernetesObject, current: Objects) -> bool:
    """Whether this very object exists, and is not being deleted."""
    now = current.get(object_.key)
    return now is not None and now.uid == object_.uid and not now.deletion


def deleted_container(
    object_: KubernetesObject,
    old: ObjectGraph,
    incoming: Collection[bytes],
    current: Objects,
) -> ObjectSelector | None:
    """Its namespace or its definition, if that is deleted or being deleted, and its key
    is not ``incoming`` back."""
    for key in container_keys(object_.ref):
        ref = parse_object_key(key)
        assert ref
        # some of Kubernetes' own kinds have a group, but no definition
        is_needed = ref.resource == NAMESPACES or key in old.objects
        stays = key in current and not current[key].deletion
        if is_needed and not stays and key not in incoming:
            return ObjectSelector(*ref)
    return None


def left_out(
    old: ObjectGraph,
    wanted: Iterable[KubernetesObject],
    current: Objects,
    requested_key: bytes = b"",
) -> dict[KubernetesObject, str]:
    """Those of the ``wanted`` objects that Kubernetes would delete again or makes by
    itself, and why.

    ``requested_key``: the key of one that is wanted although its owner has replaced it.
    """
    writing = {object_.key: object_ for object_ in wanted}

    def will_exist(object_: KubernetesObject) -> bool:
        return object_.key in writing or is_live(object_, current)

    def skip_reason(object_: KubernetesObject) -> str:
        if object_.deletion:
            return "it was being deleted at that time"
        if container := deleted_container(object_, old, writing, current):
            return f"{container} is deleted"
        if object_.ref.resource in ALLOCATIONS and object_.key in current:
            return "the API server notes there what the present Services have"
        if object_.needs_claim and not any(map(will_exist, old.needed_claims(object_))):
            return "its claim is deleted or was made anew, and its policy is not Retain"
        owners = old.owners(object_)
        if live_owners := [owner for owner in owners if is_live(owner, current)]:
            # With a pod too many, a ReplicaSet deletes the newest one.
            is_wanted = (
                object_.key == requested_key and live_owners[0].kind != "ReplicaSet"
            )
            is_replaced = object_.is_routine and not is_wanted
            return f"{live_owners[0]} makes its own" if is_replaced else ""
        if owners and not any(owner.key in writing for owner in owners):
            return f"its owner, {owners[0]}, is deleted or was made anew"
        return ""

    reasons: dict[KubernetesObject, str] = {}
    while more := {
        object_: why for object_ in writing.values() if (why := skip_reason(object_))
    }:
        reasons |= more
        for object_ in more:
            del writing[object_.key]
    return reasons


def stages(
    old: ObjectGraph, wanted: Iterable[KubernetesObject], current: Objects
) -> Iterator[list[list[KubernetesObject]]]:
    """The objects in the order to write them, with a pause after each stage. A stage
    has groups, each of which belongs into one transaction.

    The garbage collector deletes an object whose owner is not there, so owners come
    first. If it sees an object before it has seen its owner, it checks the owner of
    that one, and remembers that as deleted. So each further generation needs a stage.
    """
    pending = {object_.key: object_ for object_ in wanted}

    def pending_owners(object_: KubernetesObject) -> set[bytes]:
        # While its namespace is missing, no operator can be faster. Then an opaque
        # object can wait for all that may own it.
        can_wait = any(
            container.key not in current for container in old.containers(object_)
        )
        owners = old.owners(object_) if can_wait else old.needed(object_)
        return {owner.key for owner in owners if owner.key in pending}

    while pending:
        # objects may own each other
        ready = [object_ for object_ in pending.values() if not pending_owners(object_)]
        priorities = {
            object_: _priority(object_, current)
            for object_ in ready or pending.values()
        }
        first_priority = min(priorities.values())
        stage = [
            object_
            for object_, priority in priorities.items()
            if priority == first_priority
        ]
        # A controller must find its claim or its password when it sees the owner, or it
        # makes a new one. So owners come last, each together with what it owns.
        stage.sort(
            key=lambda object_: (
                old.has_dependents(object_) or object_.is_custom,
                object_.key,
            )
        )
        roots = {object_.key for object_ in stage if not object_.owners}
        dependents = [
            object_
            for object_ in pending.values()
            if set() < pending_owners(object_) <= roots
        ]
        dependents.sort(key=_urgency)
        yield _groups(
            stage, {object_: pending_owners(object_) for object_ in dependents}
        )
        for object_ in (*stage, *dependents):
            del pending[object_.key]


def _urgency(object_: KubernetesObject) -> tuple[bool, bool, bytes]:
    """What comes first, if an owner has more than a transaction can hold."""
    return (
        object_.ref.resource not in (CLAIMS, "secrets"),
        object_.is_routine,
        object_.key,
    )


def _groups(
    roots: Sequence[KubernetesObject], dependents: Mapping[KubernetesObject, set[bytes]]
) -> list[list[KubernetesObject]]:
    """Each of the ``roots``, followed by what it owns. ``dependents`` has the keys of the
    owners; an object with several follows the last one."""
    position = {object_.key: number for number, object_ in enumerate(roots)}
    groups = [[object_] for object_ in roots]
    for object_, owners in dependents.items():
        groups[max(position[key] for key in owners)].append(object_)
    return groups


def _priority(object_: KubernetesObject, current: Objects) -> int:
    """Which objects go first, of those whose owners are there."""
    if object_.ref.resource == DEFINITIONS or (
        object_.is_container and object_.key in current
    ):
        return 0
    if object_.ref.resource == NAMESPACES:
        # Until it exists, the API server lets no controller make anything in it.
        return 4
    if object_.opaque and object_.is_custom:  # it may own other opaque objects
        return 2
    # Their owners cannot be read, or they are deleted without their Service.
    return 3 if object_.opaque or object_.is_noise else 1


def replaced(
    gone: Iterable[KubernetesObject], old: ObjectGraph, current: Objects
) -> list[KubernetesObject]:
    """Those objects that are gone and not missed, because their controller makes its
    own. Owners come first in ``gone``."""
    replaceable: dict[bytes, KubernetesObject] = {}
    for object_ in gone:
        has_controller = any(
            is_live(owner, current) or owner.key in replaceable
            for owner in old.owners(object_)
        )
        if object_.is_noise or (object_.is_routine and has_controller):
            replaceable[object_.key] = object_
    return list(replaceable.values())


def why_gone(object_: KubernetesObject, old: ObjectGraph, current: Objects) -> str:
    """Why an object that was just written is not there any more."""
    for container in map(current.get, container_keys(object_.ref)):
        if container and container.deletion:
            return f"{container} is being deleted"
    if object_.owners and not any(
        is_live(owner, current) for owner in old.owners(object_)
    ):
        kind, name, _ = object_.owners[0]
        return f"its owner, {kind} {name}, was not restored with it"
    if object_.opaque:
        return (
            f"it is {object_.opaque}, and may have had an owner or a time of deletion"
        )
    return "a controller or a person has deleted it; Kubernetes' audit log says who"
