"""Select a Kubernetes object with the --namespace and --object flags."""

import re
import shlex
from collections.abc import Iterable
from typing import NamedTuple

from etcdops.errors import UsageError
from etcdops.formats.kubernetes.keys import (
    CLAIMS,
    DEFINITIONS,
    NAMESPACES,
    VOLUMES,
    ObjectRef,
    is_plural,
    parse_object_key,
)
from etcdops.formats.kubernetes.objects import KubernetesObject

SHORT_NAMES = {
    "cm": "configmaps",
    "crd": DEFINITIONS,
    "deploy": "deployments",
    "ds": "daemonsets",
    "namespace": NAMESPACES,
    "ns": NAMESPACES,
    "pv": VOLUMES,
    "pvc": CLAIMS,
    "sts": "statefulsets",
    "svc": "services",
}
BUILT_IN_GROUP = re.compile(
    r"apps|autoscaling|batch|extensions|policy|(\w+|rbac\.authorization)\.k8s\.io"
)


class ObjectSelector(NamedTuple):
    """A reference to one object. As in kubectl, ``type`` is a kind or a resource.

    ``type`` is always in lowercase.
    """

    type: str
    namespace: str
    name: str

    def __str__(self) -> str:
        if self.type == NAMESPACES:
            return f"namespace {self.name}"
        where = f" in namespace {self.namespace}" if self.namespace else ""
        return f"{self._object}{where}"

    @property
    def _object(self) -> str:
        return f"{'crd' if self.type == DEFINITIONS else self.type}/{self.name}"

    @property
    def flags(self) -> str:
        """The command-line flags that select this object."""
        if self.type == NAMESPACES:
            return shlex.join([f"--namespace={self.name}"])
        namespace = [f"--namespace={self.namespace}"] if self.namespace else []
        return shlex.join([*namespace, f"--object={self._object}"])

    def matches(self, object_: KubernetesObject) -> bool:
        _, namespace, name = object_.ref
        is_named = (namespace, name) == (self.namespace, self.name)
        return is_named and self.has_type(object_.ref, object_.kind)

    def has_type(self, ref: ObjectRef, kind: str) -> bool:
        """Return whether the object at ``ref`` has the selected type.

        The ``kind`` of an opaque or deleted object is unknown, so also compare the
        resource with likely plurals of the type.
        """
        typed_name, _, typed_group = self.type.partition(".")
        resource, _, group = ref.resource.partition(".")
        # The keys of built-in kinds omit the group, such as "apps" in deployment.apps.
        is_built_in = BUILT_IN_GROUP.fullmatch(typed_group)
        if typed_group not in ("", group) and (group or not is_built_in):
            return False
        return is_plural(resource, typed_name) or typed_name == kind.lower()

    def choose(self, objects: Iterable[KubernetesObject]) -> KubernetesObject | None:
        """Return the selected object, or None if it is not among ``objects``.

        Raise ``UsageError`` if the kind is ambiguous between API groups.
        """
        matching = [object_ for object_ in objects if self.matches(object_)]
        exact = [object_ for object_ in matching if object_.ref.resource == self.type]
        if len(exact or matching) > 1:
            raise UsageError(
                f"there is more than one {self}",
                hint=" or ".join(selector_for(object_).flags for object_ in matching),
            )
        return next(iter(exact or matching), None)

    def may_concern(self, key: bytes) -> bool:
        """Return whether the object under ``key`` may be related to the selected one.

        It may belong to the selected object, or be needed by something that does.
        Ownership never crosses namespaces.
        """
        ref = parse_object_key(key)
        if not ref or ref.resource == "events":
            return False
        namespace = self.name if self.type == NAMESPACES else self.namespace
        return not namespace or ref.namespace in (namespace, "")


def selector_for(object_: KubernetesObject) -> ObjectSelector:
    return ObjectSelector(*object_.ref)


def parse_selector(namespace: str | None, object_: str | None) -> ObjectSelector:
    """Parse the values of --namespace and --object.

    An empty value raises ``UsageError``, because it may come from an unset variable in
    a script.
    """
    if namespace == "":
        raise UsageError("--namespace is empty", hint="pass --namespace=NAME")
    if object_ is None:
        return ObjectSelector(NAMESPACES, "", namespace or "")
    type_, _, name = object_.partition("/")
    if not type_ or not name or "/" in name:
        raise UsageError(
            f"--object must be KIND/NAME, such as deployment/web, not {object_!r}",
            hint="pass the namespace with --namespace",
        )
    return ObjectSelector(
        SHORT_NAMES.get(type_.lower(), type_.lower()), namespace or "", name
    )
