"""Build a best-effort snapshot when no starting point allows an exact replay.

The readable records of the database form the base, and a real etcd applies the WAL's
last change to each key on top of them. Transactions are not replayed as they were sent,
because one missing key could change every later revision.
"""

from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import pairwise

from etcdops.errors import Refused
from etcdops.formats.etcd.releases import minor
from etcdops.formats.etcd_files.bbolt import Database
from etcdops.formats.etcd_files.bbolt_writer import Item, write_database
from etcdops.formats.etcd_files.damaged_database import describe_gaps
from etcdops.formats.etcd_files.verify import seal
from etcdops.formats.etcd_files.wal_entries import parse_request
from etcdops.formats.etcd_state import snapshots
from etcdops.formats.etcd_state.keys import REVISION_KEY, Keys, encode_revision
from etcdops.formats.etcd_state.state import AUTH_CHANGE_KINDS
from etcdops.output import count
from etcdops.recovery.data_dir.audit import format_sample_keys
from etcdops.recovery.data_dir.hidden_keys import find_hidden_keys
from etcdops.recovery.data_dir.last_changes import (
    LastChanges,
    find_last_changes,
    puts_in,
)
from etcdops.recovery.data_dir.readable_buckets import (
    AUTH_BUCKETS,
    ReadableBuckets,
    read_buckets,
)
from etcdops.recovery.data_dir.readable_history import ReadableHistory, open_history
from etcdops.recovery.data_dir.repeat_restore import highest_referenced_revision
from etcdops.recovery.data_dir.source import DataDirSource
from etcdops.recovery.data_dir.wal_scan import ScannedWal
from etcdops.recovery.replay.batching import BATCH_BYTES
from etcdops.recovery.replay.etcd_replayer import EtcdReplayer, SavedData, etcd_replayer
from etcdops.recovery.replay.etcd_requests import root_request
from etcdops.recovery.replay.rewind import LEASE_SECONDS
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.store.fetch_file import require_free_space

MAX_RANGES = 10  # the most gaps to list in a message


@dataclass(frozen=True)
class SalvageResult:
    """A best-effort snapshot, with warnings about what may be missing or wrong."""

    saved: SavedData
    losses: list[str]


def salvage(source: DataDirSource, earlier: Snapshot | None) -> SalvageResult:
    """Combine all readable data, using ``earlier`` to fill gaps in the database."""
    source.locator.run.ui.step("Collect the readable data")
    history = open_history(source.database, earlier)
    history.replace_suspects(source.wal)
    readable_buckets = read_buckets(source.wal, history)
    changes = _find_changes(source, history, readable_buckets)
    if _has_lost_oldest_keys(changes, history, source.wal):
        history.distrust_tree()
        changes = _find_changes(source, history, readable_buckets)
    with snapshots.empty_state(source.locator.work) as state:
        state.keys.load(history.records())
        if not (next(state.keys.elements(), None) or changes.keys):
            raise Refused(
                f"could not read any key from the database, and {source.wal}",
                hint=(
                    "restore a snapshot, or rebuild from a different member's data"
                    " directory"
                ),
                kind="no-earlier-backup",
            )
        base = _write_base(source, state.keys, history, readable_buckets)
        stored_leases = state.keys.count_by_lease()
    source.locator.run.ui.step("Apply the WAL's last change to each key")
    with etcd_replayer(source.locator, base, source.release) as etcd:
        grants, unknown = _leases_to_grant(changes, readable_buckets, stored_leases)
        _send(etcd, _requests(source, changes, readable_buckets, grants))
        saved = etcd.save(source.locator.work / "salvaged.db", defragment=True)
    losses = [*_lost_keys(source, history, changes), *readable_buckets.notes]
    # Each change is a separate request, so each should have created a revision.
    if (rejected := base.info.revision + len(changes.keys) - saved.info.revision) > 0:
        losses.append(f"etcd rejected the last change to {count(rejected, 'key')}")
    if unknown:
        losses.append(
            f"could not read {count(unknown, 'lease')}; each will expire"
            f" {LEASE_SECONDS} s after the restore, deleting its keys, unless a client"
            " renews it"
        )
    return SalvageResult(saved, losses)


def _find_changes(
    source: DataDirSource, history: ReadableHistory, readable_buckets: ReadableBuckets
) -> LastChanges:
    wal = source.wal
    ends_early = readable_buckets.entry > wal.last or (
        bool(wal.tail_problem) and not readable_buckets.entry
    )
    return find_last_changes(
        history.records(),
        wal.all_entries,
        readable_buckets.context,
        ends_early=ends_early,
    )


def _has_lost_oldest_keys(
    changes: LastChanges, history: ReadableHistory, wal: ScannedWal
) -> bool:
    """Return whether a stale lower-level page seems to have replaced the root.

    The resulting `key` tree looks intact but starts too late: keys that the WAL wrote
    before the tree's first record are missing, or leaked pages have keys that it does
    not.
    """
    if history.is_scanned or any(after == 1 for after, _ in history.gaps):
        return False
    database = history.database
    commit = history.commit
    if database and commit and find_hidden_keys(database, commit, wal):
        return True
    return any(
        change.is_new and not 0 < changes.first_match <= change.entry
        for change in changes.keys.values()
    )


def _write_base(
    source: DataDirSource,
    keys: Keys,
    history: ReadableHistory,
    readable_buckets: ReadableBuckets,
) -> Snapshot:
    """Write the readable data into the database of a new cluster."""
    work = source.locator.work
    empty = work / "empty.db"
    with etcd_replayer(source.locator, None, source.release) as etcd:
        etcd.save(empty)
    with Database(empty) as db:
        buckets = {name: dict(db.bucket(name)) for name in db.buckets()}
    # The history is dropped, so the data must be marked as compacted. That also makes
    # etcd continue after the highest revision that a client is known to have seen.
    revision = max(
        highest_referenced_revision(source.wal),
        *(
            int.from_bytes(revision_key[:8])
            for revision_key, _ in _last(history.records())
        ),
        1,
    )
    for mark in (b"scheduledCompactRev", b"finishedCompactRev"):
        buckets[b"meta"][mark] = encode_revision(revision)
    if source.is_release_known:
        version = f"{minor(source.release)}.0".encode()
        buckets[b"cluster"][b"clusterVersion"] = version
    buckets[b"lease"] = readable_buckets.leases or {}
    buckets |= zip(AUTH_BUCKETS, readable_buckets.auth or (), strict=False)
    items: dict[bytes, Iterable[Item]] = {
        name: sorted(bucket.items()) for name, bucket in buckets.items()
    }
    items[b"key"] = (
        (element[: REVISION_KEY.size], element[REVISION_KEY.size :])
        for element in keys.elements()
    )
    path = work / "readable.db"
    require_free_space(work, source.database.stat().st_size if source.database else 0)
    write_database(path, items)
    return Snapshot("the readable data", path, seal(path), None)


def _last(records: Iterable[Item]) -> Iterable[Item]:
    return deque(records, maxlen=1)


def _leases_to_grant(
    changes: LastChanges, readable_buckets: ReadableBuckets, stored: dict[int, int]
) -> tuple[dict[int, int], int]:
    """Return the TTL of each lease to grant, and how many TTLs had to be made up."""
    used = set(stored)
    used.update(change.value.lease for change in changes.keys.values() if change.value)
    unknown = used - {0} - readable_buckets.lease_ids - changes.leases.keys()
    grants = {lease: ttl for lease, ttl in changes.leases.items() if ttl is not None}
    return grants | dict.fromkeys(unknown, LEASE_SECONDS), len(unknown)


def _requests(
    source: DataDirSource,
    changes: LastChanges,
    readable_buckets: ReadableBuckets,
    grants: dict[int, int],
) -> Iterator[bytes]:
    """Yield the requests that bring the readable data up to the end of the WAL."""
    for lease, ttl in grants.items():
        yield root_request("lease grant", (1, ttl), (2, lease))
    for key, (value, entry, _, _) in changes.keys.items():
        if not value:
            yield root_request("delete", (1, key))
        elif not entry:
            # Field 5 is ignore_value, so only the lease changes.
            yield root_request("put", (1, key), (3, value.lease), (5, 1))
    user_changes = []
    for logged in source.wal.all_entries():
        for put in puts_in(logged):
            value, entry, _, _ = changes.keys.get(put.key, (None, 0, False, False))
            if value and (entry, value.digest) == (logged.index, hash(put.value)):
                yield root_request(
                    "put", (1, put.key), (2, put.value), (3, value.lease)
                )
        request = parse_request(logged)
        is_missing = logged.index > readable_buckets.auth_entry
        if request and request.kind in AUTH_CHANGE_KINDS and is_missing:
            user_changes.append(logged.data)
    for lease, last_ttl in changes.leases.items():
        if last_ttl is None and lease in readable_buckets.lease_ids:
            yield root_request("lease revoke", (1, lease))
    yield from user_changes


def _send(etcd: EtcdReplayer, requests: Iterable[bytes]) -> None:
    batch: list[bytes] = []
    size = 0
    for request in requests:
        batch.append(request)
        size += len(request)
        if size > BATCH_BYTES:
            etcd.send(batch)
            batch = []
            size = 0
    etcd.send(batch)


def _lost_keys(
    source: DataDirSource, history: ReadableHistory, changes: LastChanges
) -> Iterator[str]:
    """Yield warnings about keys that may be missing or wrong in the result."""
    wal = source.wal
    others = f"the WAL and {history.earlier.name}" if history.earlier else "the WAL"
    outcome = f"may be missing, stale or resurrected unless it appears in {others}"
    if not history.database or not history.commit:
        yield (
            f"could not read the database, so only keys that appear in {others} are"
            " known"
        )
    else:
        if history.is_scanned:
            yield (
                "a page needed to locate the keys is lost, so all pages were searched,"
                f" including free ones; any key {outcome}"
            )
        elif history.gaps:
            gaps = describe_gaps(history.gaps, MAX_RANGES)
            yield (
                f"could not read the database's records {gaps}; any key last changed"
                f" there {outcome}"
            )
        if keys := sorted(history.suspect_keys - changes.keys.keys()):
            yield (
                f"the value of {count(len(keys), 'key')} may be damaged; another"
                f" copy was used where one exists ({format_sample_keys(keys)})"
            )
    for before, after in pairwise(wal.ranges):
        yield f"could not read WAL entries {before.stop} to {after.start - 1}"
    if wal.tail_problem:
        yield f"the most recent writes may be missing: {wal.tail_problem}"
    if changes.keys:
        assumed = sum(not change.is_certain for change in changes.keys.values())
        text = (
            f"updated {count(len(changes.keys), 'key')} from the WAL, with revisions"
            " and versions that differ from the originals"
        )
        if assumed:
            text += (
                f"; for {assumed:,} of them, the write is only assumed to have"
                " succeeded"
            )
        yield text
