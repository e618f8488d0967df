"""List the contents of the store: backups, the WAL archive and timeline records."""

from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime
from typing import ClassVar

from pydantic import ValidationError

from etcdops import file_encoding
from etcdops.config.settings import BackupSection, Config
from etcdops.recovery.plan.catalog import Listing
from etcdops.recovery.plan.timeline_record import (
    RECORD_NAME,
    TIMELINES_DIR,
    UNREADABLE,
    TimelineRecord,
)
from etcdops.recovery.repository.last_seen import (
    LastBackup,
)
from etcdops.recovery.store.archive.wal_archive import archive_files
from etcdops.recovery.store.key_check import check_age_keys
from etcdops.recovery.store.manifest import FILE_NAME, Manifest
from etcdops.recovery.store.store import ReadAhead, Store
from etcdops.remote.runs.local_state import LocalRecord

MAX_SIZE = 65536  # of a timeline record, in bytes


class UnsentRecords(LocalRecord):
    """Timeline records queued on this machine until they can be stored."""

    kind: ClassVar = "timelines"
    records: tuple[TimelineRecord, ...] = ()

    @classmethod
    def of(cls, config: Config) -> tuple[TimelineRecord, ...]:
        return (cls.read(config) or cls()).records


def read_listing(config: Config, store: Store, backups: list[Manifest]) -> Listing:
    """List the store, given the result of the most recent ``store.manifests()``."""
    cluster = config.cluster.name
    stored = list(_read_records(store, cluster))
    # A snapshot without a manifest does not count, since a run may still be storing it.
    unreadable = {
        name: why for name, why in store.skipped.items() if _is_manifest(cluster, name)
    }
    for record in stored:
        if record.cause == UNREADABLE:
            path = f"{TIMELINES_DIR}/{record.name}"
            unreadable[path] = f"{path}: not a valid timeline record"
    denials = [
        error for name, error in store.denied.items() if _is_manifest(cluster, name)
    ]
    archive = archive_files(store)
    return Listing(
        store.where,
        backups,
        archive,
        stored,
        unreadable,
        dict(store.archived),
        check_age_keys(config, store, backups),
        _missing_backup_reason(config, store, backups),
        is_missing=not backups and _is_missing(config, store),
        denial=next(iter(denials), None),
        protected=store.protected,
    )


def _is_missing(config: Config, store: Store) -> bool:
    """Return whether the store's directory should exist but does not.

    The default directory, next to config.yaml, is created only by the first backup.
    """
    is_default = not config.backup.sftp and config.backup.dir == BackupSection().dir
    return not is_default and not store.exists()


def _missing_backup_reason(
    config: Config, store: Store, backups: list[Manifest]
) -> str:
    """Return a message if this machine's last backup is gone from the store, or ''.

    If it is not in ``backups``, list the files again: it may merely be damaged, or
    another run may have stored it since ``backups`` was read.
    """
    last = LastBackup.of(config, store.where)
    if not last or not last.missing_backup_reason(
        backup.document for backup in backups
    ):
        return ""
    return last.missing_backup_reason(store.files())


def _is_manifest(cluster: str, name: str) -> bool:
    """Return whether ``name`` is the manifest of a backup of ``cluster``."""
    parts = FILE_NAME.fullmatch(name)
    return bool(parts and parts["kind"] == "json" and parts["cluster"] == cluster)


def _read_records(store: Store, cluster: str) -> Iterator[TimelineRecord]:
    files = store.files(TIMELINES_DIR)
    own = [
        parts
        for parts in map(RECORD_NAME.fullmatch, files)
        if parts and parts["cluster"] == cluster
    ]
    sizes = {
        f"{TIMELINES_DIR}/{parts.string}": size
        for parts in own
        if (size := files[parts.string]) <= MAX_SIZE
    }
    reader = ReadAhead(store, sizes)
    for parts in own:
        name = parts.string
        path = f"{TIMELINES_DIR}/{name}"
        content = reader.read_record(path) if path in sizes else b""
        with suppress(ValidationError):  # reported as UNREADABLE below
            record = TimelineRecord.model_validate_json(file_encoding.decode(content))
            if record.name == name and record.format == 1:
                yield record
                continue
        with suppress(ValueError):  # an unrelated file whose name has an invalid date
            time = datetime.fromisoformat(parts["order"])
            yield TimelineRecord(
                cluster=cluster,
                cluster_id=parts["id"],
                cause=UNREADABLE,
                began=time,
                order=time,
            )
