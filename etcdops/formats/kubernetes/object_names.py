"""The names by which kubectl knows stored objects, such as secret/db."""

from __future__ import annotations

import re
from collections.abc import Iterable

from etcdops.formats.etcd.key_format import KeyValue
from etcdops.formats.kubernetes.keys import REGISTRY, Place, place_of
from etcdops.formats.kubernetes.objects import Object, read_object

OPENSHIFT = re.compile(rb"^/(kubernetes|openshift)\.io/")  # in the place of /registry/
NO_KUBERNETES = (
    "no key begins with /registry/, or with OpenShift's /kubernetes.io/; if the API"
    " server has another --etcd-prefix, name the keys themselves, and not objects"
)


def has_objects(changes: Iterable[KeyValue]) -> bool:
    return any(place_in_any_cluster(change.key) for change in changes)


def place_in_any_cluster(key: bytes) -> Place | None:
    return place_of(OPENSHIFT.sub(REGISTRY, key))


def object_in_any_cluster(entry: KeyValue) -> Object | None:
    one = read_object(OPENSHIFT.sub(REGISTRY, entry.key), entry.value)
    return one if one and not one.may_be_foreign else None


def name_of(place: Place, entry: KeyValue) -> str:
    """Such as secret/db or widget.example.com/blue. If the value does not tell the
    kind, the name has the resource: widgets.example.com/blue."""
    one = object_in_any_cluster(entry)
    if not one or one.kind == place.resource:
        return f"{place.resource}/{place.name}"
    _, dot, group = place.resource.partition(".")
    return f"{one.kind.lower()}{dot}{group}/{place.name}"
