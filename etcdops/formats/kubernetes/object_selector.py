"""The object that the flags --namespace and --object name."""

from __future__ import annotations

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
    """``type`` is a kind or a resource in small letters, as for kubectl."""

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
        """As ``parse_selector`` reads them."""
        if self.type == NAMESPACES:
            return shlex.join([f"--namespace={self.name}"])
        namespace = [f"--namespace={self.namespace}"] if self.namespace else []
        return shlex.join([*namespace, f"--object={self._object}"])

    def matches(self, object_: KubernetesObject) -> bool:
        _, namespace, name = object_.ref
        is_named = (namespace, name) == (self.namespace, self.name)
        return is_named and self.has_type(object_.ref, object_.kind)

    def has_type(self, ref: ObjectRef, kind: str) -> bool:
        """Whether it is the type of the object at this ``ref``. An opaque or
        deleted object does not tell its ``kind``, so the plural is guessed, too."""
        typed_name, _, typed_group = self.type.partition(".")
        resource, _, group = ref.resource.partition(".")
        # The keys of Kubernetes' own kinds do not have the group of deployment.apps.
        is_built_in = BUILT_IN_GROUP.fullmatch(typed_group)
        if typed_group not in ("", group) and (group or not is_built_in):
            return False
        return is_plural(resource, typed_name) or typed_name == kind.lower()

    def choose(self, objects: Iterable[KubernetesObject]) -> KubernetesObject | None:
        """The one that is meant; ``UsageError`` if several groups have such a kind."""
        matching = [object_ for object_ in objects if self.matches(object_)]
        exact = [object_ for object_ in matching if object_.ref.resource == self.type]
        if len(exact or matching) > 1:
            raise UsageError(
                f"there is more than one {self}",
                hint=" or ".join(selector_for(object_).flags for object_ in matching),
            )
        return next(iter(exact or matching), None)

    def may_concern(self, key: bytes) -> bool:
        """Whether the object in this key may belong to the target, or be needed by
        something that does. Nothing in a namespace is owned from another one."""
        ref = parse_object_key(key)
        if not ref or ref.resource == "events":
            return False
        namespace = self.name if self.type == NAMESPACES else self.namespace
        return not namespace or ref.namespace in (namespace, "")


def selector_for(object_: KubernetesObject) -> ObjectSelector:
    return ObjectSelector(*object_.ref)


def parse_selector(namespace: str | None, object_: str | None) -> ObjectSelector:
    """``UsageError`` also for '': a script may have set no name."""
    if namespace == "":
        raise UsageError("--namespace is empty", hint="write --namespace=NAME")
    if object_ is None:
        return ObjectSelector(NAMESPACES, "", namespace or "")
    type_, _, name = object_.partition("/")
    if not type_ or not name or "/" in name:
        raise UsageError(
            f"--object is KIND/NAME, such as deployment/web, not {object_!r}",
            hint="its namespace goes into --namespace",
        )
    return ObjectSelector(
        SHORT_NAMES.get(type_.lower(), type_.lower()), namespace or "", name
    )
