"""Collects leases, users and roles from a damaged database."""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path

from etcdops.formats.etcd_files.bbolt import Database, Meta
from etcdops.formats.etcd_files.damaged_database import (
    DamagedDatabase,
)
from etcdops.formats.etcd_state.users import Users
from etcdops.recovery.data_dir.last_changes import (
    DatabaseContext,
)
from etcdops.recovery.data_dir.readable_history import (
    ReadableHistory,
)
from etcdops.recovery.data_dir.snapshot_position import has_last_put
from etcdops.recovery.data_dir.wal_scan import ScannedWal

AUTH_BUCKETS = b"auth", b"authUsers", b"authRoles"

Bucket = dict[bytes, bytes]


@dataclass
class ReadableBuckets:
    """The newest readable leases, users and roles. None stands for unreadable ones.

    ``auth_entry`` is the last entry whose effect the users and roles include.
    """

    leases: Bucket | None = None
    auth: list[Bucket] | None = None
    auth_entry: int = 0
    has_alarm: bool = False
    entry: int = 0  # the highest consistent index that was found
    notes: list[str] = field(default_factory=list)

    @property
    def lease_ids(self) -> set[int]:
        return {int.from_bytes(id_) for id_ in self.leases or ()}

    @property
    def context(self) -> DatabaseContext:
        users = Users.from_buckets(*self.auth) if self.auth else Users()
        # A lease missing from an outdated page must not cost its keys.
        return DatabaseContext(None, users, self.has_alarm)


def read_buckets(wal: ScannedWal, history: ReadableHistory) -> ReadableBuckets:
    """Take each bucket from the newest root page through which it can be read.

    If etcd starts on an outdated root page, it creates empty buckets in it. Older root
    pages often survive among the free pages.
    """
    roots = _root_pages(wal, history)
    buckets = ReadableBuckets(entry=roots[0][0] if roots else 0)
    for entry, path, commit in roots:
        with DamagedDatabase(path, commit) as db:
            if entry == buckets.entry:
                buckets.has_alarm = bool(db.intact_bucket(b"alarm"))
            if buckets.leases is None:
                buckets.leases = db.intact_bucket(b"lease")
            auth = [db.intact_bucket(name) for name in AUTH_BUCKETS]
        if buckets.auth is None and None not in auth:
            buckets.auth = [bucket or {} for bucket in auth]
            buckets.auth_entry = entry
    if buckets.leases is None:
        buckets.notes.append(
            "the database's leases could not be read, so only the WAL's are known"
        )
    if buckets.auth is None:
        buckets.notes.append(
            "users, roles and the authentication setting could not be read, so only"
            " their changes in the WAL are applied; authentication may be disabled"
        )
    elif wal.last_reachable_from(buckets.auth_entry) < wal.last:
        buckets.notes.append(
            "users, roles and leases may lack changes that the WAL has lost"
        )
    return buckets


def _root_pages(
    wal: ScannedWal, history: ReadableHistory
) -> list[tuple[int, Path, Meta]]:
    """List the root pages, the best first, each with its last applied entry."""
    roots = []
    if (database := history.database) and history.commit:
        with DamagedDatabase(database, history.commit) as db:
            commits = [db.to_end_of_file(commit) for commit in db.commits()]
            entries = {
                root: _last_entry(database, root)
                for root in (*commits, *db.root_pages())
            }
        # A free page with a higher entry than the WAL's is from before a restore.
        free = sorted(
            entries, key=lambda root: (entries[root] > wal.last, -entries[root])
        )
        roots = [
            (entries[root], database, root)
            for root in (*commits, *free)
            if entries[root]
        ]
    if earlier := history.earlier:
        with Database(earlier.path) as intact:
            # Its entry numbers may be those of a cluster from before a restore.
            is_after_wal = has_last_put(earlier, wal, wal.last)
            entry = _last_entry(earlier.path, intact.meta) if is_after_wal else 0
            roots.append((entry, earlier.path, intact.meta))
    return roots


def _last_entry(database: Path, root: Meta) -> int:
    with DamagedDatabase(database, root) as db:
        meta = db.intact_bucket(b"meta") or {}
    return int.from_bytes(meta.get(b"consistent_index", b""))
