"""The names by which kubectl knows stored objects, such as secret/db."""

from __future__ import annotations

import re

from etcdops.etcd.key_format import KeyValue
from etcdops.kubernetes.keys import REGISTRY, Place, place_of
from etcdops.kubernetes.objects import Object, read_object

OPENSHIFT = re.compile(rb"^/(kubernetes|openshift)\.io/")  # in the place of /registry/
SHORT_NAMES = {
    "cm": "configmap",
    "crd": "customresourcedefinition",
    "deploy": "deployment",
    "ns": "namespace",
    "pvc": "persistentvolumeclaim",
    "svc": "service",
}


def place_in_any_cluster(key: bytes) -> Place | None:
    return place_of(OPENSHIFT.sub(REGISTRY, key))


def object_in_any_cluster(entry: KeyValue) -> Object | None:
    return read_object(OPENSHIFT.sub(REGISTRY, entry.key), entry.value)


def name_of(place: Place, entry: KeyValue) -> str:
    """Such as secret/db or widget.example.com/blue. If the value does not tell the
    kind, the name has the resource: widgets.example.com/blue."""
    one = object_in_any_cluster(entry)
    if not one or one.kind == place.resource:
        return f"{place.resource}/{place.name}"
    _, dot, group = place.resource.partition(".")
    return f"{one.kind.lower()}{dot}{group}/{place.name}"


def is_of_kind(place: Place, entry: KeyValue, typed: str) -> bool:
    """Whether ``typed`` names the kind of an object, as Secret, secrets, cm and
    widget.example.com do."""
    kind, _, typed_group = typed.lower().partition(".")
    kind = SHORT_NAMES.get(kind, kind)
    resource, _, group = place.resource.partition(".")
    # The keys of Kubernetes' own kinds do not have the group of deployment.apps.
    is_built_in = "." not in typed_group.removesuffix(".k8s.io")
    if typed_group not in ("", group) and (group or not is_built_in):
        return False
    # An encrypted or deleted object does not tell its kind.
    plurals = (kind, f"{kind}s", f"{kind}es", f"{kind.removesuffix('y')}ies")
    one = object_in_any_cluster(entry)
    return resource in plurals or (one is not None and one.kind.lower() == kind)
