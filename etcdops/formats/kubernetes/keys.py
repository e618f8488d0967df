"""What the name of a key tells about the object of Kubernetes in it."""

from __future__ import annotations

from typing import NamedTuple

REGISTRY = b"/registry/"
DEFAULT_NAMESPACE = b"/registry/namespaces/default"  # every cluster has it
EVENT_KEYS = b"/registry/events/"
NODE_KEYS = b"/registry/minions/"
SERVICE_KEYS = b"/registry/services/specs/"
# Here the API servers agree on the revision up to which they drop etcd's history.
COMPACTION_KEY = b"compact_rev_key"
NAMESPACES = "namespaces"
DEFINITIONS = "customresourcedefinitions.apiextensions.k8s.io"
API_SERVICES = "apiservices.apiregistration.k8s.io"
CLAIMS = "persistentvolumeclaims"
VOLUMES = "persistentvolumes"
DATA_ONLY_RESOURCES = ("configmaps", "secrets")  # no controller acts on these
# Kubernetes makes these at once in each namespace that lacks them.
NAMESPACE_DEFAULTS = (
    ("serviceaccounts", "default"),
    ("configmaps", "kube-root-ca.crt"),
)
# Here the API server notes which addresses and ports it has given to Services.
ALLOCATIONS = ("ipaddresses", "ranges")
# folders that have another name than their resource
RESOURCE_BY_DIR = {
    "minions": "nodes",
    "controllers": "replicationcontrollers",
    "ingress": "ingresses",
    "services/specs": "services",
    "services/endpoints": "endpoints",
}


class ObjectRef(NamedTuple):
    """``resource`` is as kubectl names it, such as 'deployments' or
    'widgets.example.com'. ``namespace`` is '' for an object of the whole cluster."""

    resource: str
    namespace: str
    name: str


def parse_object_key(key: bytes) -> ObjectRef | None:
    """The parts of a key such as /registry/pods/shop/web-0; None for other keys."""
    if not key.startswith(REGISTRY):
        return None
    directory, *rest = key.removeprefix(REGISTRY).decode(errors="replace").split("/")
    if rest and directory == "services":
        directory = f"services/{rest.pop(0)}"
    elif rest and "." in directory:  # a group, as in example.com/widgets
        directory = f"{rest.pop(0)}.{directory}"
    resource = RESOURCE_BY_DIR.get(directory, directory)
    match rest:
        case [name]:
            return ObjectRef(resource, "", name)
        case [namespace, name]:
            return ObjectRef(resource, namespace, name)
    return None


def container_keys(ref: ObjectRef) -> list[bytes]:
    """The keys of its namespace and of its CustomResourceDefinition, as far as it may
    have them. It is deleted with each of them."""
    keys = []
    if ref.namespace:
        keys.append(f"namespaces/{ref.namespace}")
    if "." in ref.resource:
        keys.append(f"apiextensions.k8s.io/customresourcedefinitions/{ref.resource}")
    return [REGISTRY + key.encode() for key in keys]


def is_plural(resource: str, kind: str) -> bool:
    """Whether ``resource`` is a usual name for the objects of ``kind``. Both are in
    small letters, and have no group."""
    return resource in (kind, f"{kind}s", f"{kind}es", f"{kind.removesuffix('y')}ies")
