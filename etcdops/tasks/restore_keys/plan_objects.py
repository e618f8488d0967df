"""Plan which old keys restore-keys writes, and in which order.

Kubernetes deletes objects whose owners are missing, so objects are written in stages
that respect their dependencies, and those that would not survive are omitted. Keys that
are not Kubernetes objects are written first.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from etcdops.formats.etcd.key_format import KeyValue, range_end
from etcdops.formats.kubernetes import conflicts, restore_order
from etcdops.formats.kubernetes.conflicts import LiveObjects, Overwrite
from etcdops.formats.kubernetes.keys import (
    DEFAULT_NAMESPACE,
    EVENT_KEYS,
    NODE_KEYS,
    REGISTRY,
    SERVICE_KEYS,
    container_keys,
)
from etcdops.formats.kubernetes.objects import KubernetesObject, read_objects
from etcdops.formats.kubernetes.restore_order import ObjectGraph, Objects, is_live
from etcdops.remote.cluster.key_client import KeyClient
from etcdops.tasks.restore_keys.write_keys import Stage


@dataclass(frozen=True)
class WritePlan:
    """The keys to write, and the objects that cannot be written.

    Attributes:
        stages: The keys to write, in order.
        needs: For each key, the keys of the missing owners or claim that it must not be
            written without.
        present: The relevant objects that are currently in the cluster.
        left_out: The omitted objects, each with the reason.
        taken: The subset of ``left_out`` whose address is used by another object.
        harmful: The objects that must not overwrite the current ones, each with the
            reason. If there are any, nothing may be written.
        has_hidden_addresses: Whether some Services are unreadable, so that address
            conflicts cannot be ruled out.
    """

    stages: Sequence[Stage]
    needs: Mapping[bytes, set[bytes]]
    present: Objects
    left_out: Mapping[KubernetesObject, str]
    taken: Mapping[KubernetesObject, str]
    harmful: Mapping[KubernetesObject, str]
    has_hidden_addresses: bool

    @property
    def entries(self) -> list[KeyValue]:
        return [entry for stage in self.stages for group in stage for entry in group]


def make_plan(
    client: KeyClient, old: ObjectGraph, wanted: Sequence[KeyValue], root_key: bytes
) -> WritePlan:
    """Plan how to write the ``wanted`` keys.

    ``root_key`` is the key that the user requested.
    """
    entries = {entry.key: entry for entry in wanted}
    objects = old.in_keys(wanted)
    volumes = [volume for _, volume in old.volumes(objects)]
    present = read_current(client, old, [*objects, *volumes])
    others = _address_holders(client, objects)
    taken = conflicts.taken(objects, others)
    services = [
        k8s_object
        for k8s_object in (*objects, *others)
        if k8s_object.key.startswith(SERVICE_KEYS)
    ]
    free = [k8s_object for k8s_object in objects if k8s_object not in taken]
    left_out = {**taken, **restore_order.left_out(old, free, present, root_key)}
    to_restore = [k8s_object for k8s_object in objects if k8s_object not in left_out]
    stages = [[[entry] for entry in wanted if entry.key not in old.objects]]
    for stage in restore_order.stages(old, to_restore, present):
        stages.append(
            [[entries[k8s_object.key] for k8s_object in group] for group in stage]
        )
    # A missing key is written only if it is still missing, so it overwrites nothing.
    replacing = [
        k8s_object for k8s_object in to_restore if entries[k8s_object.key].changed
    ]
    return WritePlan(
        stages=[stage for stage in stages if stage],
        needs={
            k8s_object.key: _missing_dependencies(old, k8s_object, present)
            for k8s_object in to_restore
        },
        present=present,
        left_out=left_out,
        taken=taken,
        harmful=find_harmful(client, old, replacing, present, to_restore),
        has_hidden_addresses=any(k8s_object.opaque for k8s_object in services),
    )


def read_current(
    client: KeyClient, old: ObjectGraph, objects: Iterable[KubernetesObject]
) -> Objects:
    """Read the current versions of these objects and of their dependencies."""
    keys = set()
    for k8s_object in objects:
        keys |= {k8s_object.key, *container_keys(k8s_object.ref)}
        keys |= {other.key for other in old.needed(k8s_object)}
    return read_objects(client.read_each(sorted(keys)))


def find_harmful(
    client: KeyClient,
    old: ObjectGraph,
    objects: Iterable[KubernetesObject],
    present: Objects,
    to_restore: Collection[KubernetesObject] = (),
) -> dict[KubernetesObject, str]:
    """Return the ``objects`` that must not replace the ``present`` ones, with reasons.

    This reads all objects in the cluster, but only if an overwrite could change an
    object's UID, owners, claim or versions.
    """
    keys = [candidate.key for candidate in objects if candidate.key in present]
    if not keys:
        return {}
    replacements = [
        Overwrite(old.objects[key], present[key], created)
        for key, created in client.created(keys).items()
    ]
    risky = [candidate for candidate in replacements if not candidate.is_harmless]
    if not risky:
        return {}
    living = LiveObjects(
        _all_but_events(client), {candidate.now.uid for candidate in risky}
    )
    return conflicts.harmful_overwrites(risky, old, to_restore, living)


def objects_among(client: KeyClient, entries: Iterable[KeyValue]) -> Objects:
    """Return the Kubernetes objects among these old keys.

    The result is empty if /registry/ appears to belong to a different application.
    """
    objects = read_objects(entries)
    if objects and all(k8s_object.may_be_foreign for k8s_object in objects.values()):
        return objects if any(client.read_each([DEFAULT_NAMESPACE])) else {}
    return objects


def with_current_owners(client: KeyClient, objects: Objects) -> ObjectGraph:
    """Return a graph of the old ``objects`` and their existing owners and claims.

    The old objects were read from one prefix, so any owners and claims outside it are
    looked up in the cluster.
    """
    named = {uid for k8s_object in objects.values() for uid in k8s_object.references}
    outside = named - {k8s_object.uid for k8s_object in objects.values()}
    by_uid = LiveObjects(_all_but_events(client)).by_uid if outside else {}
    owners = {
        k8s_object.key: k8s_object
        for uid, k8s_object in by_uid.items()
        if uid in outside
    }
    return ObjectGraph({**owners, **objects})


def _missing_dependencies(
    old: ObjectGraph, k8s_object: KubernetesObject, present: Objects
) -> set[bytes]:
    return {
        other.key for other in old.needed(k8s_object) if not is_live(other, present)
    }


def _address_holders(
    client: KeyClient, wanted: Sequence[KubernetesObject]
) -> list[KubernetesObject]:
    """Return the current Services and Nodes, for each of these kinds in ``wanted``."""
    entries = (
        entry
        for prefix in (SERVICE_KEYS, NODE_KEYS)
        if any(k8s_object.key.startswith(prefix) for k8s_object in wanted)
        for entry in client.read(prefix, range_end(prefix))
    )
    return list(read_objects(entries).values())


def _all_but_events(client: KeyClient) -> Iterator[KeyValue]:
    yield from client.read(REGISTRY, EVENT_KEYS)
    yield from client.read(range_end(EVENT_KEYS), range_end(REGISTRY))
