"""What get says to somebody who has asked for a key, and wants the object of
Kubernetes in it."""

from __future__ import annotations

import re
import shlex

from etcdops.formats.etcd.key_format import KeyValue
from etcdops.formats.kubernetes.encodings import BINARY
from etcdops.formats.kubernetes.keys import DATA_ONLY_RESOURCES, is_plural
from etcdops.formats.kubernetes.object_names import kubectl_name, read_any_object
from etcdops.formats.kubernetes.object_selector import SHORT_NAMES

# Keys of other programs may have the form KIND/NAME, too.
COMMON_RESOURCES = {
    *SHORT_NAMES.values(),
    *DATA_ONLY_RESOURCES,
    "ingresses",
    "jobs",
    "pods",
}


def for_value(entry: KeyValue, source: str) -> str:
    """The command that prints this object as YAML; '' if it is no object.

    ``source``: the flags for the snapshot that it is from, '' for the cluster.
    """
    k8s_object = read_any_object(entry)
    if not k8s_object:
        return ""
    command = _command(
        source, k8s_object.ref.namespace, kubectl_name(k8s_object.ref, entry)
    )
    what = str(k8s_object) if source else f"the present {k8s_object}"
    if k8s_object.ref.resource in DATA_ONLY_RESOURCES or not entry.value.startswith(
        BINARY
    ):
        return f"to get {what} as YAML: {command}"
    return f"this says how to get {what} as YAML: {command}"  # with other programs


def for_missing_key(key: str, source: str) -> str:
    """The command for a ``key`` that was typed as for kubectl, such as secret/db; ''
    for other keys."""
    match = re.fullmatch(r"([a-z]+)/[\w.-]+", key)
    kind = SHORT_NAMES.get(match[1], match[1]) if match else ""
    if not any(is_plural(resource, kind) for resource in COMMON_RESOURCES):
        return ""
    return f"for an object of Kubernetes: {_command(source, 'NAME', key)}"


def _command(source: str, namespace: str, name: str) -> str:
    """--object reads only snapshots."""
    flags = [f"--namespace={namespace}"] if namespace else []
    arguments = shlex.join([*flags, f"--object={name}"])
    if source:
        return f"`inv get {source} {arguments}`"
    return f"`inv backup`; then `inv get --snapshot=latest {arguments}`"
