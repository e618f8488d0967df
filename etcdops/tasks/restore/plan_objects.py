"""Looks at the cluster, and plans which old keys are written in which order."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from etcdops.formats.etcd.key_format import KeyValue, range_end
from etcdops.formats.kubernetes import conflicts, restore_order
from etcdops.formats.kubernetes.conflicts import Living, Overwrite
from etcdops.formats.kubernetes.keys import (
    DEFAULT_NAMESPACE,
    EVENT_KEYS,
    NODE_KEYS,
    REGISTRY,
    SERVICE_KEYS,
    container_keys,
)
from etcdops.formats.kubernetes.objects import Object, read_objects
from etcdops.formats.kubernetes.restore_order import Objects, Relations, is_there
from etcdops.remote.cluster.key_client import KeyClient
from etcdops.tasks.restore.write_keys import Stage


@dataclass(frozen=True)
class WritePlan:
    """What is written, and each object that cannot be with the reason."""

    stages: Sequence[Stage]
    # for a key: those of its owners or its claim, without which it must not be written
    needs: Mapping[bytes, set[bytes]]
    present: Objects
    left_out: Mapping[Object, str]
    taken: Mapping[Object, str]  # of these, the objects whose address another one has
    harmful: Mapping[Object, str]  # with one of these, nothing may be written
    has_hidden_addresses: bool

    @property
    def entries(self) -> list[KeyValue]:
        return [entry for stage in self.stages for group in stage for entry in group]


def make_plan(
    client: KeyClient, old: Relations, wanted: Sequence[KeyValue], asked_for: bytes
) -> WritePlan:
    """``asked_for``: the key that the user has named."""
    entries = {entry.key: entry for entry in wanted}
    objects = old.in_keys(wanted)
    volumes = [volume for _, volume in old.volumes(objects)]
    present = read_present(client, old, [*objects, *volumes])
    others = _address_holders(client, objects)
    taken = conflicts.taken(objects, others)
    services = [one for one in (*objects, *others) if one.key.startswith(SERVICE_KEYS)]
    free = [one for one in objects if one not in taken]
    left_out = {**taken, **restore_order.left_out(old, free, present, asked_for)}
    coming = [one for one in objects if one not in left_out]
    stages = [[[entry] for entry in wanted if entry.key not in old.objects]]
    for stage in restore_order.stages(old, coming, present):
        stages.append([[entries[one.key] for one in group] for group in stage])
    # A key that was missing is only written if it still is.
    replacing = [one for one in coming if entries[one.key].changed]
    return WritePlan(
        stages=[stage for stage in stages if stage],
        needs={one.key: _missing_for(old, one, present) for one in coming},
        present=present,
        left_out=left_out,
        taken=taken,
        harmful=find_harmful(client, old, replacing, present, coming),
        has_hidden_addresses=any(one.opaque for one in services),
    )


def read_present(
    client: KeyClient, old: Relations, objects: Iterable[Object]
) -> Objects:
    """What is now in the keys of these objects, and of those that they depend on."""
    keys = set()
    for one in objects:
        keys |= {one.key, *container_keys(one.place)}
        keys |= {other.key for other in old.needed(one)}
    return read_objects(client.read_each(sorted(keys)))


def find_harmful(
    client: KeyClient,
    old: Relations,
    objects: Iterable[Object],
    present: Objects,
    coming: Collection[Object] = (),
) -> dict[Object, str]:
    """Those ``objects`` that must not replace the ``present`` ones, and why. It reads
    all objects of the cluster only if a UID would change."""
    keys = [one.key for one in objects if one.key in present]
    if not keys:
        return {}
    replacements = [
        Overwrite(old.objects[key], present[key], created)
        for key, created in client.created(keys).items()
    ]
    risky = [one for one in replacements if not one.is_harmless]
    if not risky:
        return {}
    living = Living(_all_but_events(client), {one.now.uid for one in risky})
    return conflicts.harmful(risky, old, coming, living)


def objects_among(client: KeyClient, entries: Iterable[KeyValue]) -> Objects:
    """The objects in these old keys; none if only another program uses /registry/."""
    objects = read_objects(entries)
    if objects and all(one.may_be_foreign for one in objects.values()):
        return objects if any(client.read_each([DEFAULT_NAMESPACE])) else {}
    return objects


def with_present_owners(client: KeyClient, objects: Objects) -> Relations:
    """The old ``objects`` below a prefix, and their owners and claims outside of it
    that still exist."""
    named = {uid for one in objects.values() for uid in one.references}
    outside = named - {one.uid for one in objects.values()}
    by_uid = Living(_all_but_events(client)).by_uid if outside else {}
    owners = {one.key: one for uid, one in by_uid.items() if uid in outside}
    return Relations({**owners, **objects})


def _missing_for(old: Relations, one: Object, present: Objects) -> set[bytes]:
    return {other.key for other in old.needed(one) if not is_there(other, present)}


def _address_holders(client: KeyClient, wanted: Sequence[Object]) -> list[Object]:
    """The present Services and Nodes, if one of the same kind is ``wanted``."""
    entries = (
        entry
        for folder in (SERVICE_KEYS, NODE_KEYS)
        if any(one.key.startswith(folder) for one in wanted)
        for entry in client.read(folder, range_end(folder))
    )
    return list(read_objects(entries).values())


def _all_but_events(client: KeyClient) -> Iterator[KeyValue]:
    yield from client.read(REGISTRY, EVENT_KEYS)
    yield from client.read(range_end(EVENT_KEYS), range_end(REGISTRY))
