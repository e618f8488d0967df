"""Check that a snapshot belongs to a WAL by finding its last write in the entries.

A snapshot records the index of its last entry, but indexes repeat when a cluster is
recreated or restored, so the index alone does not show which WAL it refers to.
"""

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from enum import Enum, auto
from functools import partial
from itertools import chain, takewhile
from pathlib import Path

from etcdops.formats.etcd.key_format import KeyValue
from etcdops.formats.etcd_files.protobuf import read_fields
from etcdops.formats.etcd_files.read_keys import read_changes
from etcdops.formats.etcd_files.wal_entries import Request, WalEntry, parse_request
from etcdops.formats.etcd_state.users import UnsupportedRequest
from etcdops.recovery.data_dir.last_changes import puts_in
from etcdops.recovery.data_dir.wal_scan import ScannedWal
from etcdops.recovery.replay.etcd_requests import SKIPPED_KINDS
from etcdops.recovery.replay.python_replayer import python_replayer
from etcdops.recovery.replay.replay_input import WRITE_KINDS
from etcdops.recovery.snapshots.snapshot import Snapshot

MAX_BUFFERED_REQUESTS = 1000  # limits memory use
LAST_PUTS = 20  # how many of a snapshot's last puts are searched for a unique one


class PositionVerdict(Enum):
    """Whether a snapshot was taken at the entry of this WAL that it claims."""

    VERIFIED = auto()
    UNKNOWN = auto()
    REFUTED = auto()


def check_position(
    wal: ScannedWal, end: int, snapshot: Snapshot, work: Path
) -> PositionVerdict:
    """Check whether ``snapshot`` is the state after entry ``end`` of this WAL.

    The snapshot's last put must appear among the entries up to ``end``, with no
    effective write between it and ``end``. If the snapshot has no puts after its last
    compaction, search for that compaction instead, because it may have removed later
    puts.
    """
    compacted = snapshot.info.compact_revision or 0
    changes = (
        change for change in read_changes(snapshot.path) if change.changed > compacted
    )
    puts = deque((change for change in changes if change.version), maxlen=LAST_PUTS)
    if puts:
        is_last = partial(_may_write, change=puts[-1])
    else:
        is_last = partial(_compacts_to, revision=compacted)
    # etcd 3.4 does not save its consistent index after every entry, so also search
    # beyond ``end``, up to the next put.
    later = takewhile(lambda entry: not puts_in(entry), wal.entries_from(end + 1))
    if not any(map(is_last, chain(wal.entries_up_to(end), later))):
        return (
            PositionVerdict.REFUTED
            if has_puts_up_to(wal, end)
            else PositionVerdict.UNKNOWN
        )
    ends_with_deletion = bool(puts) and puts[-1].changed < snapshot.info.revision
    if not ends_with_deletion and _has_write_after(
        is_last, wal.entries_up_to(end), snapshot, work
    ):
        return PositionVerdict.REFUTED
    if puts and not _has_unique_put(wal, end, puts):
        return PositionVerdict.UNKNOWN
    return PositionVerdict.VERIFIED


def _has_unique_put(wal: ScannedWal, end: int, puts: Sequence[KeyValue]) -> bool:
    """Return whether the last non-repeated put occurs at or before entry ``end``.

    A put that the WAL repeats is no evidence: clients probably sent the same put to an
    earlier cluster too.
    """
    logged: list[list[int]] = [[] for _ in puts]
    for entry in wal.entries_up_to(wal.last_reachable_from(end)):
        for put, indexes in zip(puts, logged, strict=True):
            if len(indexes) < 2 and _may_write(entry, put):
                indexes.append(entry.index)
    single = next((indexes for indexes in reversed(logged) if len(indexes) < 2), [])
    return any(index <= end for index in single)


def has_last_put(snapshot: Snapshot, wal: ScannedWal, end: int) -> bool:
    """Return whether the snapshot contains the WAL's last put up to entry ``end``."""
    last = deque(filter(puts_in, wal.entries_up_to(end)), maxlen=1)
    changes = (change for change in read_changes(snapshot.path) if change.version)
    return any(_may_write(entry, change) for entry in last for change in changes)


def has_puts_up_to(wal: ScannedWal, end: int) -> bool:
    return any(map(puts_in, wal.entries_up_to(end)))


def _has_write_after(
    is_last: Callable[[WalEntry], bool],
    entries: Iterable[WalEntry],
    database: Snapshot,
    work: Path,
) -> bool:
    """Return whether an entry after the database's last write would change it."""
    requests: deque[Request] = deque(maxlen=MAX_BUFFERED_REQUESTS)
    is_after_last = False
    for entry in entries:
        if is_last(entry):
            is_after_last = True
            requests.clear()
        elif is_after_last and (request := parse_request(entry)):
            if request.kind in WRITE_KINDS:
                requests.append(request)
            elif request.kind not in SKIPPED_KINDS:
                requests.clear()  # they ran with different leases, users or alarms
    if requests:
        # A request that the model cannot evaluate is no evidence of a write.
        with suppress(UnsupportedRequest), python_replayer(database, work) as replayer:
            return any(map(replayer.state.apply, requests))
    return False


def _may_write(entry: WalEntry, change: KeyValue) -> bool:
    return change.key in entry.data and any(
        put.key == change.key and (put.keeps_value or put.value == change.value)
        for put in puts_in(entry)
    )


def _compacts_to(entry: WalEntry, revision: int) -> bool:
    request = parse_request(entry)
    if not request or request.kind != "compact":
        return False
    return read_fields(request.content)[0][1] == revision
