"""WALs and snapshots of real releases after random requests (tests/golden/states)."""

import io
import lzma
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path
from unittest.mock import patch

from etcdops.formats.etcd_files.verify import verify_snapshot
from etcdops.formats.etcd_files.wal_entries import (
    Request,
    last_entry_in,
    parse_request,
    read_entries,
)
from etcdops.formats.etcd_state import snapshots, users
from etcdops.formats.etcd_state.operations import Transaction
from etcdops.formats.etcd_state.state import State
from etcdops.formats.etcd_state.users import UnsupportedRequest

GOLDEN = Path(__file__).parents[2] / "golden" / "states"
VERSIONS = sorted(path.name.removesuffix(".wal.xz") for path in GOLDEN.glob("*.wal.xz"))


@cache
def content(name: str) -> bytes:
    return lzma.decompress((GOLDEN / f"{name}.xz").read_bytes())


def put(name: str, directory: Path) -> Path:
    (directory / name).write_bytes(content(name))
    return directory / name


@contextmanager
def state_in(snapshot: Path) -> Iterator[State]:
    with snapshots.empty_state(snapshot.parent) as state:
        snapshots.load(state, snapshot, verify_snapshot(snapshot).revision)
        yield state


@contextmanager
def repeated(log: bytes, base: Path | None, work: Path) -> Iterator[State]:
    """Yield the state after replaying ``log`` onto ``base`` or onto an empty state."""
    with state_in(base) if base else snapshots.empty_state(work) as state:
        after = last_entry_in(base) if base else 0
        for entry in read_entries(io.BytesIO(log)):
            if entry.index > after and (request := parse_request(entry)):
                _apply(state, request)
        yield state


def _apply(state: State, request: Request) -> None:
    """Apply a request, resolving release-dependent cases as the recordings did.

    The recorded releases rejected every ambiguous request, except those that need no
    space while the quota is exceeded. Long permission lists and reversed ranges
    happened not to affect the result.
    """
    alarms = state.alarms
    if request.kind != "alarm" and not _needs_room(request):
        state.alarms = set()
    with (
        suppress(UnsupportedRequest),
        patch.multiple(
            users, MAX_STABLE_SORT_LENGTH=100, _is_empty_range=lambda *_: False
        ),
    ):
        state.apply(request)
    state.alarms = alarms


def _needs_room(request: Request) -> bool:
    if request.kind != "txn":
        return request.kind in ("put", "lease grant")
    txn = Transaction.FromString(request.content)
    return any(step.WhichOneof("kind") == "put" for step in (*txn.then, *txn.otherwise))


def whole(state: State) -> dict[str, object]:
    """Return the parts of a state that do not depend on how it was produced."""
    return {
        "revision": state.revision,
        "keys": list(state.keys.elements()),
        "hash": state.keys.hash(state.compacted),
        "leases": state.leases,
        "alarms": state.alarms,
        "users": state.users,
    }
