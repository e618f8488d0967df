"""keys and get with --snapshot: by the names of keys, or of Kubernetes' objects."""

from __future__ import annotations

import os
import shlex
from collections.abc import Callable

from etcdops.errors import OpsError, UsageError
from etcdops.formats.etcd.key_format import (
    KeyValue,
    as_argument,
    on_one_line,
    parse_key,
    to_text,
)
from etcdops.formats.etcd_files.read_keys import read_key
from etcdops.formats.kubernetes.encryption import decrypt
from etcdops.formats.kubernetes.for_kubectl import to_document, to_yaml
from etcdops.formats.kubernetes.object_names import (
    name_of,
    object_in_any_cluster,
    place_in_any_cluster,
)
from etcdops.formats.kubernetes.target import Target, parse_target
from etcdops.remote.runs.run import Run
from etcdops.tasks.keys import key_tasks
from etcdops.tasks.keys.snapshot_reader import SnapshotReader, Source, open_reader


def keys(
    run: Run,
    source: Source,
    prefix: str,
    limit: int,
    after: str,
    namespace: str | None,
    *,
    only_count: bool,
    in_hex: bool,
) -> None:
    """List the keys that begin with ``prefix`` and follow ``after``; with ``namespace``
    the objects in them."""
    key_tasks.refuse_negative_limit(limit)
    start = parse_key(prefix, in_hex)
    last_seen = parse_key(after, in_hex)

    def is_wanted(key: bytes) -> bool:
        return key.startswith(start) and key > last_seen

    objects: dict[bytes, str] = {}
    with open_reader(run, source) as reader:
        if namespace is None:
            names = reader.names(is_wanted)
        else:
            objects = _objects(reader, namespace, is_wanted, with_events=bool(prefix))
            names = list(objects)
    if only_count:
        run.emit({"count": len(names)}, str(len(names)))
        return
    page = names[: limit or None]
    if run.json:
        document = {"keys": [to_text(key, in_hex) for key in page], "count": len(names)}
        if namespace is not None:
            document["objects"] = [objects[key] for key in page]
        run.ui.json(document)
        return
    for key in page:
        run.ui.data(objects.get(key) or on_one_line(key, in_hex))
    if more := len(names) - len(page):
        key_tasks.warn_of_more(run, more, page[-1], prefix, in_hex=in_hex)
    if namespace and not names:
        run.ui.warn(
            f"no object in the namespace {namespace} at revision {reader.revision};"
            f" --revision takes {reader.history}"
        )


def _objects(
    reader: SnapshotReader,
    namespace: str,
    is_wanted: Callable[[bytes], bool],
    *,
    with_events: bool,
) -> dict[bytes, str]:
    """The names of the objects in a namespace, by their keys."""

    def is_listed(key: bytes) -> bool:
        place = place_in_any_cluster(key)
        if not place or (place.resource == "events" and not with_events):
            return False
        return place.namespace == namespace and is_wanted(key)

    return {
        entry.key: name_of(place, reader.decrypt_if_asked(entry))
        for entry in reader.last_changes(is_listed)
        if entry.version and (place := place_in_any_cluster(entry.key))
    }


def get(run: Run, source: Source, key: str, *, in_hex: bool) -> None:
    """Print the value of one key."""
    name = key_tasks.parse_name(key, in_hex)
    with open_reader(run, source) as reader:
        entry, created = read_key(reader.snapshot.path, name, reader.revision)
    if not entry or not entry.version:
        what = f"key {on_one_line(name, in_hex)}"
        raise reader.missing(what, entry, f"inv keys {_flags(source)}")
    (entry,) = _for_output(run, reader, [entry])
    revisions = {
        "create_revision": created,
        "mod_revision": entry.changed,
        "version": entry.version,
    }
    key_tasks.show_value(run, key, entry.value, revisions, in_hex=in_hex)


def get_all(run: Run, source: Source, prefix: str, *, in_hex: bool) -> None:
    """Print the keys that begin with ``prefix``, with their values."""
    start = parse_key(prefix, in_hex)
    with open_reader(run, source) as reader:
        changes = reader.last_changes(lambda key: key.startswith(start))
    entries = [change for change in changes if change.version]
    key_tasks.show_all(run, _for_output(run, reader, entries), in_hex=in_hex)


def _for_output(
    run: Run, reader: SnapshotReader, entries: list[KeyValue]
) -> list[KeyValue]:
    """The decrypted entries. Without --encryption-config they stay as they are stored,
    as with a cluster, and a warning names the first one that is encrypted."""
    try:
        return [decrypt(entry, reader.encryption_keys) for entry in entries]
    except OpsError as error:
        if reader.encryption_keys is not None:
            raise
        run.ui.warn(f"{error.message}; {error.hint}")
        return entries


def get_object(run: Run, source: Source, namespace: str, typed: str) -> None:
    """Print the object ``typed``, such as secret/db, for `kubectl apply`."""
    target = parse_target(namespace or None, typed)
    with open_reader(run, source) as reader:
        stored = _find_object(reader, source, target)
    entry = decrypt(stored, reader.encryption_keys)
    one = object_in_any_cluster(entry)
    stored_bytes = f"inv get {as_argument(entry.key)} {_flags(source)}"
    if one and one.opaque:
        raise OpsError(
            f"{typed} is {one.opaque}, which etcdops does not decode",
            hint=(
                "inv restore-keys writes it back into its cluster; for its bytes:"
                f" {stored_bytes}"
            ),
        )
    try:
        document = to_document(entry.value)
    except (ValueError, LookupError, TypeError, AttributeError):
        raise OpsError(
            f"{typed} is damaged, or stored in an unknown format",
            hint=f"for its bytes: {stored_bytes}",
        ) from None
    if not document:
        raise OpsError(
            f"{typed} is stored as protobuf, of which etcdops decodes only Secrets and"
            " ConfigMaps",
            hint=(
                "inv restore-keys writes it back into its cluster; for YAML:"
                f" {stored_bytes} | auger decode"
            ),
        )
    for owner in one.owners if one else ():
        run.ui.warn(
            f"its owner {owner.kind} {owner.name} is left out: Kubernetes deletes an"
            " object whose owner is gone"
        )
    run.emit(document, lambda: key_tasks.write_bytes(to_yaml(document)))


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
        choices = " or ".join(f"--object={whole}" for whole in existing)
        raise UsageError(f"several groups have a {what}", hint=f"write {choices}")
    if existing:
        return existing.get(what) or next(iter(existing.values()))
    hint = f"inv keys {_flags(source)}"
    if namespace:
        what += f" in the namespace {namespace}"
        hint += f" --namespace={shlex.quote(namespace)}"
    if other_namespaces:
        choices = " or ".join(f"--namespace={other}" for other in other_namespaces[:3])
        hint = f"did you mean {choices}?"
    raise reader.missing(what, deletion, hint)


def _flags(source: Source) -> str:
    """The flags with which another command reads the same."""
    values = {
        "--snapshot": source.snapshot,
        "--revision": source.revision,
        "--encryption-config": source.encryption_config,
    }
    return shlex.join(f"{flag}={value}" for flag, value in values.items() if value)
