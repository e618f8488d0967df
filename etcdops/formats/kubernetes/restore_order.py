"""Decide which old objects can be restored into a running cluster, and in what order.

The order matters because controllers see each write immediately and act on it.
"""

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
    """The objects at one point in time, and the dependencies between them."""

    def __init__(self, objects: Objects) -> None:
        self.objects = objects
        self._by_uid = {
            object_.uid: object_ for object_ in objects.values() if object_.uid
        }
        self._dependents: dict[bytes, list[KubernetesObject]] = defaultdict(list)
        # Custom resources by namespace.
        self._custom: dict[str, list[KubernetesObject]] = defaultdict(list)
        self._by_uid |= dict(self._opaque_owners())
        for object_ in objects.values():
            if object_.is_custom:
                self._custom[object_.ref.namespace].append(object_)
            for parent in self.parents(object_):
                self._dependents[parent.key].append(object_)

    def _opaque_owners(self) -> Iterator[tuple[str, KubernetesObject]]:
        """Yield the UID and object for each opaque object that is named as an owner."""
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
        """Guess an opaque object's owners: the custom objects whose names match best.

        An operator often gives the same name to a Database and to the objects that it
        owns, so prefer a candidate that has no owner itself.
        """

        def match_score(owner: KubernetesObject) -> tuple[int, bool]:
            return len(owner.ref.name), not owner.owners

        custom = self._custom[object_.ref.namespace] if object_.opaque else []
        owners = [owner for owner in custom if owner.seems_to_own(object_)]
        best = max(map(match_score, owners), default=None)
        return [owner for owner in owners if match_score(owner) == best]

    def likely_owners(self, object_: KubernetesObject) -> list[KubernetesObject]:
        return self.owners(object_) or self.inferred_owners(object_)

    def needed_claims(self, object_: KubernetesObject) -> list[KubernetesObject]:
        """Return the claim that keeps Kubernetes from deleting a volume, if known."""
        claim = self._by_uid.get(object_.claim)
        return [claim] if claim and object_.needs_claim else []

    def needed(self, object_: KubernetesObject) -> list[KubernetesObject]:
        """Return the objects that must exist before this one is written."""
        return [*self.likely_owners(object_), *self.needed_claims(object_)]

    def may_have_unread_owners(self, object_: KubernetesObject) -> bool:
        """Return whether the object may have owners outside the prefix we read."""
        if object_.opaque:
            return bool(object_.ref.namespace) and not self.containers(object_)
        return len(self.owners(object_)) < len(object_.owners)

    def lineage(self, object_: KubernetesObject) -> list[KubernetesObject]:
        """Return the object, its likely owner, that object's owner, and so on."""
        chain = [object_]
        while (owners := self.likely_owners(chain[-1])) and owners[0] not in chain:
            chain.append(owners[0])
        return chain

    def containers(self, object_: KubernetesObject) -> list[KubernetesObject]:
        """Return the object's Namespace and CustomResourceDefinition, where known."""
        keys = container_keys(object_.ref)
        return [self.objects[key] for key in keys if key in self.objects]

    def parents(self, object_: KubernetesObject) -> list[KubernetesObject]:
        return [*self.containers(object_), *self.owners(object_)]

    def has_dependents(self, object_: KubernetesObject) -> bool:
        return object_.key in self._dependents

    def family(self, root: KubernetesObject) -> list[KubernetesObject]:
        """Return ``root`` and everything that Kubernetes deletes along with it."""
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
        """Return other opaque objects in a family's namespaces, which it may own."""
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
        """Return each claim among ``objects``, paired with its volume."""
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
    """Return whether the object exists with the same UID and is not being deleted."""
    now = current.get(object_.key)
    return now is not None and now.uid == object_.uid and not now.deletion


def deleted_container(
    object_: KubernetesObject,
    old: ObjectGraph,
    incoming: Collection[bytes],
    current: Objects,
) -> ObjectSelector | None:
    """Return the object's Namespace or definition if it is deleted or terminating.

    Ignore a container whose key is in ``incoming``, since it is being restored too.
    """
    for key in container_keys(object_.ref):
        ref = parse_object_key(key)
        assert ref
        # Some built-in kinds have an API group but no CustomResourceDefinition.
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
    """Return the ``wanted`` objects that should be skipped, with reasons.

    These are the objects that Kubernetes would delete again or recreates automatically.
    ``requested_key`` identifies an object to restore even if its owner has replaced it.
    """
    writing = {object_.key: object_ for object_ in wanted}

    def will_exist(object_: KubernetesObject) -> bool:
        return object_.key in writing or is_live(object_, current)

    def skip_reason(object_: KubernetesObject) -> str:
        if object_.deletion:
            return "it was being deleted at that time"
        if container := deleted_container(object_, old, writing, current):
            return f"{container} was deleted"
        if object_.ref.resource in ALLOCATIONS and object_.key in current:
            return (
                "the API server uses it to track the allocations of the current"
                " Services"
            )
        if object_.needs_claim and not any(map(will_exist, old.needed_claims(object_))):
            return (
                "its claim was deleted or recreated, and its reclaim policy is not"
                " Retain"
            )
        owners = old.owners(object_)
        if live_owners := [owner for owner in owners if is_live(owner, current)]:
            # A ReplicaSet with too many pods deletes the newest one.
            is_wanted = (
                object_.key == requested_key and live_owners[0].kind != "ReplicaSet"
            )
            is_replaced = object_.is_routine and not is_wanted
            return f"{live_owners[0]} creates its own" if is_replaced else ""
        if owners and not any(owner.key in writing for owner in owners):
            return f"its owner, {owners[0]}, was deleted or recreated"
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
    """Yield the objects in the order in which to write them, one stage at a time.

    The caller must pause after each stage. A stage is a list of groups, and each group
    should be written in one transaction.

    Owners come first, because the garbage collector deletes an object whose owner is
    missing. If the collector sees an object before it has seen the owner, it checks the
    owner's owner and remembers that one as deleted. Each further generation therefore
    needs its own stage.
    """
    pending = {object_.key: object_ for object_ in wanted}

    def pending_owners(object_: KubernetesObject) -> set[bytes]:
        # While the namespace is missing, no operator can race with the restore, so an
        # opaque object can wait until all of its possible owners are written.
        can_wait = any(
            container.key not in current for container in old.containers(object_)
        )
        owners = old.owners(object_) if can_wait else old.needed(object_)
        return {owner.key for owner in owners if owner.key in pending}

    while pending:
        # If objects own each other, none is ready, so fall back to all pending ones.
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
        # A controller that sees an owner must also find its claim or Secret, or it will
        # create a new one. Write owners last, each together with the objects it owns.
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
    """Return a sort key for dependents, in case they exceed one transaction."""
    return (
        object_.ref.resource not in (CLAIMS, "secrets"),
        object_.is_routine,
        object_.key,
    )


def _groups(
    roots: Sequence[KubernetesObject], dependents: Mapping[KubernetesObject, set[bytes]]
) -> list[list[KubernetesObject]]:
    """Return one group per root: the root, followed by the objects that it owns.

    ``dependents`` maps each object to the keys of its owners. An object with several
    owners joins the group of the last one.
    """
    position = {object_.key: number for number, object_ in enumerate(roots)}
    groups = [[object_] for object_ in roots]
    for object_, owners in dependents.items():
        groups[max(position[key] for key in owners)].append(object_)
    return groups


def _priority(object_: KubernetesObject, current: Objects) -> int:
    """Rank an object whose owners exist. Lower numbers are written first."""
    if object_.ref.resource == DEFINITIONS or (
        object_.is_container and object_.key in current
    ):
        return 0
    if object_.ref.resource == NAMESPACES:
        # Controllers cannot create anything in a namespace until it exists.
        return 4
    if object_.opaque and object_.is_custom:  # it may own other opaque objects
        return 2
    # An opaque object's owners are unknown, and noise such as Endpoints is deleted if
    # its Service is missing.
    return 3 if object_.opaque or object_.is_noise else 1


def replaced(
    gone: Iterable[KubernetesObject], old: ObjectGraph, current: Objects
) -> list[KubernetesObject]:
    """Return the objects in ``gone`` that their controllers replace automatically.

    ``gone`` must list owners before their dependents.
    """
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
    """Explain why an object that was just restored has disappeared again."""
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
            f"it is {object_.opaque}, and may have had an owner or a deletion timestamp"
        )
    return "a controller or a user deleted it; the Kubernetes audit log shows who"
