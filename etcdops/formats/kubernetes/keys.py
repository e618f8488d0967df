"""Parse the etcd keys under which Kubernetes stores its objects."""

from typing import NamedTuple

REGISTRY = b"/registry/"
DEFAULT_NAMESPACE = b"/registry/namespaces/default"  # exists in every cluster
EVENT_KEYS = b"/registry/events/"
NODE_KEYS = b"/registry/minions/"
SERVICE_KEYS = b"/registry/services/specs/"
# The API servers use this key to coordinate the compaction of etcd's history.
COMPACTION_KEY = b"compact_rev_key"
NAMESPACES = "namespaces"
DEFINITIONS = "customresourcedefinitions.apiextensions.k8s.io"
API_SERVICES = "apiservices.apiregistration.k8s.io"
CLAIMS = "persistentvolumeclaims"
VOLUMES = "persistentvolumes"
DATA_ONLY_RESOURCES = ("configmaps", "secrets")  # no controller acts on these
# Kubernetes immediately creates these in any namespace where they are missing.
NAMESPACE_DEFAULTS = (
    ("serviceaccounts", "default"),
    ("configmaps", "kube-root-ca.crt"),
)
# These resources record the addresses and ports that are allocated to Services.
ALLOCATIONS = ("ipaddresses", "ranges")
# Key directories whose names differ from their resource names.
RESOURCE_BY_DIR = {
    "minions": "nodes",
    "controllers": "replicationcontrollers",
    "ingress": "ingresses",
    "services/specs": "services",
    "services/endpoints": "endpoints",
}


class ObjectRef(NamedTuple):
    """The identity of an object, as derived from its key.

    Attributes:
        resource: The name that kubectl uses, such as 'deployments' or
            'widgets.example.com'.
        namespace: The namespace, or '' for a cluster-scoped object.
    """

    resource: str
    namespace: str
    name: str


def parse_object_key(key: bytes) -> ObjectRef | None:
    """Parse a key such as /registry/pods/shop/web-0, or return None for other keys."""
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
    """Return the possible keys of an object's Namespace and CustomResourceDefinition.

    Deleting either of those also deletes the object.
    """
    keys = []
    if ref.namespace:
        keys.append(f"namespaces/{ref.namespace}")
    if "." in ref.resource:
        keys.append(f"apiextensions.k8s.io/customresourcedefinitions/{ref.resource}")
    return [REGISTRY + key.encode() for key in keys]


def is_plural(resource: str, kind: str) -> bool:
    """Return whether ``resource`` is a plausible plural of ``kind``.

    Both must be in lowercase and have no API group.
    """
    return resource in (kind, f"{kind}s", f"{kind}es", f"{kind.removesuffix('y')}ies")
