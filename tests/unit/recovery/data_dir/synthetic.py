"""Small WAL files and databases that are built from a list of requests or records."""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from pathlib import Path

from etcdops.formats.etcd_files import wal
from etcdops.formats.etcd_files.bbolt import Database
from etcdops.formats.etcd_files.bbolt_writer import PAGE_SIZE, Item, write_database
from etcdops.formats.etcd_files.crc32c import crc32c
from etcdops.formats.etcd_files.protobuf import message
from etcdops.formats.etcd_files.verify import seal
from etcdops.formats.etcd_state.keys import encode_revision
from etcdops.recovery.data_dir.wal_scan import ScannedWal
from etcdops.recovery.replay.etcd_requests import root_request
from etcdops.recovery.snapshots.snapshot import Snapshot

WalRecord = tuple[int, bytes]  # type and content

NOOP = b""
GAP = None
PADDING = bytes(64)


def put(value: bytes, key: bytes = b"k", lease: int = 0) -> bytes:
    return root_request("put", (1, key), (2, value), (3, lease))


def delete(key: bytes = b"k") -> bytes:
    return root_request("delete", (1, key))


def compact(revision: int) -> bytes:
    return root_request("compact", (1, revision))


def grant(lease: int) -> bytes:
    return root_request("lease grant", (1, 60), (2, lease))


def entry(index: int, request: bytes = NOOP, term: int = 1) -> WalRecord:
    data = message((4, request)) if request else b""
    return wal.ENTRY, message((1, 0), (2, term), (3, index)) + data


def commit(index: int, term: int = 1) -> WalRecord:
    return wal.STATE, message((1, term), (2, 99), (3, index))


def encode(*records: WalRecord) -> bytes:
    content = b""
    crc = 0
    for kind, data in records:
        crc = crc32c(crc, data)
        content += wal.encode_record(kind, data, crc)
    return content


def scan(directory: Path, requests: Sequence[bytes | None]) -> ScannedWal:
    """Write and scan a WAL in which entry N is the Nth request; ``GAP`` omits one."""
    entries = [
        entry(index, request)
        for index, request in enumerate(requests, 1)
        if request is not GAP
    ]
    file = directory / "0.wal"
    file.write_bytes(encode(*entries, commit(len(requests))) + PADDING)
    return ScannedWal.read([file])


def record(
    revision: int, value: bytes | None, key: bytes = b"k", lease: int = 0
) -> Item:
    """Return a record of the `key` bucket; a deletion if ``value`` is None."""
    if value is None:
        return encode_revision(revision) + b"t", message((1, key))
    fields = enumerate([key, 2, revision, 1, value, lease], 1)
    return encode_revision(revision), message(*(field for field in fields if field[1]))


def history(values: bytes) -> list[Item]:
    """Return one record of `k` for each byte of ``values``, starting at revision 2."""
    return [record(number, bytes([value])) for number, value in enumerate(values, 2)]


def write_snapshot(
    path: Path,
    records: Iterable[Item] = (),
    *,
    entry: int = 0,
    compacted: int = 0,
    leases: Iterable[int] = (),
    version: str = "3.6.0",
    **other_buckets: list[Item],
) -> Snapshot:
    meta = {b"consistent_index": entry.to_bytes(8)}
    if compacted:
        meta[b"finishedCompactRev"] = encode_revision(compacted)
    buckets: dict[bytes, Iterable[Item]] = {
        b"key": records,
        b"meta": meta.items(),
        b"cluster": [(b"clusterVersion", version.encode())],
        b"lease": [(id_.to_bytes(8), message((1, id_), (2, 60))) for id_ in leases],
    }
    for name in (b"members", b"alarm", b"auth", b"authUsers", b"authRoles"):
        buckets[name] = []
    buckets |= {name.encode(): items for name, items in other_buckets.items()}
    write_database(path, buckets)
    return Snapshot(path.name, path, seal(path), None)


def write_commits(
    path: Path, latest: tuple[list[Item], int], previous: tuple[list[Item], int]
) -> None:
    """Write a database with two commits, each given as its records and its entry."""
    write_snapshot(path, latest[0], entry=latest[1])
    with Database(path) as db:
        meta = replace(db.meta, transaction=2)
    pages = path.read_bytes()[2 * PAGE_SIZE : meta.size]
    # The first bucket reserves the pages that the latest commit then overwrites.
    write_snapshot(path, previous[0], entry=previous[1], Unused=[(b"x", pages)])
    with path.open("r+b") as file:
        file.seek(PAGE_SIZE)
        file.write(meta.pages_without_freelist()[PAGE_SIZE:] + pages)
