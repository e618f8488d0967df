"""Read the metadata of Kubernetes objects: kind, name, owners and deletion time.

The API server stores built-in kinds as protobuf and custom resources as JSON. An object
that is encrypted at rest or uses any other encoding is "opaque": all that is known
about it comes from its key.

"Noise" objects, such as Events and Leases, are rewritten constantly and recreated
automatically. "Routine" objects are noise, plus objects such as Pods that their owner
replaces in normal operation.
"""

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

# The reason why an object is opaque, by the prefix of its value.
OPAQUE = {ENCRYPTED: "encrypted at rest", CBOR: "stored as CBOR"}
UNKNOWN = "stored in an unknown encoding"
# The kinds of opaque objects. For other resources, the resource name serves as the
# kind.
KINDS = {"secrets": "Secret", "configmaps": "ConfigMap", NAMESPACES: "Namespace"}
# Kubernetes writes these constantly and recreates them automatically.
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
# If one of these has an owner, the owner replaces it in normal operation.
REPLACED_BY_OWNER = {"controllerrevisions", "jobs", "pods", "replicasets"}


class OwnerReference(NamedTuple):
    kind: str
    name: str
    uid: str


class KubernetesObject(NamedTuple):
    """The metadata of an object at one revision.

    This is a tuple to save memory, because a cluster can have millions of objects.

    Attributes:
        deletion: The deletionTimestamp. Kubernetes sets it when a deletion starts, and
            deletes the key when the cleanup is complete.
        claim: For a volume, the UID of its claim.
        needs_claim: Whether Kubernetes deletes the volume's data if the claim is
            missing.
        stored_versions: For a CustomResourceDefinition, its storedVersions.
        opaque: The reason why the value cannot be decoded, or '' if it can.
        addresses: The allocations that must be unique to one Service or Node, such as
            'port 30519'.
        revision: The revision of the last change, or 0 if it is unknown.
        digest: A hash of an opaque value, for comparisons.
    """

    key: bytes
    ref: ObjectRef
    kind: str
    uid: str = ""
    owners: tuple[OwnerReference, ...] = ()
    deletion: datetime | None = None
    claim: str = ""
    needs_claim: bool = False
    stored_versions: tuple[str, ...] = ()
    opaque: str = ""
    addresses: tuple[str, ...] = ()
    revision: int = 0
    digest: int = 0

    def __str__(self) -> str:
        return f"{self.kind} {self.full_name}"

    @property
    def full_name(self) -> str:
        """The namespace and name, such as 'shop/web'."""
        return "/".join(filter(None, (self.ref.namespace, self.ref.name)))

    @property
    def references(self) -> set[str]:
        """The UIDs of the object's owners and claim."""
        return {*(owner.uid for owner in self.owners), self.claim} - {"", self.uid}

    @property
    def is_custom(self) -> bool:
        """Whether the object may be a custom resource."""
        return "." in self.ref.resource

    @property
    def may_be_foreign(self) -> bool:
        """Whether the value shows no sign of having been written by Kubernetes.

        Other programs may also have keys under /registry/.
        """
        return self.opaque == UNKNOWN

    @property
    def is_container(self) -> bool:
        """Whether deleting this object also deletes objects that it does not own."""
        return self.ref.resource in (NAMESPACES, DEFINITIONS)

    @property
    def is_noise(self) -> bool:
        return self.ref.resource in NOISE

    @property
    def is_routine(self) -> bool:
        """Whether such objects are created and deleted in normal operation."""
        return self.is_noise or (
            bool(self.owners) and self.ref.resource in REPLACED_BY_OWNER
        )

    def is_served_by(self, other: KubernetesObject) -> bool:
        """Return whether ``other`` is the APIService for this definition's API group.

        For example, the API server maintains v1.example.com for widgets.example.com.
        """
        resources = (self.ref.resource, other.ref.resource)
        _, _, group = self.ref.name.partition(".")
        is_of_group = other.ref.name.partition(".")[2] == group
        return resources == (DEFINITIONS, API_SERVICES) and is_of_group

    def seems_to_own(self, other: KubernetesObject) -> bool:
        """Guess from the names whether this object owns the opaque object ``other``.

        Operators tend to name objects after their owner, such as the Secret db-password
        for the Database db.
        """
        may_own = not self.opaque or (self.is_custom and not other.is_custom)
        return (
            bool(other.opaque)
            and may_own
            and other.ref.namespace == self.ref.namespace
            and other.ref.name.startswith(self.ref.name)
        )

    def is_named_by(self, owner: OwnerReference) -> bool:
        """Return whether this object's name and resource match an owner reference."""
        resource, _, _ = self.ref.resource.partition(".")
        return self.ref.name == owner.name and is_plural(resource, owner.kind.lower())


def read_object(key: bytes, value: bytes, revision: int = 0) -> KubernetesObject | None:
    """Read an object's metadata, or return None if ``key`` is not an object's key.

    A value that cannot be decoded results in an opaque object.
    """
    ref = parse_object_key(key)
    if not ref:
        return None
    value = decompress(value)
    read = _from_protobuf if value.startswith(PROTOBUF) else _from_json
    try:
        return read(key, ref, value)._replace(revision=revision)
    except ValueError, LookupError, TypeError, OverflowError, OSError, RecursionError:
        kind = KINDS.get(ref.resource, ref.resource)
        why = next((OPAQUE[mark] for mark in OPAQUE if value.startswith(mark)), UNKNOWN)
        return KubernetesObject(
            key, ref, kind, opaque=why, revision=revision, digest=hash(value)
        )


def read_objects(entries: Iterable[KeyValue]) -> dict[bytes, KubernetesObject]:
    """Return the Kubernetes objects among ``entries``, by key."""
    objects = (read_object(entry.key, entry.value, entry.changed) for entry in entries)
    return {object_.key: object_ for object_ in objects if object_}


def _from_protobuf(key: bytes, ref: ObjectRef, value: bytes) -> KubernetesObject:
    """Read the metadata of an object that is stored as protobuf.

    The field numbers are from Unknown, TypeMeta, ObjectMeta and OwnerReference in
    k8s.io/apimachinery.
    """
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
    """Add the claim from a volume's spec.

    The field numbers are from PersistentVolumeSpec and ObjectReference.
    """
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
    """Yield the cluster IPs and node ports in a Service's spec.

    The field numbers are from ServiceSpec and ServicePort in k8s.io/api.
    """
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
    """Return whether ``prefix`` selects routine objects, as /registry/pods/ does."""
    directory = (
        prefix.removeprefix(REGISTRY).removeprefix(b"services/").partition(b"/")[0]
    )
    return (
        prefix.startswith(REGISTRY)
        and os.fsdecode(directory) in NOISE | REPLACED_BY_OWNER
    )


def describe(object_: KubernetesObject) -> str:
    """Return text such as 'Pod shop/web-0, uid 5c1f..., owned by StatefulSet web'."""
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
    """Return text such as '1 Secret', '2 Ingresses' or '1,200 NetworkPolicies'."""
    # "Endpoints" is already plural, and so is a resource such as widgets.example.com.
    if number > 1 and not re.search("[^su]s$|^[a-z]", kind):
        kind = re.sub("(?<=[^aeo])y$", "ie", kind)
        kind += "es" if kind.endswith(("s", "x", "ch")) else "s"
    return f"{number:,} {kind}"


def summary(objects: Iterable[KubernetesObject], max_kinds: int = 6) -> str:
    """Return text such as '1 Deployment, 2 Services, 2 Pods and 5 more'.

    List at most ``max_kinds`` kinds, starting with the objects that have no owner.
    """
    in_order = sorted(objects, key=lambda object_: (bool(object_.owners), object_.kind))
    kinds = list(Counter(object_.kind for object_ in in_order).items())
    text = ", ".join(count_of_kind(number, kind) for kind, number in kinds[:max_kinds])
    others = sum(number for _, number in kinds[max_kinds:])
    return f"{text} and {others:,} more" if others else text
