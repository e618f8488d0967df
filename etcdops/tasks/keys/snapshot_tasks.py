"""The ``keys`` and ``get`` tasks with --snapshot."""

from collections.abc import Iterator
from itertools import islice

from etcdops.errors import OpsError
from etcdops.formats.etcd.key_format import (
    KeyValue,
    parse_key,
    to_single_line,
    to_text,
)
from etcdops.formats.etcd_files.key_table import KeyTable, key_table
from etcdops.formats.kubernetes.encryption import decrypt
from etcdops.formats.kubernetes.object_names import (
    kubectl_name,
    parse_any_object_key,
)
from etcdops.output.json_stream import print_json
from etcdops.remote.runs.run import Run
from etcdops.tasks.keys import key_tasks, yaml_hint
from etcdops.tasks.keys.snapshot_objects import namespace_filter, no_objects_message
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
    """List the keys under ``prefix`` that sort after ``after``.

    With ``namespace``, list the Kubernetes objects in that namespace instead.
    """
    key_tasks.validate_limit(limit)
    start = parse_key(prefix, in_hex)
    last_seen = parse_key(after, in_hex)

    def is_wanted(key: bytes) -> bool:
        return key.startswith(start) and key > last_seen

    with key_table() as table:
        with open_reader(run, source) as reader:
            if namespace is None:
                table.add(reader.changes(is_wanted))
            else:
                is_listed = namespace_filter(namespace, with_events=bool(prefix))
                changes = reader.changes(lambda key: is_wanted(key) and is_listed(key))
                table.add(changes, _object_name)
                if not any(table.live_keys()):
                    run.ui.warn(no_objects_message(reader, namespace))
        if only_count:
            key_count = sum(1 for _ in table.live_keys())
            run.emit({"count": key_count}, str(key_count))
        elif run.json:
            print_json(
                _fields(table, limit, in_hex, with_objects=namespace is not None)
            )
        else:
            _show(run, table, prefix, limit, in_hex=in_hex)


def _object_name(change: KeyValue) -> str:
    ref = parse_any_object_key(change.key)
    assert ref
    # JSON can contain a lone surrogate, which SQLite rejects.
    return kubectl_name(ref, change).encode(errors="backslashreplace").decode()


def _fields(
    table: KeyTable, limit: int, in_hex: bool, *, with_objects: bool
) -> Iterator[tuple[str, object]]:
    remaining = table.live_keys()
    key_count = 0

    def page() -> Iterator[str]:
        nonlocal key_count
        for key, _ in islice(remaining, limit or None):
            key_count += 1
            yield to_text(key, in_hex)

    yield "keys", page()
    yield "count", key_count + sum(1 for _ in remaining)
    if with_objects:
        yield "objects", (name for _, name in islice(table.live_keys(), limit or None))


def _show(run: Run, table: KeyTable, prefix: str, limit: int, *, in_hex: bool) -> None:
    remaining = table.live_keys()
    for key, name in islice(remaining, limit or None):
        run.ui.data(name or to_single_line(key, in_hex))
    if limit and (more := sum(1 for _ in remaining)):
        key_tasks.warn_truncated(run, more, key, prefix, in_hex=in_hex)


def get(run: Run, source: Source, key: str, *, in_hex: bool) -> None:
    """Print the value of one key."""
    name = key_tasks.parse_name(key, in_hex)
    with open_reader(run, source) as reader:
        entry, created = reader.last_change_of(name)
    if not entry or not entry.version:
        what = f"key {to_single_line(name, in_hex)}"
        hint = yaml_hint.for_missing_key(key, source.flags)
        raise reader.not_found_error(what, entry, hint or f"`inv keys {source.flags}`")
    (entry,) = _decrypt_for_output(run, reader, [entry])
    revisions = {
        "create_revision": created,
        "mod_revision": entry.changed,
        "version": entry.version,
    }
    key_tasks.show_value(
        run, key, entry.value, revisions, in_hex=in_hex, source=source.flags
    )


def get_all(run: Run, source: Source, prefix: str, *, in_hex: bool) -> None:
    """Print the keys under ``prefix``, with their values."""
    start = parse_key(prefix, in_hex)
    with open_reader(run, source) as reader:
        changes = reader.last_changes(lambda key: key.startswith(start))
    entries = [change for change in changes if change.version]
    readable = _decrypt_for_output(run, reader, entries)
    key_tasks.show_all(run, readable, in_hex=in_hex, source=source.flags)


def _decrypt_for_output(
    run: Run, reader: SnapshotReader, entries: list[KeyValue]
) -> list[KeyValue]:
    """Return the entries, decrypted where possible.

    The others stay encrypted, as they would when read from a cluster, and a warning
    names the first one. If --encryption-config was passed and every entry fails, raise
    the first error.
    """
    output = []
    first_error = None
    failures = 0
    for entry in entries:
        try:
            output.append(decrypt(entry, reader.encryption_keys))
        except OpsError as error:
            output.append(entry)
            first_error = first_error or error
            failures += 1
    if first_error and failures == len(entries) and reader.encryption_keys is not None:
        raise first_error
    if first_error:
        run.ui.warn(f"{first_error.message}; {first_error.hint}")
    if failures > 1:
        run.ui.warn(
            f"{failures:,} values could not be decrypted, and are printed as stored"
        )
    return output
