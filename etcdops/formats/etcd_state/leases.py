"""Read which keys each lease of a snapshot holds, and give leases new IDs."""

import secrets
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from etcdops.formats.etcd_files.bbolt import Database
from etcdops.formats.etcd_files.bbolt_writer import Item, write_database
from etcdops.formats.etcd_files.protobuf import message, read_fields
from etcdops.formats.etcd_files.verify import SnapshotInfo, seal
from etcdops.formats.etcd_state.keys import MvccRecord
from etcdops.formats.etcd_state.operations import Delete, Operation, Put, parts_of
from etcdops.formats.etcd_state.snapshots import translate_decode_errors

# For each lease ID, the keys that are attached to it, with their creation revisions.
Holdings = Mapping[int, Mapping[bytes, int]]
TTL_FIELD = 2  # of etcd's leasepb.Lease, whose first field is the ID


def holdings_in(snapshot: Path, ignored_prefixes: tuple[bytes, ...] = ()) -> Holdings:
    """Return the leases in a snapshot, with their keys.

    Omit a lease if all keys that it has in the snapshot's history, and at least one,
    start with one of ``ignored_prefixes``.
    """
    attached: dict[bytes, tuple[int, int]] = {}
    with_ignored_key = set()
    with_other_key = set()
    with Database(snapshot) as db, translate_decode_errors(snapshot):
        ids = {int.from_bytes(id_) for id_, _ in db.bucket(b"lease")}
        for _, data in db.bucket(b"key") if ids else ():
            record = MvccRecord.FromString(data)
            if record.lease not in ids:
                attached.pop(record.key, None)
                continue
            attached[record.key] = record.lease, record.created
            if record.key.startswith(ignored_prefixes):
                with_ignored_key.add(record.lease)
            else:
                with_other_key.add(record.lease)
    ignored = with_ignored_key - with_other_key
    holdings: dict[int, dict[bytes, int]] = {id_: {} for id_ in ids - ignored}
    for key, (lease, created) in attached.items():
        if lease in holdings:
            holdings[lease][key] = created
    return holdings


@dataclass(frozen=True)
class Revocation:
    """The end of a lease, which deletes its keys. etcd logs an expiry this way too."""

    lease: int


class HeldKeys:
    """An index of ``holdings`` that finds the leases whose keys a request affects."""

    def __init__(self, holdings: Holdings) -> None:
        self._leases = {key: id_ for id_, keys in holdings.items() for key in keys}

    def changed_by(self, operation: Operation | Revocation) -> Iterator[int]:
        """Yield each lease that may gain or lose a key, whichever branch is taken."""
        if isinstance(operation, Revocation):
            yield operation.lease
            return
        for part in parts_of(operation):
            if isinstance(part, Put) and not part.keeps_lease:
                previous = self._leases.get(part.key, 0)
                if previous != part.lease:
                    yield from filter(None, (previous, part.lease))
            elif isinstance(part, Delete):
                yield from self._in_range(part.key, part.end)

    def _in_range(self, start: bytes, end: bytes) -> list[int]:
        if not end:
            return [self._leases[start]] if start in self._leases else []
        return [
            id_
            for key, id_ in self._leases.items()
            if start <= key and (end == b"\0" or key < end)
        ]


def renumber(snapshot: Path, leases: Collection[int], target: Path) -> SnapshotInfo:
    """Write a copy of ``snapshot`` in which ``leases`` have new IDs and full TTLs.

    Their keys keep their values, revisions and versions, which no etcd request could
    achieve.
    """
    new_ids = {id_: 1 + secrets.randbits(62) for id_ in leases}
    with Database(snapshot) as db, translate_decode_errors(snapshot):
        buckets = {name: db.bucket(name) for name in db.buckets()}
        buckets[b"key"] = _renumbered_keys(db, new_ids)
        buckets[b"lease"] = iter(sorted(_renumbered_leases(db, new_ids)))
        write_database(target, buckets)
    return seal(target)


def _renumbered_keys(db: Database, new_ids: Mapping[int, int]) -> Iterator[Item]:
    for revision, data in db.bucket(b"key"):
        record = MvccRecord.FromString(data)
        if record.lease in new_ids:
            record.lease = new_ids[record.lease]
            data = record.SerializeToString()
        yield revision, data


def _renumbered_leases(db: Database, new_ids: Mapping[int, int]) -> Iterator[Item]:
    for id_, data in db.bucket(b"lease"):
        if new_id := new_ids.get(int.from_bytes(id_)):
            ttl = read_fields(data)[0][TTL_FIELD]
            yield new_id.to_bytes(8), message((1, new_id), (TTL_FIELD, ttl))
        else:
            yield id_, data
