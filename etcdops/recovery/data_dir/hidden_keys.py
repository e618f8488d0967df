"""Detect a `key` tree whose root page has been replaced by one of its last pages.

After such a lost write, the tree is valid, but it starts late, as if a compaction had
removed everything before it. The earlier pages are still in the file. They are
*leaked*: nothing refers to them, and etcd keeps no freelist that would distinguish them
from free pages.

A compaction keeps every live key, so a key on a leaked page must have been changed or
deleted since. A key without any trace of that is *hidden*. The traces can disappear
too, when their pages are reused and the WAL is purged, so this is only ever a doubt.
"""

from bisect import bisect_left
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from etcdops.formats.etcd_files.bbolt import Meta
from etcdops.formats.etcd_files.damaged_database import DamagedDatabase
from etcdops.formats.etcd_files.verify import compaction
from etcdops.formats.etcd_state.keys import OPEN_RANGE_END, MvccRecord
from etcdops.recovery.data_dir.last_changes import deletes_in
from etcdops.recovery.data_dir.wal_scan import ScannedWal


class _Version(NamedTuple):
    """A record without its value."""

    key: bytes
    revision: int
    lease: int
    is_deletion: bool

    @classmethod
    def of(cls, revision_key: bytes, data: bytes) -> _Version:
        record = MvccRecord.FromString(data)
        revision = int.from_bytes(revision_key[:8])
        return cls(record.key, revision, record.lease, not record.version)


def find_hidden_keys(database: Path, commit: Meta, wal: ScannedWal) -> list[bytes]:
    """Return the keys that the commit's tree seems to have lost, sorted."""
    with DamagedDatabase(database, commit) as db:
        first, _ = next(db.bucket(b"key"), (b"", b""))
        leaves = {
            page: [_Version.of(*record) for record in records]
            for page, records in db.leaves_before(first)
        }
        if not leaves:
            return []
        leaked = {version for versions in leaves.values() for version in versions}
        newest = _newest_versions(db, {version.key for version in leaked})
        leases = {0, *(int.from_bytes(id_) for id_, _ in db.bucket(b"lease"))}
        compacted, _ = compaction(dict(db.bucket(b"meta")))
        branches = list(db.branches_before(first))
        keys_in_tree = {hash(_Version.of(*record).key) for record in db.bucket(b"key")}
    unexplained = {
        key
        for key, version in newest.items()
        if version in leaked and not version.is_deletion and version.lease in leases
    }
    unexplained -= {*_deleted_in(wal, sorted(unexplained))}

    def is_freed(version: _Version) -> bool:
        last = newest[version.key]
        return last.is_deletion and version.revision < last.revision <= compacted

    hidden: set[bytes] = set()
    for children in branches:
        versions = [version for page in children for version in leaves.get(page, ())]
        keys = {version.key for version in versions}
        # One record that a compaction has removed shows that the branch is just free.
        if len(keys & unexplained) > len(keys) / 2 and not any(map(is_freed, versions)):
            hidden |= keys & unexplained
    # If the root was the only branch, nothing but leaves is left.
    if len(unexplained) > max(len(newest) / 2, len(keys_in_tree)):
        hidden = unexplained
    return sorted(hidden)


def _newest_versions(db: DamagedDatabase, keys: set[bytes]) -> dict[bytes, _Version]:
    """Return the last record of each of ``keys`` on any page, even a free one."""
    versions = (_Version.of(*record) for record in db.scan(0, None))
    return {version.key: version for version in versions if version.key in keys}


def _deleted_in(wal: ScannedWal, keys: list[bytes]) -> Iterator[bytes]:
    """Yield those of the sorted ``keys`` that a request in the WAL may have deleted."""
    for entry in wal.all_entries() if keys else ():
        for delete in deletes_in(entry):
            end = delete.end or delete.key + b"\0"
            stop = len(keys) if delete.end == OPEN_RANGE_END else bisect_left(keys, end)
            yield from keys[bisect_left(keys, delete.key) : stop]
