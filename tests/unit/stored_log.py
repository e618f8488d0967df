"""A stored log that is made up, and the backups from which it leads on."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

from etcdops.backup.log.file_names import End, StoredFile
from etcdops.backup.log.pieces import LogPiece
from etcdops.backup.manifest import Manifest
from etcdops.backup.moment import Moment
from etcdops.etcd_files.log_entries import LogEntry
from tests.unit.snapshots import NOW, manifest

ID = "c1"
HOUR = timedelta(hours=1)


def end_at(entry: int, hours_ago: float) -> End:
    """Each entry has made one revision."""
    return End(entry, (NOW - hours_ago * HOUR).replace(microsecond=0), entry)


def file(first: int, last: int, hours_ago: float, **other: Any) -> StoredFile:
    usual = {"cluster_id": ID, "kind": "gz", "size": 100}
    return StoredFile(first=first, end=end_at(last, hours_ago), **usual | other)


def base(entry: int | None, hours_ago: float, **other: Any) -> Manifest:
    known = {"cluster_id": ID, "entry": entry, "revision": entry or 0, **other}
    return manifest(age=hours_ago * HOUR, **known)


def piece(first: int, last: int, hours_ago: float = 0) -> LogPiece:
    end = end_at(last, hours_ago)
    entries = [LogEntry(index, 1, b"%d" % index) for index in range(first, last + 1)]
    return LogPiece(ID, end, entries, [Moment(end.time, last, last)])
