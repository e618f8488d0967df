"""Hints that show a user of ``get`` how to print a Kubernetes object as YAML."""

import re
import shlex

from etcdops.formats.etcd.key_format import KeyValue
from etcdops.formats.kubernetes.encodings import BINARY
from etcdops.formats.kubernetes.keys import DATA_ONLY_RESOURCES, is_plural
from etcdops.formats.kubernetes.object_names import kubectl_name, read_any_object
from etcdops.formats.kubernetes.object_selector import SHORT_NAMES

# Other programs also use keys of the form KIND/NAME, so match only well-known kinds.
COMMON_RESOURCES = {
    *SHORT_NAMES.values(),
    *DATA_ONLY_RESOURCES,
    "ingresses",
    "jobs",
    "pods",
}


def for_value(entry: KeyValue, source: str) -> str:
    """Return a hint for printing ``entry`` as YAML, or '' if it is not an object.

    ``source`` holds the flags that select the snapshot, or '' for the running cluster.
    """
    k8s_object = read_any_object(entry)
    if not k8s_object:
        return ""
    command = _command(
        source, k8s_object.ref.namespace, kubectl_name(k8s_object.ref, entry)
    )
    what = str(k8s_object) if source else f"the current {k8s_object}"
    if k8s_object.ref.resource in DATA_ONLY_RESOURCES or not entry.value.startswith(
        BINARY
    ):
        return f"to get {what} as YAML: {command}"
    return f"for instructions on getting {what} as YAML: {command}"  # using other tools


def for_missing_key(key: str, source: str) -> str:
    """Return a hint if ``key`` looks like a kubectl name, such as secret/db, or ''."""
    match = re.fullmatch(r"([a-z]+)/[\w.-]+", key)
    kind = SHORT_NAMES.get(match[1], match[1]) if match else ""
    if not any(is_plural(resource, kind) for resource in COMMON_RESOURCES):
        return ""
    return f"for a Kubernetes object: {_command(source, 'NAME', key)}"


def _command(source: str, namespace: str, name: str) -> str:
    """Return the ``get`` command; --object needs a snapshot, so back up if needed."""
    flags = [f"--namespace={namespace}"] if namespace else []
    arguments = shlex.join([*flags, f"--object={name}"])
    if source:
        return f"`inv get {source} {arguments}`"
    return f"`inv backup`; then `inv get --snapshot=latest {arguments}`"
