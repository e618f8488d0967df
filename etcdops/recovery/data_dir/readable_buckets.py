"""Recover leases, users and roles from a damaged database.

A *root page* is a bbolt page that lists the buckets. Each commit writes a new one, and
older ones often survive among the free pages, so a bucket that is damaged in the latest
commit may still be readable in an earlier version.
"""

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
    """The newest readable leases, users and roles.

    Attributes:
        leases: The lease bucket, or None if it is unreadable.
        auth: The ``AUTH_BUCKETS``, or None if they are unreadable.
        auth_entry: The last WAL entry whose effect ``auth`` includes.
        entry: The consistent index of the preferred root page.
        notes: Warnings about data that may be missing.
    """

    leases: Bucket | None = None
    auth: list[Bucket] | None = None
    auth_entry: int = 0
    has_alarm: bool = False
    entry: int = 0
    notes: list[str] = field(default_factory=list)

    @property
    def lease_ids(self) -> set[int]:
        return {int.from_bytes(id_) for id_ in self.leases or ()}

    @property
    def context(self) -> DatabaseContext:
        users = Users.from_buckets(*self.auth) if self.auth else Users()
        # Report the leases as unknown, so that keys are not dropped just because a
        # stale page omits their lease.
        return DatabaseContext(None, users, self.has_alarm)


def read_buckets(wal: ScannedWal, history: ReadableHistory) -> ReadableBuckets:
    """Read each bucket from the newest root page under which it is intact.

    If etcd starts on a stale root page, it creates empty buckets there, so older root
    pages may hold data that the latest one does not.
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
            "could not read the database's leases, so only leases in the WAL are known"
        )
    if buckets.auth is None:
        buckets.notes.append(
            "could not read the users, roles and authentication setting, so only the"
            " changes to them in the WAL are applied; authentication may be disabled"
        )
    elif wal.last_reachable_from(buckets.auth_entry) < wal.last:
        buckets.notes.append(
            "the WAL is incomplete, so some changes to users, roles and leases may be"
            " missing"
        )
    return buckets


def _root_pages(
    wal: ScannedWal, history: ReadableHistory
) -> list[tuple[int, Path, Meta]]:
    """Return each root page with its last applied entry and its file, best first."""
    roots = []
    if (database := history.database) and history.commit:
        with DamagedDatabase(database, history.commit) as db:
            commits = [db.to_end_of_file(commit) for commit in db.commits()]
            entries = {
                root: _last_entry(database, root)
                for root in (*commits, *db.root_pages())
            }
        # A free page whose entry is beyond the end of the WAL predates a restore.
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
            # The snapshot's entry indexes may predate a restore and not match this WAL.
            is_after_wal = has_last_put(earlier, wal, wal.last)
            entry = _last_entry(earlier.path, intact.meta) if is_after_wal else 0
            roots.append((entry, earlier.path, intact.meta))
    return roots


def _last_entry(database: Path, root: Meta) -> int:
    with DamagedDatabase(database, root) as db:
        meta = db.intact_bucket(b"meta") or {}
    return int.from_bytes(meta.get(b"consistent_index", b""))
