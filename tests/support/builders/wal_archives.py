"""Synthetic WAL archives, and the backups that serve as their starting points."""

from datetime import datetime, timedelta
from functools import cache
from typing import Any

from etcdops.config.settings import Config
from etcdops.formats.etcd_files.verify import RecordedMember
from etcdops.formats.etcd_files.wal_entries import WalEntry
from etcdops.recovery.plan.catalog import Catalog, Listing, catalog_of
from etcdops.recovery.plan.coverage import NO_DAMAGE
from etcdops.recovery.plan.timeline_record import TimelineRecord
from etcdops.recovery.repository.store_health import StoreHealth
from etcdops.recovery.store.archive.file_names import ArchiveFile, WalPosition
from etcdops.recovery.store.archive.segments import Segment
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.revision_times import RevisionTime
from tests.support.recordings.snapshots import NOW, manifest

ID = "c1"
HERE, THERE = "192.0.2.1", "198.51.100.1"
HOUR = timedelta(hours=1)


def end_at(entry: int, hours_ago: float) -> WalPosition:
    """Return the position of ``entry``, assuming one revision per entry."""
    return WalPosition(entry, (NOW - hours_ago * HOUR).replace(microsecond=0), entry)


def file(first: int, last: int, hours_ago: float, **other: Any) -> ArchiveFile:
    usual = {"cluster_id": ID, "kind": "gz", "size": 100}
    return ArchiveFile(first=first, end=end_at(last, hours_ago), **usual | other)


def base(entry: int | None, hours_ago: float, **other: Any) -> Manifest:
    known = {"cluster_id": ID, "entry": entry, "revision": entry or 0}
    known |= {
        "members": at(HERE),
        "compact_revision": other.get("revision", entry),
        **other,
    }
    return manifest(age=hours_ago * HOUR, **known)


def piece(first: int, last: int, hours_ago: float = 0) -> Segment:
    end = end_at(last, hours_ago)
    entries = [WalEntry(index, 1, b"%d" % index) for index in range(first, last + 1)]
    return Segment(ID, end, entries, [RevisionTime(end.time, last, last)])


def at(address: str) -> list[RecordedMember]:
    """Return the recorded members of a single-member cluster at this address."""
    host = f"[{address}]" if ":" in address else address
    return [RecordedMember("1", "etcd01", (f"https://{host}:2380",))]


def record(id_: str, cause: str, time: datetime, **other: Any) -> TimelineRecord:
    known = {"chosen": cause not in ("deploy", "unreadable"), "addresses": (HERE,)}
    return TimelineRecord(
        cluster="prod",
        cluster_id=id_,
        cause=cause,
        began=time,
        order=time,
        **known | other,
    )


def catalog(
    files=(), backups=(), records=(), *, address=HERE, ids=(), unreadable=()
) -> Catalog:
    """Return a store's catalog, as seen by a project with a member at ``address``.

    Each item of ``unreadable`` has the form "FILE: PROBLEM".
    """
    problems = {text.partition(":")[0]: text for text in unreadable}
    listing = Listing("store", list(backups), list(files), list(records), problems)
    return catalog_of(listing, config_at(address), NOW, ids)


@cache
def config_at(address: str) -> Config:
    return Config.model_validate(
        {
            "cluster": {"name": "prod", "version": "3.6.16"},
            "members": [{"name": "etcd01", "address": address}],
        }
    )


def health(files=(), backups=(), records=(), running=ID) -> StoreHealth:
    members = {"etcd01": running} if running else {}
    return StoreHealth(
        catalog(files, backups, records, ids=[running]), NO_DAMAGE, members, NOW
    )
