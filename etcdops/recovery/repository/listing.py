"""Reads what the store has: backups, the WAL archive and the timeline records."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime
from typing import ClassVar

from pydantic import ValidationError

from etcdops import file_encoding
from etcdops.config.settings import BackupSection, Config
from etcdops.recovery.plan.catalog import Listing
from etcdops.recovery.plan.timeline_record import (
    FOLDER,
    RECORD_NAME,
    UNREADABLE,
    TimelineRecord,
)
from etcdops.recovery.repository.last_seen import (
    LastBackup,
)
from etcdops.recovery.store.archive.wal_archive import archive_files
from etcdops.recovery.store.key_check import fit_keys
from etcdops.recovery.store.manifest import FILE_NAME, Manifest
from etcdops.recovery.store.store import NO_MANIFEST, Store
from etcdops.remote.runs.local_state import LocalRecord

MAX_SIZE = 65536  # bytes of a timeline record


class UnsentRecords(LocalRecord):
    """Timeline records that wait on this machine until the store takes them."""

    kind: ClassVar = "timelines"
    records: tuple[TimelineRecord, ...] = ()

    @classmethod
    def of(cls, config: Config) -> tuple[TimelineRecord, ...]:
        return (cls.read(config) or cls()).records


def read_listing(config: Config, store: Store, backups: list[Manifest]) -> Listing:
    """``backups`` is what ``store.manifests`` has returned last."""
    cluster = config.cluster.name
    stored = list(_read_records(store, cluster))
    unreadable = [why for why in store.damaged if _is_backup_of(cluster, why)]
    unreadable += [
        f"{FOLDER}/{record.name}: is not a timeline record"
        for record in stored
        if record.cause == UNREADABLE
    ]
    denials = [
        why for name, why in store.denied.items() if _is_backup_of(cluster, name)
    ]
    archive = archive_files(store)
    return Listing(
        store.where,
        backups,
        archive,
        stored,
        unreadable,
        dict(store.archived),
        fit_keys(config, store, backups),
        _why_gone(config, store, backups),
        is_missing=not backups and _is_missing(config, store),
        denial=next(iter(denials), None),
    )


def _is_missing(config: Config, store: Store) -> bool:
    """The usual folder, beside config.yaml, only comes with the first backup."""
    is_usual = not config.backup.sftp and config.backup.dir == BackupSection().dir
    return not is_usual and not store.exists()


def _why_gone(config: Config, store: Store, backups: list[Manifest]) -> str:
    """The store is asked again: the last backup may only be damaged, or another run may
    have stored it after the ``backups`` were listed."""
    last = LastBackup.of(config, store.where)
    if not last or not last.why_gone(backup.document for backup in backups):
        return ""
    return last.why_gone(store.files())


def _is_backup_of(cluster: str, why: str) -> bool:
    """A snapshot without a manifest is no backup: a run may be storing it right now."""
    name = FILE_NAME.search(why)
    return NO_MANIFEST not in why and (not name or name["cluster"] == cluster)


def _read_records(store: Store, cluster: str) -> Iterator[TimelineRecord]:
    for name, size in store.files(FOLDER).items():
        parts = RECORD_NAME.fullmatch(name)
        if not parts or parts["cluster"] != cluster:
            continue
        content = b"".join(store.read(f"{FOLDER}/{name}")) if size <= MAX_SIZE else b""
        with suppress(ValidationError):
            record = TimelineRecord.model_validate_json(file_encoding.decode(content))
            if record.name == name and record.format == 1:
                yield record
                continue
        with suppress(ValueError):  # somebody else's file, with a date that is none
            time = datetime.fromisoformat(parts["order"])
            yield TimelineRecord(
                cluster=cluster,
                cluster_id=parts["id"],
                cause=UNREADABLE,
                began=time,
                order=time,
            )
