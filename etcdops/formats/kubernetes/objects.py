"""Reads what all objects of Kubernetes share: kind, name, owners and time of deletion.

The API server stores its own kinds as protobuf, and custom ones as JSON. An object that
is encrypted at rest, or has any other encoding, is opaque: only its key tells anything.
"""

from __future__ import annotations

import json
import os
import re
from collections import Counter
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from typing import NamedTuple

from etcdops.formats.etcd.key_format import KeyValue
from etcdops.formats.etcd_files.protobuf import all_strings, read_fields
from etcdops.formats.kubernetes.encodings import CBOR, ENCRYPTED, PROTOBUF, decompress
from etcdops.formats.kubernetes.keys import (
    API_SERVICES,
    DEFINITIONS,
    NAMESPACES,
    NODE_KEYS,
    REGISTRY,
    SERVICE_KEYS,
    VOLUMES,
    ObjectRef,
    is_plural,
    parse_object_key,
)

# Why an object is opaque, by the beginning of its value
OPAQUE = {ENCRYPTED: "encrypted at rest", CBOR: "stored as CBOR"}
UNKNOWN = "stored in an unknown encoding"
# for objects that are opaque; other resources stand for their kind
KINDS = {"secrets": "Secret", "configmaps": "ConfigMap", NAMESPACES: "Namespace"}
# Kubernetes writes these all the time, and makes them again by itself.
NOISE = {
    "endpoints",
    "endpointslices",
    "events",
    "ipaddresses",
    "leases",
    "masterleases",
    "peerserverleases",
    "ranges",
    "volumeattachments",
}
# If one of these has an owner, that replaces it in the course of its work.
REPLACED_BY_OWNER = {"controllerrevisions", "jobs", "pods", "replicasets"}


class OwnerReference(NamedTuple):
    kind: str
    name: str
    uid: str


class KubernetesObject(NamedTuple):
    """An object at some revision. A tuple, because a cluster may have millions.

    ``deletion``: its deletionTimestamp. Kubernetes sets it when the deletion begins,
    and deletes the key when all is cleaned up. ``addresses``: what only one Service or
    Node may have, such as 'port 30519'. ``revision``: of its last change, 0 if unknown.
    ``opaque``: why its value cannot be read, '' if it can. ``digest``: of such a value,
    to compare it with another.
    """

    key: bytes
    ref: ObjectRef
    kind: str
    uid: str = ""
    owners: tuple[OwnerReference, ...] = ()
    deletion: datetime | None = None
    claim: str = ""  # of a volume: the UID of its claim
    needs_claim: bool = False  # without it, Kubernetes deletes the volume's data
    stored_versions: tuple[str, ...] = ()  # of a CustomResourceDefinition
    opaque: str = ""
    addresses: tuple[str, ...] = ()
    revision: int = 0
    digest: int = 0

    def __str__(self) -> str:
        return f"{self.kind} {self.full_name}"

    @property
    def full_name(self) -> str:
        """Such as 'shop/web'."""
        return "/".join(filter(None, (self.ref.namespace, self.ref.name)))

    @property
    def references(self) -> set[str]:
        """The UIDs of its owners and of its claim."""
        return {*(owner.uid for owner in self.owners), self.claim} - {"", self.uid}

    @property
    def is_custom(self) -> bool:
        """Whether it may be of a kind that an operator has defined."""
        return "." in self.ref.resource

    @property
    def may_be_foreign(self) -> bool:
        """Whether nothing in its value shows that Kubernetes has written it. Other
        programs may have keys below /registry/, too."""
        return self.opaque == UNKNOWN

    @property
    def is_container(self) -> bool:
        """Whether objects are deleted with it that do not name it as their owner."""
        return self.ref.resource in (NAMESPACES, DEFINITIONS)

    @property
    def is_noise(self) -> bool:
        return self.ref.resource in NOISE

    @property
    def is_routine(self) -> bool:
        """Whether such an object comes and goes while all is well."""
        return self.is_noise or (
            bool(self.owners) and self.ref.resource in REPLACED_BY_OWNER
        )

    def is_served_by(self, other: KubernetesObject) -> bool:
        """Whether ``other`` is the APIService that the API server keeps for the group
        of this definition: v1.example.com for widgets.example.com."""
        resources = (self.ref.resource, other.ref.resource)
        _, _, group = self.ref.name.partition(".")
        is_of_group = other.ref.name.partition(".")[2] == group
        return resources == (DEFINITIONS, API_SERVICES) and is_of_group

    def seems_to_own(self, other: KubernetesObject) -> bool:
        """Whether ``other`` hides its owners, and is named as operators name what they
        make: the Secret db-password for the Database db."""
        may_own = not self.opaque or (self.is_custom and not other.is_custom)
        return (
            bool(other.opaque)
            and may_own
            and other.ref.namespace == self.ref.namespace
            and other.ref.name.startswith(self.ref.name)
        )

    def is_named_by(self, owner: OwnerReference) -> bool:
        """Whether it has the name of this owner, and the resource of its kind."""
        resource, _, _ = self.ref.resource.partition(".")
        return self.ref.name == owner.name and is_plural(resource, owner.kind.lower())


def read_object(key: bytes, value: bytes, revision: int = 0) -> KubernetesObject | None:
    """None if no object of Kubernetes can have this key."""
    ref = parse_object_key(key)
    if not ref:
        return None
    value = decompress(value)
    read = _from_protobuf if value.startswith(PROTOBUF) else _from_json
    try:
        return read(key, ref, value)._replace(revision=revision)
    except (ValueError, LookupError, TypeError, OverflowError, OSError, RecursionError):
        kind = KINDS.get(ref.resource, ref.resource)
        why = next((OPAQUE[mark] for mark in OPAQUE if value.startswith(mark)), UNKNOWN)
        return KubernetesObject(
            key, ref, kind, opaque=why, revision=revision, digest=hash(value)
        )


def read_objects(entries: Iterable[KeyValue]) -> dict[bytes, KubernetesObject]:
    """The objects among these keys."""
    objects = (read_object(entry.key, entry.value, entry.changed) for entry in entries)
    return {object_.key: object_ for object_ in objects if object_}


def _from_protobuf(key: bytes, ref: ObjectRef, value: bytes) -> KubernetesObject:
    """The numbers are those of the fields of Unknown, TypeMeta, ObjectMeta and
    OwnerReference in k8s.io/apimachinery."""
    _, envelope = read_fields(value.removeprefix(PROTOBUF))
    _, type_ = read_fields(envelope[1])
    if not type_[2] or envelope[3]:
        raise ValueError("it has no kind, or a contentEncoding")
    _, body = read_fields(envelope[2])
    uid = ""
    deletion = None
    owners = []
    for field, content in all_strings(body[1]):
        if field == 5:
            uid = content.decode()
        elif field == 9:
            time, _ = read_fields(content)
            deletion = datetime.fromtimestamp(time[1], UTC)
        elif field == 13:
            _, owner = read_fields(content)
            owners.append(
                OwnerReference(*(owner[number].decode() for number in (1, 3, 4)))
            )
    object_ = KubernetesObject(
        key, ref, type_[2].decode(), uid, tuple(owners), deletion
    )
    spec = body[2]
    if ref.resource == VOLUMES:
        return _with_claim(object_, spec)
    if key.startswith(SERVICE_KEYS):
        return object_._replace(addresses=tuple(_addresses(spec)))
    if key.startswith(NODE_KEYS):
        return object_._replace(addresses=tuple(_pod_networks(spec)))
    return object_


def _with_claim(volume: KubernetesObject, spec: bytes) -> KubernetesObject:
    """The numbers are those of PersistentVolumeSpec and ObjectReference."""
    _, fields = read_fields(spec)
    _, reference = read_fields(fields[4])
    claim = reference[4].decode()
    is_retained = fields[5] == b"Retain"
    return volume._replace(claim=claim, needs_claim=bool(claim) and not is_retained)


def _pod_networks(spec: bytes) -> Iterator[str]:
    for field, content in all_strings(spec):
        if field in (1, 7) and content:  # podCIDR(s) of NodeSpec
            yield f"pod network {content.decode()}"


def _addresses(spec: bytes) -> Iterator[str]:
    """The numbers are those of ServiceSpec and ServicePort in k8s.io/api."""
    numbers, _ = read_fields(spec)
    ports = [numbers[12]]  # healthCheckNodePort
    for field, content in all_strings(spec):
        if field == 1:
            port, _ = read_fields(content)
            ports.append(port[5])  # nodePort
        elif field in (3, 18) and content not in (b"", b"None"):  # clusterIP(s)
            yield f"address {content.decode()}"
    yield from (f"port {number}" for number in ports if number)


def _from_json(key: bytes, ref: ObjectRef, value: bytes) -> KubernetesObject:
    document = json.loads(value)
    metadata = document["metadata"]
    uid = str(metadata["uid"])
    owners = tuple(
        OwnerReference(*(str(owner[field]) for field in OwnerReference._fields))
        for owner in metadata.get("ownerReferences") or ()
    )
    time = metadata.get("deletionTimestamp")
    deletion = datetime.fromisoformat(time) if time else None
    object_ = KubernetesObject(key, ref, str(document["kind"]), uid, owners, deletion)
    if ref.resource == DEFINITIONS and "status" in document:
        versions = document["status"]["storedVersions"] or ()
        return object_._replace(stored_versions=tuple(map(str, versions)))
    return object_


def selects_routine_objects(prefix: bytes) -> bool:
    """Whether somebody asks for routine objects with it, as with /registry/pods/."""
    directory = (
        prefix.removeprefix(REGISTRY).removeprefix(b"services/").partition(b"/")[0]
    )
    return (
        prefix.startswith(REGISTRY)
        and os.fsdecode(directory) in NOISE | REPLACED_BY_OWNER
    )


def describe(object_: KubernetesObject) -> str:
    """Such as 'Pod shop/web-0, uid 5c1f..., owned by StatefulSet web'."""
    parts = [str(object_)]
    if object_.opaque:
        parts.append(object_.opaque)
    if object_.uid:
        parts.append(f"uid {object_.uid}")
    parts += [f"owned by {owner.kind} {owner.name}" for owner in object_.owners]
    if object_.deletion:
        parts.append(f"being deleted ({object_.deletion:%Y-%m-%d %H:%M:%S} UTC)")
    return ", ".join(parts)


def count_of_kind(number: int, kind: str) -> str:
    """Such as '1 Secret', '2 Ingresses' or '1,200 NetworkPolicies'."""
    # Endpoints is a plural already, and so is a resource such as widgets.example.com.
    if number > 1 and not re.search("[^su]s$|^[a-z]", kind):
        kind = re.sub("(?<=[^aeo])y$", "ie", kind)
        kind += "es" if kind.endswith(("s", "x", "ch")) else "s"
    return f"{number:,} {kind}"


def summary(objects: Iterable[KubernetesObject], max_kinds: int = 6) -> str:
    """Such as '1 Deployment, 2 Services, 2 Pods and 5 more'. It names the ``max_kinds``
    kinds, and first what has no owner."""
    in_order = sorted(objects, key=lambda object_: (bool(object_.owners), object_.kind))
    kinds = list(Counter(object_.kind for object_ in in_order).items())
    text = ", ".join(count_of_kind(number, kind) for kind, number in kinds[:max_kinds])
    others = sum(number for _, number in kinds[max_kinds:])
    return f"{text} and {others:,} more" if others else text
