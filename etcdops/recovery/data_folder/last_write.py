"""Checks the last write in a snapshot against the entries of the WAL before its end."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from itertools import takewhile
from pathlib import Path

from etcdops.formats.etcd.key_format import KeyValue
from etcdops.formats.etcd_files.read_keys import read_changes
from etcdops.formats.etcd_files.schema import DecodeError
from etcdops.formats.etcd_files.wal_entries import Request, WalEntry, parse_request
from etcdops.formats.etcd_state.operations import DECODERS, Put, parts_of
from etcdops.formats.etcd_state.users import Doubt
from etcdops.recovery.data_folder.folder_wal import FolderWal
from etcdops.recovery.replay.by_python import python_replayer
from etcdops.recovery.replay.etcd_requests import LEFT_OUT
from etcdops.recovery.replay.recording import MAY_WRITE
from etcdops.recovery.snapshots.snapshot import Snapshot

MOST_TRIED = 1000  # requests; they are held in memory


def lacks_last_put(wal: FolderWal, end: int, snapshot: Snapshot) -> bool:
    """Whether the WAL has puts up to the entry ``end``, but not the snapshot's last."""
    compacted = snapshot.info.compact_revision or 0
    changes = read_changes(snapshot.path)
    for last in deque((one for one in changes if one.version), maxlen=1):
        is_logged = any(_may_write(entry, last) for entry in _up_to(wal, end))
        has_puts = any(map(_puts_in, _up_to(wal, end)))
        # a compaction may have removed later ones
        return last.changed > compacted and has_puts and not is_logged
    return False


def missed_entry(wal: FolderWal, end: int, database: Snapshot, work: Path) -> int:
    """An entry up to ``end`` whose write the database lacks; 0 if none is known.

    If a disk loses the newest page of the keys, an earlier version of that page may be
    in its place. In a whole database, all requests after its last put have failed.
    """
    last = next(iter(deque(read_changes(database.path), maxlen=1)), None)
    if not last or not last.version:
        return 0
    requests: deque[tuple[int, Request]] = deque(maxlen=MOST_TRIED)
    is_after_last = False
    for entry in _up_to(wal, end):
        if _may_write(entry, last):
            is_after_last = True
            requests.clear()
        elif is_after_last and (request := parse_request(entry)):
            if request.kind in MAY_WRITE:
                requests.append((entry.index, request))
            elif request.kind not in LEFT_OUT:
                requests.clear()  # they have met other leases, users or alarms
    if requests:
        with suppress(Doubt, DecodeError), python_replayer(database, work) as replayer:
            return next(
                (index for index, one in requests if replayer.state.apply(one)), 0
            )
    return 0


def _up_to(wal: FolderWal, end: int) -> Iterator[WalEntry]:
    """The entries that lead to this one without a gap."""
    for stretch in wal.stretches:
        if end in stretch:
            entries = wal.entries_from(stretch.start)
            yield from takewhile(lambda entry: entry.index <= end, entries)


def _may_write(entry: WalEntry, change: KeyValue) -> bool:
    return change.key in entry.data and any(
        put.key == change.key and (put.keeps_value or put.value == change.value)
        for put in _puts_in(entry)
    )


def _puts_in(entry: WalEntry) -> list[Put]:
    request = parse_request(entry)
    with suppress(DecodeError, Doubt):
        if request and request.kind in DECODERS:
            parts = parts_of(DECODERS[request.kind](request.content))
            return [part for part in parts if isinstance(part, Put)]
    return []
