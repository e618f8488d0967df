"""Load a ``State`` from a snapshot, and compare states and snapshots."""

import sqlite3
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from itertools import starmap, zip_longest
from operator import eq
from pathlib import Path

from etcdops.errors import DamagedData, OpsError
from etcdops.formats.etcd_files.bbolt import Database
from etcdops.formats.etcd_files.file_damage import DamagedFile
from etcdops.formats.etcd_files.protobuf import read_fields
from etcdops.formats.etcd_files.schema import DecodeError
from etcdops.formats.etcd_files.verify import compaction
from etcdops.formats.etcd_state.keys import Keys, MvccRecord, encode_revision
from etcdops.formats.etcd_state.state import State
from etcdops.formats.etcd_state.users import Users


@contextmanager
def empty_state(work: Path) -> Iterator[State]:
    """Provide the state of a new cluster, with a temporary key file in ``work``."""
    try:
        with (
            tempfile.TemporaryDirectory(dir=work) as directory,
            closing(Keys(Path(directory, "keys.sqlite"))) as keys,
        ):
            yield State(keys)
    except (sqlite3.OperationalError, OSError) as error:
        raise OpsError(
            f"{work}: could not store the keys: {error}",
            hint=(
                "free some space there; unless backups are encrypted, you can also set"
                " backup.dir to another disk"
            ),
        ) from None


def load(state: State, snapshot: Path, revision: int) -> None:
    """Fill an empty ``state`` from a verified snapshot, as of ``revision``.

    The revision must be in the snapshot's history. Only keys have a history, so
    everything else is loaded as it was when the snapshot was taken.
    """
    with Database(snapshot) as db, translate_decode_errors(snapshot):
        state.keys.load(_elements_until(db, revision))
        state.revision = revision
        state.compacted = max(compaction(dict(db.bucket(b"meta"))))
        state.users = users_in(snapshot)
        state.leases = {int.from_bytes(id_) for id_, _ in db.bucket(b"lease")}
        state.alarms = alarms_in(snapshot)


def alarms_in(snapshot: Path) -> set[tuple[int, int]]:
    """Return the member ID and kind of each alarm in a snapshot."""
    with Database(snapshot) as db:
        alarms = [read_fields(data)[0] for data, _ in db.bucket(b"alarm")]
    return {(numbers[1], numbers[2]) for numbers in alarms}


def users_in(snapshot: Path) -> Users:
    with Database(snapshot) as db:
        names = (b"auth", b"authUsers", b"authRoles")
        return Users.from_buckets(*(dict(db.bucket(name)) for name in names))


def password_hashes_in(snapshot: Path) -> dict[bytes, bytes]:
    """Return each user's bcrypt hash, or b'' for a user without a password."""
    with Database(snapshot) as db:
        return {name: read_fields(data)[1][2] for name, data in db.bucket(b"authUsers")}


def has_unfinished_compaction(snapshot: Path) -> bool:
    """Return whether the snapshot has an interrupted compaction that etcd will resume.

    Old releases abandon the compaction if its revision is missing from the database.
    """
    with Database(snapshot) as db:
        finished, scheduled = compaction(dict(db.bucket(b"meta")))
        return finished < scheduled <= int.from_bytes((db.last_key(b"key") or b"")[:8])


def keys_match(state: State, snapshot: Path) -> bool:
    """Return whether a snapshot had the same keys as ``state`` at ``state.revision``.

    Values, revisions, versions and leases must all match. Both sides are ordered by
    revision. A record that is only in the snapshot must have been overwritten or
    deleted by a later one.
    """
    state_elements = state.keys.elements()
    expected = next(state_elements, None)
    missing = set()
    with Database(snapshot) as db, translate_decode_errors(snapshot):
        for revision_key, record in _elements_until(db, state.revision):
            if not record:  # written by `snapshot restore --bump-revision`
                continue
            if revision_key + record == expected:
                expected = next(state_elements, None)
                continue
            change = MvccRecord.FromString(record)
            stored = state.keys.get(change.key)
            if stored and stored.changed < int.from_bytes(revision_key[:8]):
                return False
            if change.version and not stored:
                missing.add(change.key)
            else:
                missing.discard(change.key)
    return expected is None and not missing


def have_same_keys(first: Path, second: Path, revision: int) -> bool:
    """Return whether two snapshots had the same keys at ``revision``.

    The revision must be in the history of both snapshots.
    """
    with Database(first) as first_db, Database(second) as second_db:
        histories = (_elements_until(db, revision) for db in (first_db, second_db))
        if all(starmap(eq, zip_longest(*histories))):
            return True
    # The histories may differ only because of different compaction revisions.
    with empty_state(first.parent) as state:
        load(state, first, revision)
        return keys_match(state, second)


@contextmanager
def translate_decode_errors(snapshot: Path) -> Iterator[None]:
    try:
        yield
    except DecodeError:
        raise DamagedFile(
            "is damaged: a key's record cannot be decoded",
            path=snapshot,
            hint=DamagedData.HINT,
        ) from None


def _elements_until(db: Database, revision: int) -> Iterator[tuple[bytes, bytes]]:
    end = encode_revision(revision + 1)
    for revision_key, record in db.bucket(b"key"):
        if revision_key >= end:
            return
        yield revision_key, record
