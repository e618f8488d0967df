"""Logs and snapshots of real releases after random requests (tests/golden/states)."""

from __future__ import annotations

import io
import lzma
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from pathlib import Path

from etcdops.etcd_files.log_entries import last_entry_in, parse_request, read_entries
from etcdops.etcd_files.verify import verify_snapshot
from etcdops.etcd_state import snapshots
from etcdops.etcd_state.state import State

GOLDEN = Path(__file__).parents[1] / "golden" / "states"
VERSIONS = sorted(path.name.removesuffix(".wal.xz") for path in GOLDEN.glob("*.wal.xz"))


@cache
def content(name: str) -> bytes:
    return lzma.decompress((GOLDEN / f"{name}.xz").read_bytes())


def put(name: str, folder: Path) -> Path:
    (folder / name).write_bytes(content(name))
    return folder / name


@contextmanager
def state_in(snapshot: Path) -> Iterator[State]:
    with snapshots.empty_state(snapshot.parent) as state:
        snapshots.load(state, snapshot, verify_snapshot(snapshot).revision)
        yield state


@contextmanager
def repeated(log: bytes, base: Path | None, work: Path) -> Iterator[State]:
    """The state at the end of ``log``, from a snapshot or from nothing."""
    with state_in(base) if base else snapshots.empty_state(work) as state:
        after = last_entry_in(base) if base else 0
        for entry in read_entries(io.BytesIO(log)):
            if entry.index > after and (request := parse_request(entry)):
                state.apply(request)
        yield state


def whole(state: State) -> dict[str, object]:
    """All of a state that is the same however it came about. Each hash of a password
    has its own salt."""
    users = state.users
    return {
        "revision": state.revision,
        "keys": list(state.keys.elements()),
        "leases": state.leases,
        "alarms": state.alarms,
        "authentication": (users.is_enabled, users.revision),
        "roles": users.roles,
        "users": {
            # etcd 3.4 stores one also for a user who may not log in with it
            name: (user.roles, None if user.has_no_password else bool(user.password))
            for name, user in users.users.items()
        },
    }
