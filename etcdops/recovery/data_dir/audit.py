"""Check a replay's result against the WAL to detect stale database pages.

After a lost disk write, a page usually still holds its previous contents, which look
valid. Comparing two starting points cannot reveal such a page if they share it. The WAL
often can, because it has checksums and contains the recent writes.
"""

from collections.abc import Iterator
from contextlib import suppress
from copy import deepcopy
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from etcdops.formats.etcd.key_format import as_argument
from etcdops.formats.etcd_files.bbolt import Database
from etcdops.formats.etcd_files.read_keys import read_changes
from etcdops.formats.etcd_files.wal_entries import parse_request
from etcdops.formats.etcd_state import snapshots
from etcdops.formats.etcd_state.state import AUTH_CHANGE_KINDS
from etcdops.formats.etcd_state.users import Rejected, UnsupportedRequest, Users
from etcdops.output import count
from etcdops.recovery.data_dir.last_changes import DatabaseContext, find_last_changes
from etcdops.recovery.data_dir.wal_scan import ScannedWal

MAX_EXAMPLES = 3


@dataclass(frozen=True)
class Mismatch:
    """A way in which a snapshot contradicts the WAL.

    Unless ``is_certain`` is set, the explanation may simply be that etcd rejected a
    request.
    """

    text: str
    is_certain: bool = False


def audit(result: Path, wal: ScannedWal, last_entry: int) -> Iterator[Mismatch]:
    """Yield the ways in which a snapshot contradicts the WAL up to ``last_entry``."""
    users = snapshots.users_in(result)
    with Database(result) as db:
        leases = {int.from_bytes(id_) for id_, _ in db.bucket(b"lease")}
        context = DatabaseContext(leases, users, bool(snapshots.alarms_in(result)))
        entries = partial(wal.entries_up_to, last_entry)
        changes = find_last_changes(db.bucket(b"key"), entries, context)
    if changes.keys:
        keys = count(len(changes.keys), "key")
        yield Mismatch(
            f"it is missing the WAL's last change to {keys}"
            f" ({format_sample_keys(sorted(changes.keys))})",
            any(change.is_certain for change in changes.keys.values()),
        )
    wrong = {
        lease
        for lease, ttl in changes.leases.items()
        if (ttl is not None) != (lease in leases)
    }
    if wrong := wrong | _missing_leases(result, leases):
        yield Mismatch(f"it has {count(len(wrong), 'lease')} missing or left over")
    if _reapply_user_changes(users, wal, last_entry) != users:
        yield Mismatch("its users or roles do not match their last changes in the WAL")


def format_sample_keys(keys: list[bytes]) -> str:
    names = ", ".join(map(as_argument, keys[:MAX_EXAMPLES]))
    return f"{names}, ..." if len(keys) > MAX_EXAMPLES else names


def _missing_leases(snapshot: Path, leases: set[int]) -> set[int]:
    """Return the IDs of leases that are attached to a key but do not exist."""
    missing = {}
    for change in read_changes(snapshot):
        if change.lease and change.lease not in leases:
            missing[change.key] = change.lease
        else:
            missing.pop(change.key, None)
    return set(missing.values())


def _reapply_user_changes(users: Users, wal: ScannedWal, last_entry: int) -> Users:
    """Return ``users`` with the WAL's user and role changes applied again.

    If ``users`` is up to date, the result is normally equal to it.
    """
    reapplied = deepcopy(users)
    # Skip permission checks, because the permissions at the time are unknown.
    reapplied.is_enabled = False
    for request in filter(None, map(parse_request, wal.entries_up_to(last_entry))):
        if request.kind in AUTH_CHANGE_KINDS and not request.kind.startswith("auth "):
            # Repeating a change is often rejected, as when a user already exists.
            with suppress(Rejected, UnsupportedRequest):
                reapplied.apply(request)
    return Users(users.is_enabled, users.revision, reapplied.users, reapplied.roles)
