"""What this machine has seen of a store, in files beside config.yaml.

A store cannot say what it has lost. If the disk of ``backup.dir`` is not mounted, there
is an empty folder in its place. If a lifecycle rule deletes old files, the WAL archive
looks like a young one.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from datetime import datetime
from typing import ClassVar, Self

from etcdops.config.settings import Config
from etcdops.errors import Reason
from etcdops.recovery.plan.catalog import Catalog
from etcdops.recovery.plan.high_water_mark import HighWaterMark
from etcdops.recovery.plan.recovery_window import Span, stored_window
from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.runs.local_state import LocalRecord
from etcdops.remote.runs.time_args import show

MOUNT_HINT = (
    "mount its disk; or, if the backups were moved or deleted on purpose:"
    " `inv backup --new-store`"
)


class StoreRecord(LocalRecord):
    """It holds only for the ``store``, in the words of ``Store.where``."""

    store: str

    @classmethod
    def of(cls, config: Config, where: str) -> Self | None:
        record = cls.read(config)
        return record if record and record.store == where else None


class LastBackup(StoreRecord):
    """The last backup that this machine has stored."""

    kind: ClassVar = "backup"
    manifest: Manifest

    def missing_backup_reason(self, files: Iterable[str]) -> str:
        """Why the store with these ``files`` seems to be another one, or ''.

        A newer backup shows that somebody else uses the store as well, and may have
        deleted this one.
        """
        taken = self.manifest.taken
        cluster = re.escape(self.manifest.cluster)
        for file in files:
            name = re.fullmatch(
                rf"{cluster}-(\d{{8}}T\d{{6}})Z-r\d+(-\d{{4}})?\.json", file
            )
            if name and name[1] >= f"{taken:%Y%m%dT%H%M%S}":
                return ""
        return (
            f"the last backup, of {taken.astimezone():%Y-%m-%d %H:%M}, is no longer in"
            f" {self.store}"
        )


class KnownWindow(StoreRecord):
    """The recovery window that the store has had."""

    kind: ClassVar = "window"
    spans: list[Span] = []

    def within_retention(self, config: Config, now: datetime) -> KnownWindow:
        """The part that ``backup.continuous.keep`` still promises."""
        if not config.backup.continuous:
            return KnownWindow(store=self.store)
        since = now - config.backup.continuous.keep
        spans = [(max(start, since), end) for start, end in self.spans if end >= since]
        return KnownWindow(store=self.store, spans=spans)

    def shortfall(self, catalog: Catalog) -> Reason | None:
        if not self.spans:
            return None
        since, _ = min(self.spans)
        if any(start <= since for start, _ in stored_window(catalog)):
            return None
        return Reason(
            f"the store no longer goes back to {show(since)}, as backup.continuous.keep"
            " says: a lifecycle rule, a person or another machine has deleted files",
            "put them back; or to go on without them: `inv backup --new-store`",
        )


class ScrubRecord(StoreRecord):
    """By the name of each backup and segment: when it was last found whole, or how it
    is damaged."""

    kind: ClassVar = "scrub"
    whole: dict[str, datetime] = {}
    damaged: dict[str, str] = {}

    def damaged_in(self, catalog: Catalog) -> dict[str, str]:
        """Only the files that the store still has."""
        files = catalog.own_files if self.damaged else {}
        return {name: reason for name, reason in self.damaged.items() if name in files}


class FellBehind(LocalRecord):
    """What the cluster was seen to have lost. Clients go on writing, so its revision
    shows that only for a while."""

    kind: ClassVar = "behind"
    furthest: HighWaterMark


def known_loss(config: Config) -> HighWaterMark | None:
    """How far the cluster had come when it was last found to have lost writes."""
    seen = FellBehind.read(config)
    return seen.furthest if seen else None
