"""Print Kubernetes objects in a snapshot as YAML, for --object and --namespace."""

import os
import shlex
from collections.abc import Callable
from typing import NamedTuple

from etcdops.errors import OpsError, UsageError
from etcdops.formats.etcd.key_format import KeyValue, as_argument
from etcdops.formats.kubernetes.encryption import decrypt
from etcdops.formats.kubernetes.export_manifest import (
    Document,
    api_path,
    to_document,
    to_yaml,
)
from etcdops.formats.kubernetes.object_names import (
    NO_KUBERNETES,
    has_objects,
    kubectl_name,
    parse_any_object_key,
    read_any_object,
)
from etcdops.formats.kubernetes.object_selector import ObjectSelector, parse_selector
from etcdops.output import count, one_line
from etcdops.remote.runs.run import Run
from etcdops.tasks.keys import key_tasks
from etcdops.tasks.keys.snapshot_reader import SnapshotReader, Source, open_reader

# The API server accepts its own storage format, and responds to a dry run with YAML.
CURL = (
    "curl -sS -H 'Content-Type: application/vnd.kubernetes.protobuf'"
    " -H 'Accept: application/yaml' --data-binary @-"
)
KUBECTL_PROXY = "http://127.0.0.1:8001"


class UnknownSchemaError(OpsError):
    """The object is stored as protobuf, and etcdops has no schema for its kind."""


class DecodedObject(NamedTuple):
    document: Document
    yaml: bytes


def get_object(run: Run, source: Source, namespace: str, object_spec: str) -> None:
    """Print one object, such as secret/db, in a form that kubectl can apply."""
    target = parse_selector(namespace or None, object_spec)
    with open_reader(run, source) as reader:
        stored = _find_object(reader, source, target)
    decoded = _decode(run, reader, source, stored, one_line(object_spec))
    run.emit(decoded.document, lambda: key_tasks.write_bytes(decoded.yaml))


def get_namespace(run: Run, source: Source, namespace: str) -> None:
    """Print the decodable objects of a namespace, and warn about the others."""
    with open_reader(run, source) as reader:
        changes = reader.last_changes(namespace_filter(namespace, with_events=False))
        entries = [change for change in changes if change.version]
        if not entries:
            raise OpsError(no_objects_message(reader, namespace))
    decoded_objects = []
    schema_errors: dict[str, UnknownSchemaError] = {}
    for entry in entries:
        ref = parse_any_object_key(entry.key)
        assert ref
        name = one_line(kubectl_name(ref, entry))
        try:
            decoded_objects.append(_decode(run, reader, source, entry, name))
        except UnknownSchemaError as error:
            schema_errors[name] = error
        except OpsError as error:
            run.ui.warn(f"skipped: {error.message}; {error.hint}")
    if schema_errors:
        name, example = next(iter(schema_errors.items()))
        run.ui.warn(
            f"skipped, because they are stored as protobuf: {', '.join(schema_errors)}"
        )
        run.ui.warn(
            f"use --object to see how to decode each one; for {name}: {example.hint}"
        )
    if not decoded_objects:
        raise OpsError(f"none of the {count(len(entries), 'object')} can be printed")
    items = [decoded.document for decoded in decoded_objects]
    run.emit(
        {"apiVersion": "v1", "kind": "List", "items": items},
        lambda: key_tasks.write_bytes(
            b"---\n".join(decoded.yaml for decoded in decoded_objects)
        ),
    )


def namespace_filter(namespace: str, *, with_events: bool) -> Callable[[bytes], bool]:
    def matches(key: bytes) -> bool:
        ref = parse_any_object_key(key)
        if not ref or (ref.resource == "events" and not with_events):
            return False
        return ref.namespace == namespace

    return matches


def no_objects_message(reader: SnapshotReader, namespace: str) -> str:
    if not has_objects(reader.changes(lambda key: True)):
        return NO_KUBERNETES
    return (
        f"no objects in the namespace {one_line(namespace)} at revision"
        f" {reader.revision}; --revision accepts {reader.revision_range}"
    )


def _decode(
    run: Run, reader: SnapshotReader, source: Source, stored: KeyValue, name: str
) -> DecodedObject:
    """Decrypt and decode an object, or raise ``OpsError`` if that is not possible.

    Owner references are dropped, with a warning for each.
    """
    entry = decrypt(stored, reader.encryption_keys)
    k8s_object = read_any_object(entry)
    raw_command = f"inv get {as_argument(entry.key)} {source.flags}"
    if k8s_object and k8s_object.opaque:
        raise OpsError(
            f"{name} is {k8s_object.opaque}, which etcdops does not decode",
            hint=(
                "restore-keys can write it back to its cluster; for the raw value:"
                f" `{raw_command}`"
            ),
        )
    try:
        document = to_document(entry.value)
        yaml = to_yaml(document) if document else b""
    except (
        ValueError,
        LookupError,
        TypeError,
        AttributeError,
        RecursionError,
    ) as error:
        why = "damaged, or stored in an unknown format"
        if isinstance(error, RecursionError):
            why = "nested too deeply"
        raise OpsError(
            f"{name} is {why}", hint=f"for the raw value: {raw_command}"
        ) from None
    if not document:
        raise _unknown_schema_error(entry, name, raw_command)
    for owner in k8s_object.owners if k8s_object else ():
        run.ui.warn(
            f"{name}: omitted the reference to its owner"
            f" {one_line(f'{owner.kind} {owner.name}')}, because Kubernetes deletes an"
            " object whose owner is gone"
        )
    return DecodedObject(document, yaml)


def _unknown_schema_error(
    entry: KeyValue, name: str, raw_command: str
) -> UnknownSchemaError:
    ref = parse_any_object_key(entry.key)
    assert ref
    url = f"{KUBECTL_PROXY}{api_path(ref, entry.value)}?dryRun=All"
    return UnknownSchemaError(
        f"{name} is stored as protobuf, which etcdops can decode only for Secrets and"
        " ConfigMaps",
        hint=(
            "restore-keys can write it back to its cluster; for YAML:"
            f" `{raw_command} | auger decode`; or from the API server, while kubectl"
            f" proxy runs: `{raw_command} | {CURL} {shlex.quote(url)}`"
        ),
    )


def _find_object(
    reader: SnapshotReader, source: Source, target: ObjectSelector
) -> KeyValue:
    kind, namespace, name = target
    suffix = os.fsencode(f"/{name}")
    existing = {}  # by fully qualified name
    deletion = None
    other_namespaces = []
    for entry in reader.last_changes(lambda key: key.endswith(suffix)):
        ref = parse_any_object_key(entry.key)
        k8s_object = read_any_object(entry)
        if not ref or not target.has_type(ref, k8s_object.kind if k8s_object else ""):
            continue
        # Like kubectl, ignore the namespace for a cluster-scoped object.
        if ref.namespace not in (namespace, ""):
            other_namespaces.append(ref.namespace)
        elif entry.version:
            existing[kubectl_name(ref, entry)] = entry
        else:
            deletion = entry
    what = f"{kind}/{name}"
    if len(existing) > 1 and what not in existing:
        choices = " or ".join(_flag("object", full_name) for full_name in existing)
        raise UsageError(
            f"{one_line(what)} exists in several API groups", hint=f"use {choices}"
        )
    if existing:
        return existing.get(what) or next(iter(existing.values()))
    hint = f"`inv keys {source.flags}`"
    if namespace:
        what += f" in the namespace {namespace}"
        hint = f"`inv keys {source.flags} {_flag('namespace', namespace)}`"
    if other_namespaces:
        flags = (_flag("namespace", other) for other in other_namespaces[:3])
        hint = f"did you mean {' or '.join(flags)}?"
    elif not has_objects(reader.changes(lambda key: True)):
        hint = NO_KUBERNETES
    raise reader.not_found_error(one_line(what), deletion, hint)


def _flag(name: str, value: str) -> str:
    return f"--{name}={shlex.quote(one_line(value))}"
