"""The records that the store has for one cluster, and which of them are authentic."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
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
    """The newest records of a cluster, newest first."""

    intact: Sequence[StoredRecord] = ()
    broken: Sequence[BrokenRecord] = ()

    @classmethod
    def of(cls, records: Iterable[StoredRecord | BrokenRecord]) -> Self:
        records = list(records)
        return cls(
            [stored for stored in records if isinstance(stored, StoredRecord)],
            [stored for stored in records if isinstance(stored, BrokenRecord)],
        )

    @classmethod
    def read(cls, directory: ProjectDir, store: Store) -> Self:
        """Read back to the newest copy, the directory's origin, and its own facts."""
        config = directory.config
        records = []
        has_facts = has_copy = False
        has_origin = not directory.origin.path
        for stored in read_records(store, config.cluster.name, directory.keys):
            records.append(stored)
            if isinstance(stored, BrokenRecord):
                continue
            record = stored.record
            has_facts |= _is_related(record, directory.facts)
            has_origin |= stored.path == directory.origin.path
            # Records of 0.2.0 do not tell whether there is a copy before them.
            may_follow_copy = (
                config.backup.age if record.parent is None else record.parent
            )
            has_copy |= bool(record.encrypted) or not may_follow_copy
            if has_facts and has_copy and has_origin:
                break
        return cls.of(records)

    @property
    def number(self) -> int:
        """The highest number in use."""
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
        """Return the newest facts that share a CA with ``own``.

        A directory with unrelated CAs, as after a rehearsal, says nothing about ours.
        """
        records = (stored.record for stored in self.intact)
        return next(
            (record.facts for record in records if _is_related(record, own)),
            NO_PKI_METADATA,
        )

    def descends_from(self, path: str) -> bool:
        """Return whether the newest copy was built on the copy at ``path``.

        This is false if two directories stored a copy at the same time and ours lost.
        """
        child = None
        for stored in self.copies:
            if child is None or _is_parent(stored, child):
                if stored.path == path:
                    return True
                child = stored
        return bool(child and child.record.parent == path)

    def authentic_since(self, origin: Origin, trusted: Collection[str]) -> set[str]:
        """Return the paths of the origin and of the authentic records after it.

        ``trusted`` has the directory's recipients. Each later authentic copy replaces
        them with its own, so a key is worthless after the copy that removes it.
        """
        authentic = {origin.path}
        for stored in reversed(self.intact):
            is_unseen = stored.number >= origin.number and stored.path != origin.path
            if is_unseen and has_trusted_seal(stored.seals, trusted):
                authentic.add(stored.path)
                trusted = _recipients_set_by(stored) or trusted
        return authentic

    def authentic_for_new_machine(self, own: set[str]) -> set[str]:
        """Return the paths of the authentic records, knowing only our secret keys.

        Some of these keys may be retired, and nothing on this machine tells which. So
        the first record must be sealed with all of them. After it, the keys count that
        the copies list as recipients.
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


def _is_parent(stored: StoredRecord, child: StoredRecord) -> bool:
    if child.record.parent is None:  # 0.2.0 noted none, so the previous copy counts
        return stored.number < child.number
    return stored.path == child.record.parent


def _recipients_set_by(stored: StoredRecord) -> Collection[str]:
    """Ignore a record without a copy, because a stale directory writes those too."""
    return (stored.record.encrypted and stored.record.recipients) or ()


def _is_related(record: ProjectRecord, own: PkiMetadata) -> bool:
    return not own.cas or own.is_related_to(record.facts)
