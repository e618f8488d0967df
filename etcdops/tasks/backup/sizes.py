"""snapshot.sizes: which keys take the space in the database, from a backup."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path

from etcdops.errors import OpsError, UsageError
from etcdops.formats.etcd.key_format import (
    on_one_line,
    parse_key,
    that_begins_with,
    to_text,
)
from etcdops.formats.etcd_files.read_keys import sized_revisions
from etcdops.formats.kubernetes.keys import place_of
from etcdops.output import format_size
from etcdops.recovery.execution.latest import find_snapshot
from etcdops.recovery.repository import find
from etcdops.recovery.snapshots.stored import parse_stored
from etcdops.remote.runs.run import Run

ROWS = 20
# by what Kubernetes' objects can be counted, and the field of a ``Place`` that has it
COUNTED_BY = {"namespace": "namespace", "kind": "resource"}


def sizes(
    run: Run,
    which: str,
    prefix: str,
    *,
    by: str | None = None,
    in_hex: bool = False,
    raw: bool = False,
) -> None:
    """Show what the keys that begin with ``prefix`` take, by the next part of their
    names or ``by`` one of ``COUNTED_BY``, the largest first."""
    if by is not None and by not in COUNTED_BY:
        raise UsageError(f"--by is namespace or kind, not {by!r}")
    start = parse_key(prefix, in_hex)
    with find.open_backups(run) as backups:
        snapshot = find_snapshot(backups, parse_stored(which, raw=raw))
        if by:
            by_prefix = usage(snapshot.path, start, partial(_part_of_place, by))
        else:
            by_prefix = _by_folder(snapshot.path, start)
    if not by_prefix:
        what = f"{snapshot.name} has no key{that_begins_with(start, in_hex)}"
        raise OpsError(what, hint="inv keys lists the present ones")
    by_size = sorted(by_prefix.items(), key=lambda item: -item[1].size)
    document = {
        "name": snapshot.name,
        "sizes": [
            {by or "prefix": to_text(name, in_hex and not by), **asdict(used)}
            for name, used in by_size
        ],
    }
    rows = []
    for name, used in by_size[:ROWS]:
        title = on_one_line(name, in_hex and not by) or "(none)"
        rows.append(_row(title, [used]))
    rest = [used for _, used in by_size[ROWS:]]
    if rest:
        rows.append(_row(f"{len(rest)} others", rest))
    columns = ["size", "keys", "revisions", "begins with"]
    if by:
        columns[-1] = by
    run.emit(document, lambda: run.ui.table(columns, rows))


def _by_folder(path: Path, prefix: bytes) -> dict[bytes, Usage]:
    by_prefix = usage(path, prefix)
    while len(by_prefix) == 1:  # one row says nothing, so look into it
        (only,) = by_prefix
        if only == prefix or not only.endswith(b"/"):
            break
        prefix = only
        by_prefix = usage(path, prefix)
    return by_prefix


def _part_of_place(by: str, key: bytes, start: int) -> bytes:
    place = place_of(key)
    return getattr(place, COUNTED_BY[by]).encode() if place else b""


def _up_to_slash(key: bytes, start: int) -> bytes:
    slash = key.find(b"/", start)
    return key if slash < 0 else key[: slash + 1]


def _row(title: str, parts: Sequence[Usage]) -> tuple[str, ...]:
    """The cells for what these ``parts`` take together."""
    size = sum(part.size for part in parts)
    keys = sum(part.keys for part in parts)
    revisions = sum(part.revisions for part in parts)
    return format_size(size), str(keys), str(revisions), title


@dataclass(slots=True)
class Usage:
    """What some keys take in the database, their history included."""

    keys: int = 0  # that exist now
    revisions: int = 0
    size: int = 0  # bytes


def usage(
    path: Path, prefix: bytes, name_of: Callable[[bytes, int], bytes] = _up_to_slash
) -> dict[bytes, Usage]:
    """What the keys that begin with ``prefix`` take, by the next part of their names,
    which ends with a slash; or by what ``name_of`` makes of a key and the length of the
    prefix."""
    by_prefix: dict[bytes, Usage] = {}
    for key, created, size in sized_revisions(path):
        if not key.startswith(prefix):
            continue
        used = by_prefix.setdefault(name_of(key, len(prefix)), Usage())
        used.keys += created
        used.size += size
        if size:
            used.revisions += 1
    return by_prefix
