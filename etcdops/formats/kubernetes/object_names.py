"""Derive kubectl-style names, such as secret/db, for stored objects."""

import re
from collections.abc import Iterable

from etcdops.formats.etcd.key_format import KeyValue
from etcdops.formats.kubernetes.keys import REGISTRY, ObjectRef, parse_object_key
from etcdops.formats.kubernetes.objects import KubernetesObject, read_object

OPENSHIFT = re.compile(rb"^/(kubernetes|openshift)\.io/")  # used instead of /registry/
NO_KUBERNETES = (
    "no key starts with /registry/ or OpenShift's /kubernetes.io/; if the API server"
    " uses a different --etcd-prefix, specify keys instead of objects"
)


def has_objects(changes: Iterable[KeyValue]) -> bool:
    return any(parse_any_object_key(change.key) for change in changes)


def parse_any_object_key(key: bytes) -> ObjectRef | None:
    return parse_object_key(OPENSHIFT.sub(REGISTRY, key))


def read_any_object(entry: KeyValue) -> KubernetesObject | None:
    object_ = read_object(OPENSHIFT.sub(REGISTRY, entry.key), entry.value)
    return object_ if object_ and not object_.may_be_foreign else None


def kubectl_name(ref: ObjectRef, entry: KeyValue) -> str:
    """Return a name such as secret/db or widget.example.com/blue.

    If the value does not reveal the kind, use the resource instead, as in
    widgets.example.com/blue.
    """
    object_ = read_any_object(entry)
    if not object_ or object_.kind == ref.resource:
        return f"{ref.resource}/{ref.name}"
    _, dot, group = ref.resource.partition(".")
    return f"{object_.kind.lower()}{dot}{group}/{ref.name}"
