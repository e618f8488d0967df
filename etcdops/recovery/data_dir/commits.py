"""Check a commit of a member's database and turn it into a snapshot.

A bbolt file has two meta pages, so it holds two *commits*: the latest transaction and
the one before it. After a power cut, either may be damaged. A *suspect* is a record
whose value shows signs of a lost disk write.

A commit never overwrites its predecessor's pages, so the previous commit survives if
the latest was only partly written. However, an unfinished commit after the latest may
have overwritten it. The two share every page that the latest did not change.
"""

import shutil
from pathlib import Path

from etcdops.atomic_file import file_errors
from etcdops.errors import DamagedData
from etcdops.formats.etcd.key_format import as_argument
from etcdops.formats.etcd_files.bbolt import Database, Meta
from etcdops.formats.etcd_files.damaged_database import (
    REWRITTEN,
    DamagedDatabase,
    Suspect,
    find_readable,
)
from etcdops.formats.etcd_files.file_damage import DamagedFile
from etcdops.formats.etcd_files.verify import SnapshotInfo, seal
from etcdops.formats.etcd_files.wal_entries import parse_request
from etcdops.formats.etcd_state.keys import MvccRecord
from etcdops.output import count
from etcdops.recovery.data_dir.last_changes import puts_in
from etcdops.recovery.data_dir.wal_scan import ScannedWal
from etcdops.recovery.replay.replay_input import WRITE_KINDS
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.store.fetch_file import require_free_space

# The buckets, other than `key`, whose contents survive a restore.
OTHER_BUCKETS = {
    b"meta": "metadata",
    b"lease": "leases",
    b"auth": "authentication settings",
    b"authUsers": "users",
    b"authRoles": "roles",
    b"alarm": "alarms",
}
# The WAL does not record database commits. etcd commits every 100 ms, so this many
# entries cover the last five commits at up to 100 writes per second.
RECENT_ENTRIES = 50


def copy_commit(database: Path, commit: Meta, copy: Path) -> SnapshotInfo:
    """Write a commit to ``copy``, raising ``DamagedData`` if a page is invalid."""
    require_free_space(copy.parent, database.stat().st_size)
    try:
        with file_errors(copy), DamagedDatabase(database, commit) as db:
            shutil.copyfile(database, copy)
            with copy.open("r+b") as file:
                # bbolt rebuilds the freelist, so a wrong one does no harm.
                file.write(db.meta.pages_without_freelist())
        with Database(copy) as db:
            db.check()
        return seal(copy)
    except DamagedFile as damage:
        copy.unlink(missing_ok=True)
        raise DamagedData(damage.describe("it")) from None


def require_readable(database: Path, commit: Meta) -> None:
    """Raise ``DamagedData`` if a page of any bucket is damaged or out of place."""
    readable = find_readable(database, commit)
    if readable.is_scanned:
        raise DamagedData("a page needed to locate its keys is damaged")
    if readable.gaps:
        raise DamagedData(f"it is missing {readable.unreadable}")
    with DamagedDatabase(database, commit) as db:
        for bucket, contents in OTHER_BUCKETS.items():
            if db.intact_bucket(bucket) is None:
                raise DamagedData(f"a page that holds its {contents} is damaged")


def unverified_values(
    database: Path, commit: Meta, wal: ScannedWal, *, after_compaction: bool = False
) -> list[tuple[bytes, Suspect]]:
    """Return each suspect with its key, unless the WAL contains the same value."""
    with DamagedDatabase(database, commit) as db:
        candidates = db.suspects(after_compaction=after_compaction)
        suspects = {suspect.revision_key: suspect for suspect in candidates}
        if not suspects:
            return []
        unverified = {}
        for revision_key, data in db.bucket(b"key"):
            if revision_key in suspects:
                record = MvccRecord.FromString(data)
                unverified[record.key, hash(record.value)] = suspects[revision_key]
    for entry in wal.all_entries():
        for put in puts_in(entry):
            unverified.pop((put.key, hash(put.value)), None)
    return [(key, suspect) for (key, _), suspect in unverified.items()]


def sign_of_damage(base: Snapshot, commit: Meta, wal: ScannedWal) -> str:
    """Return why a --base copied from a member's disk seems damaged, or ''."""
    try:
        require_readable(base.path, commit)
    except DamagedData as damage:
        return f"{base.name} is damaged: {damage.message}"
    suspects = unverified_values(base.path, commit, wal)
    return describe(suspects)[0] if suspects else ""


def is_after_compaction(entry: int, wal: ScannedWal) -> bool:
    """Return whether a compaction may be among the last few commits up to ``entry``."""
    return any(0 <= entry - index < RECENT_ENTRIES for index in wal.compactions)


def is_before_restart(entry: int, wal: ScannedWal) -> bool:
    """Return whether etcd may have applied the writes after ``entry`` at a restart.

    A later Raft term after such a write indicates a possible restart. If a stale root
    page made etcd resume from too early an entry, it applied some writes twice. Both
    commits then date from that restart, so they agree even though they are wrong.
    """
    term_of_write = 0
    for later in wal.entries_from(entry + 1):
        if 0 < term_of_write < later.term:
            return True
        request = parse_request(later)
        if request and request.kind in WRITE_KINDS:
            term_of_write = later.term
    return False


def describe(suspects: list[tuple[bytes, Suspect]]) -> tuple[str, bool]:
    """Return a description of the worst suspect, and whether it counts as damaged."""
    key, worst = max(
        suspects,
        key=lambda pair: (pair[1].is_damaged, pair[1].evidence != REWRITTEN),
    )
    text = worst.describe(as_argument(key))
    if others := sum(suspect.evidence == worst.evidence for _, suspect in suspects) - 1:
        text += f" (the same applies to {count(others, 'other value')})"
    return text, worst.is_damaged
