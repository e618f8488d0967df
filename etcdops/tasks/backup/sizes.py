"""The ``snapshot.sizes`` task: show which keys use the space in a snapshot."""

from collections.abc import Iterable, Iterator
from functools import partial
from itertools import islice

from etcdops.errors import OpsError, UsageError
from etcdops.formats.etcd.key_format import (
    parse_key,
    to_single_line,
    to_text,
    with_prefix,
)
from etcdops.formats.etcd_files.key_table import Usage, key_table
from etcdops.formats.etcd_files.read_keys import read_changes
from etcdops.formats.kubernetes.object_names import (
    NO_KUBERNETES,
    has_objects,
    parse_any_object_key,
)
from etcdops.output import format_size
from etcdops.output.json_stream import print_json
from etcdops.recovery.execution.open_snapshot import open_snapshot
from etcdops.recovery.snapshots.snapshot_ref import parse_snapshot_ref
from etcdops.remote.runs.run import Run

MAX_ROWS = 20
# Maps each value of --by to the attribute of a parsed Kubernetes key to group by.
GROUP_BY_FIELDS = {"namespace": "namespace", "kind": "resource"}


def sizes(
    run: Run,
    which: str,
    prefix: str,
    *,
    by: str | None = None,
    in_hex: bool = False,
    raw: bool = False,
) -> None:
    """Show the space used by the keys under ``prefix``, largest group first.

    Keys are grouped by their next path component, or by Kubernetes namespace or kind if
    ``by`` is given.
    """
    if by is not None and by not in GROUP_BY_FIELDS:
        raise UsageError(f"--by must be namespace or kind, not {by!r}")
    start = parse_key(prefix, in_hex)
    with key_table() as table:
        with open_snapshot(run, parse_snapshot_ref(which, raw=raw)) as snapshot:
            changes = read_changes(snapshot.path)
            table.add(change for change in changes if change.key.startswith(start))
            if by and not has_objects(read_changes(snapshot.path)):
                run.ui.warn(NO_KUBERNETES)
        common = table.common_prefix()
        if common is None:
            message = f"{snapshot.name} has {with_prefix('no key', start, in_hex)}"
            raise OpsError(message, hint="to list the current keys: `inv keys`")
        if by:
            groups = table.usage(partial(_kubernetes_group, by))
        else:
            # A single row is useless, so group below the path that all keys share.
            depth = max(len(start), common.rfind(b"/") + 1)
            groups = table.usage(partial(_up_to_slash, depth))
        in_hex = in_hex and not by
        if run.json:
            rows = (_fields(group, by or "prefix", in_hex) for group in groups)
            print_json([("name", snapshot.name), ("sizes", rows)])
        else:
            columns = ["size", "keys", "revisions", by or "begins with"]
            run.ui.table(columns, list(_rows(groups, in_hex)))


def _kubernetes_group(by: str, key: bytes) -> bytes:
    place = parse_any_object_key(key)
    return getattr(place, GROUP_BY_FIELDS[by]).encode() if place else b""


def _up_to_slash(start: int, key: bytes) -> bytes:
    slash = key.find(b"/", start)
    return key if slash < 0 else key[: slash + 1]


def _fields(group: Usage, title: str, in_hex: bool) -> dict[str, object]:
    return {
        title: to_text(group.name, in_hex),
        "keys": group.keys,
        "revisions": group.revisions,
        "size": group.size,
    }


def _rows(groups: Iterator[Usage], in_hex: bool) -> Iterator[tuple[str, ...]]:
    for group in islice(groups, MAX_ROWS):
        cells, _ = _totals([group])
        yield *cells, to_single_line(group.name, in_hex) or "(none)"
    cells, others = _totals(groups)
    if others:
        yield *cells, f"{others} others"


def _totals(groups: Iterable[Usage]) -> tuple[list[str], int]:
    """Return the table cells for the sum of ``groups``, and the number of groups."""
    size = keys = revisions = number = 0
    for group in groups:
        size += group.size
        keys += group.keys
        revisions += group.revisions
        number += 1
    return [format_size(size), str(keys), str(revisions)], number
