"""What get says to somebody who has asked for a key, and wants the object of
Kubernetes in it."""

from __future__ import annotations

import re
import shlex

from etcdops.formats.etcd.key_format import KeyValue
from etcdops.formats.kubernetes.encodings import BINARY
from etcdops.formats.kubernetes.keys import ONLY_DATA, is_plural
from etcdops.formats.kubernetes.object_names import name_of, object_in_any_cluster
from etcdops.formats.kubernetes.object_selector import SHORT_NAMES

# Keys of other programs may have the form KIND/NAME, too.
USUAL_RESOURCES = {*SHORT_NAMES.values(), *ONLY_DATA, "ingresses", "jobs", "pods"}


def for_value(entry: KeyValue, source: str) -> str:
    """The command that prints this object as YAML; '' if it is no object.

    ``source``: the flags for the snapshot that it is from, '' for the cluster.
    """
    one = object_in_any_cluster(entry)
    if not one:
        return ""
    command = _command(source, one.place.namespace, name_of(one.place, entry))
    what = str(one) if source else f"the present {one}"
    if one.place.resource in ONLY_DATA or not entry.value.startswith(BINARY):
        return f"to get {what} as YAML: {command}"
    return f"this says how to get {what} as YAML: {command}"  # with other programs


def for_missing_key(key: str, source: str) -> str:
    """The command for a ``key`` that was typed as for kubectl, such as secret/db; ''
    for other keys."""
    typed = re.fullmatch(r"([a-z]+)/[\w.-]+", key)
    kind = SHORT_NAMES.get(typed[1], typed[1]) if typed else ""
    if not any(is_plural(resource, kind) for resource in USUAL_RESOURCES):
        return ""
    return f"for an object of Kubernetes: {_command(source, 'NAME', key)}"


def _command(source: str, namespace: str, name: str) -> str:
    """--object reads only snapshots."""
    flags = [f"--namespace={namespace}"] if namespace else []
    words = shlex.join([*flags, f"--object={name}"])
    if source:
        return f"`inv get {source} {words}`"
    return f"`inv backup`; then `inv get --snapshot=latest {words}`"
