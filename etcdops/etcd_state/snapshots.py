"""Reads a ``State`` from a snapshot, and writes it as a new one."""

from __future__ import annotations

import sqlite3
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from etcdops.errors import DamagedData, OpsError
from etcdops.etcd_files.bbolt import Database
from etcdops.etcd_files.protobuf import message, read_fields
from etcdops.etcd_files.verify import compaction
from etcdops.etcd_files.write_snapshot import write_snapshot
from etcdops.etcd_state.keys import Keys, Stored, place_of
from etcdops.etcd_state.state import Lease, State
from etcdops.etcd_state.users import Bucket, Users

# that a lease lives which is added again, unless its application renews it
LEASE_SECONDS = 30
# A restore replaces these values, but etcd 3.6 and 3.7 tell the format of a database by
# the names: this is that of 3.5, which every release reads.
META = {
    b"consistent_index": (1).to_bytes(8),
    b"term": (1).to_bytes(8),
    b"confState": b'{"voters":[1],"auto_leave":false}',
}
EMPTY_BUCKETS = (b"cluster", b"members", b"members_removed")


@contextmanager
def empty_state(work: Path) -> Iterator[State]:
    """That of a new cluster. Its keys are in the folder ``work`` until the block
    ends."""
    try:
        with (
            tempfile.TemporaryDirectory(dir=work) as folder,
            closing(Keys(Path(folder, "keys.sqlite"))) as keys,
        ):
            yield State(keys)
    except (sqlite3.OperationalError, OSError) as error:
        raise OpsError(
            f"{work}: cannot keep the keys: {error}",
            hint="free some space there, or set backup.dir to another disk",
        ) from None


def load(state: State, snapshot: Path, revision: int) -> None:
    """Fill an empty ``state`` from a verified snapshot, with the keys as they were
    right after ``revision``, which must be in its history.

    Only keys have a history. All else is as it was when the snapshot was taken.
    """
    with Database(snapshot) as db, _damage_in(snapshot):
        state.keys.load(_elements_until(db, revision))
        state.revision = revision
        state.compacted = max(compaction(dict(db.bucket(b"meta"))))
        state.users = users_in(snapshot)
        for _, data in db.bucket(b"lease"):
            numbers, _ = read_fields(data)
            state.leases[numbers[1]] = Lease(numbers[2], numbers[3])
        for data, _ in db.bucket(b"alarm"):
            numbers, _ = read_fields(data)
            state.alarms.add((numbers[1], numbers[2]))


def users_in(snapshot: Path) -> Users:
    with Database(snapshot) as db:
        names = (b"auth", b"authUsers", b"authRoles")
        return Users.from_buckets(*(dict(db.bucket(name)) for name in names))


def add_ended_leases(state: State) -> int:
    """Add the leases that keys have and ``state`` lacks, and return how many keys.

    Without its lease a key would stay for ever, and PostgreSQL, for example, would
    never elect a new primary.
    """
    keys = state.keys.count_by_lease()
    ended = keys.keys() - state.leases.keys()
    state.leases |= {id_: Lease(LEASE_SECONDS) for id_ in ended}
    return sum(keys[id_] for id_ in ended)


def has_keys_of(state: State, snapshot: Path) -> bool:
    """Whether a snapshot had the keys of ``state`` at its revision, with the same
    values, revisions, versions and leases.

    Both are in the order of their changes. What only the snapshot has must have been
    changed or deleted later.
    """
    own = state.keys.elements()
    expected = next(own, None)
    missing = set()
    with Database(snapshot) as db, _damage_in(snapshot):
        for place, record in _elements_until(db, state.revision):
            if (place, record) == expected:
                expected = next(own, None)
                continue
            change = Stored.decode(record)
            stored = state.keys.get(change.key)
            if stored and stored.changed < int.from_bytes(place[:8]):
                return False
            if change.version and not stored:
                missing.add(change.key)
            else:
                missing.discard(change.key)
    return expected is None and not missing


@contextmanager
def _damage_in(snapshot: Path) -> Iterator[None]:
    try:
        yield
    except ValueError as error:
        hint = DamagedData.HINT
        raise DamagedData(f"{snapshot}: is damaged: {error}", hint=hint) from None


def _elements_until(db: Database, revision: int) -> Iterator[tuple[bytes, bytes]]:
    end = place_of(revision + 1)
    for place, record in db.bucket(b"key"):
        if place >= end:
            return
        # `snapshot restore --bump-revision` writes a revision without a key
        if record:
            yield place, record


def save(state: State, target: Path) -> None:
    """Write the new snapshot ``target``. It has no history and no free pages."""
    meta = dict(META)
    if state.revision > 1:
        # The newest revision may be a deletion. Then only this tells etcd of it.
        compacted = place_of(state.revision)
        meta |= {b"scheduledCompactRev": compacted, b"finishedCompactRev": compacted}
    small: dict[bytes, Bucket] = {
        **{name: {} for name in EMPTY_BUCKETS},
        **state.users.buckets(),
        b"meta": meta,
        b"alarm": {message((1, id_), (2, kind)): b"" for id_, kind in state.alarms},
        b"lease": {
            id_.to_bytes(8): message(
                (1, id_), (2, lease.seconds), (3, lease.seconds_left)
            )
            for id_, lease in state.leases.items()
        },
    }
    in_order = {name: sorted(bucket.items()) for name, bucket in small.items()}
    write_snapshot(target, {**in_order, b"key": state.keys.elements()})
