"""Read a cluster's records from the store, and decide which are authentic."""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Self

from etcdops.recovery.project_dir.directory import Origin, ProjectDir
from etcdops.recovery.project_dir.pki_metadata import PkiMetadata
from etcdops.recovery.project_dir.records import (
    BrokenRecord,
    ProjectRecord,
    StoredRecord,
    read_records,
)
from etcdops.recovery.project_dir.seals import Seal, has_trusted_seal
from etcdops.recovery.store.store import Store

NO_PKI_METADATA = PkiMetadata()


@dataclass(frozen=True)
class History:
    """The most recent records of a cluster, newest first."""

    intact: Sequence[StoredRecord] = ()
    broken: Sequence[BrokenRecord] = ()

    @classmethod
    def of(cls, records: Iterable[StoredRecord | BrokenRecord]) -> Self:
        records = list(records)
        intact = [stored for stored in records if isinstance(stored, StoredRecord)]
        copies = [stored for stored in intact if stored.record.encrypted]
        return cls(
            [_with_parent(stored, copies) for stored in intact],
            [stored for stored in records if isinstance(stored, BrokenRecord)],
        )

    @classmethod
    def read(cls, directory: ProjectDir, store: Store) -> Self:
        """Read records, newest first, until there are enough for a comparison.

        A comparison needs the newest copy, the directory's origin, and the newest PKI
        metadata that shares a CA with the directory.
        """
        config = directory.config
        records = []
        has_facts = has_copy = False
        origin = directory.origin
        has_origin = not origin.path
        for stored in read_records(store, config.cluster.name, directory.keys):
            records.append(stored)
            if isinstance(stored, BrokenRecord):
                continue
            record = stored.record
            has_facts |= _is_related(record, directory.facts)
            has_origin |= stored.path == origin.path
            # A record written by 0.2.0 does not indicate whether a copy precedes it.
            may_follow_copy = (
                config.backup.age if record.parent is None else record.parent
            )
            has_copy |= bool(record.encrypted) or not may_follow_copy
            if has_facts and has_copy and has_origin:
                break
        return cls.of(records)

    @property
    def number(self) -> int:
        """The highest record number in use, including broken records."""
        numbers = [stored.number for stored in self.intact]
        return max([0, *numbers, *(stored.number for stored in self.broken)])

    @property
    def newest(self) -> ProjectRecord | None:
        return self.intact[0].record if self.intact else None

    @property
    def copies(self) -> list[StoredRecord]:
        return [stored for stored in self.intact if stored.record.encrypted]

    def find(self, path: str) -> StoredRecord | None:
        return next((stored for stored in self.intact if stored.path == path), None)

    def facts_for(self, own: PkiMetadata) -> PkiMetadata:
        """Return the newest PKI metadata that shares a CA with ``own``.

        Records with unrelated CAs, such as those from a rehearsal, are irrelevant to
        this directory. If ``own`` has no CAs, any record qualifies.
        """
        records = (stored.record for stored in self.intact)
        return next(
            (record.facts for record in records if _is_related(record, own)),
            NO_PKI_METADATA,
        )

    def authentic_since(self, origin: Origin, trusted: Collection[str]) -> set[str]:
        """Return the paths of the authentic records, which include the origin.

        ``trusted`` holds the directory's age recipients. Each authentic copy after the
        origin replaces that set with its own recipients, so a removed key cannot
        authenticate records after the copy that removed it.
        """
        authentic = set()
        for stored in reversed(self.intact):
            if stored.path == origin.path and origin.checksum in ("", stored.checksum):
                authentic.add(stored.path)
            elif has_trusted_seal(stored.seals, trusted):
                authentic.add(stored.path)
                if stored.number >= origin.number:
                    trusted = _recipients_set_by(stored) or trusted
        return authentic

    def authentic_for_new_machine(self, own: set[str]) -> set[str]:
        """Return the paths of the authentic records, for a machine without an origin.

        ``own`` holds the public keys of this machine's age identities. Some of them may
        be retired, and the machine cannot know which, so a record must at first be
        sealed with all of them. Once an authentic copy lists its recipients, the keys
        in ``own`` that are on that list are trusted.
        """
        authentic = set()
        trusted = None
        for stored in reversed(self.intact):
            if trusted is None:
                is_authentic = own and all(
                    Seal(key, key) in stored.seals for key in own
                )
            else:
                is_authentic = has_trusted_seal(stored.seals, trusted)
            if is_authentic:
                authentic.add(stored.path)
                if recipients := _recipients_set_by(stored):
                    trusted = own.intersection(recipients)
        return authentic


def _with_parent(stored: StoredRecord, copies: Sequence[StoredRecord]) -> StoredRecord:
    """Give a record from 0.2.0, which has no parent, the copy that precedes it."""
    if stored.record.parent is not None:
        return stored
    parent = next((old.path for old in copies if old.number < stored.number), "")
    record = stored.record.model_copy(update={"parent": parent})
    return replace(stored, record=record, enables_sync=False)


def _recipients_set_by(stored: StoredRecord) -> Collection[str]:
    """Return the recipients that a copy establishes.

    A record without files establishes none, because stale directories can write such
    records too.
    """
    return (stored.record.encrypted and stored.record.recipients) or ()


def _is_related(record: ProjectRecord, own: PkiMetadata) -> bool:
    return not own.cas or own.is_related_to(record.facts)
