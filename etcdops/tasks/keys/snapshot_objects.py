"""get with --object or --namespace: Kubernetes' objects from a snapshot, as YAML."""

from __future__ import annotations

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
    name_of,
    object_in_any_cluster,
    place_in_any_cluster,
)
from etcdops.formats.kubernetes.object_selector import Target, parse_target
from etcdops.output import count, one_line
from etcdops.remote.runs.run import Run
from etcdops.tasks.keys import key_tasks
from etcdops.tasks.keys.snapshot_reader import SnapshotReader, Source, open_reader

# The API server takes the bytes that it has stored, and answers a dry run with YAML.
CURL = (
    "curl -sS -H 'Content-Type: application/vnd.kubernetes.protobuf'"
    " -H 'Accept: application/yaml' --data-binary @-"
)
KUBECTL_PROXY = "http://127.0.0.1:8001"


class NeedsSchema(OpsError):
    """The object is stored as protobuf, and we do not know the fields of its kind."""


class Printable(NamedTuple):
    document: Document
    yaml: bytes


def get_object(run: Run, source: Source, namespace: str, typed: str) -> None:
    """Print the object ``typed``, such as secret/db, for `kubectl apply`."""
    target = parse_target(namespace or None, typed)
    with open_reader(run, source) as reader:
        stored = _find_object(reader, source, target)
    one = _decode(run, reader, source, stored, one_line(typed))
    run.emit(one.document, lambda: key_tasks.write_bytes(one.yaml))


def get_namespace(run: Run, source: Source, namespace: str) -> None:
    """Print all objects of a namespace that can be decoded, and name the others."""
    with open_reader(run, source) as reader:
        changes = reader.last_changes(is_in_namespace(namespace, with_events=False))
        entries = [change for change in changes if change.version]
        if not entries:
            raise OpsError(why_no_objects(reader, namespace))
    printed = []
    need_schema: dict[str, NeedsSchema] = {}
    for entry in entries:
        place = place_in_any_cluster(entry.key)
        assert place
        name = one_line(name_of(place, entry))
        try:
            printed.append(_decode(run, reader, source, entry, name))
        except NeedsSchema as error:
            need_schema[name] = error
        except OpsError as error:
            run.ui.warn(f"left out: {error.message}; {error.hint}")
    if need_schema:
        name, example = next(iter(need_schema.items()))
        run.ui.warn(
            f"left out, because they are stored as protobuf: {', '.join(need_schema)}"
        )
        run.ui.warn(f"--object names the way for each; for {name}: {example.hint}")
    if not printed:
        raise OpsError(f"none of the {count(len(entries), 'object')} can be printed")
    items = [one.document for one in printed]
    run.emit(
        {"apiVersion": "v1", "kind": "List", "items": items},
        lambda: key_tasks.write_bytes(b"---\n".join(one.yaml for one in printed)),
    )


def is_in_namespace(namespace: str, *, with_events: bool) -> Callable[[bytes], bool]:
    def is_in_it(key: bytes) -> bool:
        place = place_in_any_cluster(key)
        if not place or (place.resource == "events" and not with_events):
            return False
        return place.namespace == namespace

    return is_in_it


def why_no_objects(reader: SnapshotReader, namespace: str) -> str:
    if not has_objects(reader.changes(lambda key: True)):
        return NO_KUBERNETES
    return (
        f"no object in the namespace {one_line(namespace)} at revision"
        f" {reader.revision}; --revision takes {reader.history}"
    )


def _decode(
    run: Run, reader: SnapshotReader, source: Source, stored: KeyValue, name: str
) -> Printable:
    """``OpsError`` if it cannot be printed. Warns of the owners that it loses."""
    entry = decrypt(stored, reader.encryption_keys)
    one = object_in_any_cluster(entry)
    stored_bytes = f"inv get {as_argument(entry.key)} {source.flags}"
    if one and one.opaque:
        raise OpsError(
            f"{name} is {one.opaque}, which etcdops does not decode",
            hint=(
                "restore-keys writes it back into its cluster; for its bytes:"
                f" `{stored_bytes}`"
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
            f"{name} is {why}", hint=f"for its bytes: {stored_bytes}"
        ) from None
    if not document:
        raise _needs_schema(entry, name, stored_bytes)
    for owner in one.owners if one else ():
        run.ui.warn(
            f"{name}: its owner {one_line(f'{owner.kind} {owner.name}')} is left out:"
            " Kubernetes deletes an object whose owner is gone"
        )
    return Printable(document, yaml)


def _needs_schema(entry: KeyValue, name: str, stored_bytes: str) -> NeedsSchema:
    place = place_in_any_cluster(entry.key)
    assert place
    url = f"{KUBECTL_PROXY}{api_path(place, entry.value)}?dryRun=All"
    return NeedsSchema(
        f"{name} is stored as protobuf, of which etcdops decodes only Secrets and"
        " ConfigMaps",
        hint=(
            "restore-keys writes it back into its cluster; for YAML:"
            f" `{stored_bytes} | auger decode`; or from the API server, while kubectl"
            f" proxy runs: `{stored_bytes} | {CURL} {shlex.quote(url)}`"
        ),
    )


def _find_object(reader: SnapshotReader, source: Source, target: Target) -> KeyValue:
    kind, namespace, name = target
    ending = os.fsencode(f"/{name}")
    existing = {}  # by their whole names
    deletion = None
    other_namespaces = []
    for entry in reader.last_changes(lambda key: key.endswith(ending)):
        place = place_in_any_cluster(entry.key)
        one = object_in_any_cluster(entry)
        if not place or not target.has_type(place, one.kind if one else ""):
            continue
        # kubectl also ignores the namespace for an object of the whole cluster
        if place.namespace not in (namespace, ""):
            other_namespaces.append(place.namespace)
        elif entry.version:
            existing[name_of(place, entry)] = entry
        else:
            deletion = entry
    what = f"{kind}/{name}"
    if len(existing) > 1 and what not in existing:
        choices = " or ".join(_flag("object", whole) for whole in existing)
        raise UsageError(
            f"several groups have a {one_line(what)}", hint=f"write {choices}"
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
    raise reader.missing(one_line(what), deletion, hint)


def _flag(name: str, value: str) -> str:
    return f"--{name}={shlex.quote(one_line(value))}"
