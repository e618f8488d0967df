"""Remember what this machine has seen in the store, in order to detect missing files.

A store cannot report what it has lost. If the disk for ``backup.dir`` is not mounted,
the mount point looks like an empty store. If a lifecycle rule deletes old files, the
WAL archive looks as if it was started recently. These records are therefore kept in the
project directory, under .etcdops/.
"""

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
    """A local record that applies to only one store, identified by ``Store.where``."""

    store: str

    @classmethod
    def of(cls, config: Config, where: str) -> Self | None:
        record = cls.read(config)
        return record if record and record.store == where else None


class LastBackup(StoreRecord):
    """The last backup that this machine stored."""

    kind: ClassVar = "backup"
    manifest: Manifest

    def missing_backup_reason(self, files: Iterable[str]) -> str:
        """Return a message if this backup is missing from ``files``, or else ''.

        A newer backup is also accepted. It shows that another machine uses the store,
        and that machine may have deleted this backup.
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
            f"the last backup, taken {taken.astimezone():%Y-%m-%d %H:%M}, is no longer"
            f" in {self.store}"
        )


class KnownWindow(StoreRecord):
    """The recovery window that this machine last saw in the store."""

    kind: ClassVar = "window"
    spans: list[Span] = []

    def within_retention(self, config: Config, now: datetime) -> KnownWindow:
        """Return the part of the window that ``backup.continuous.keep`` covers."""
        if not config.backup.continuous:
            return KnownWindow(store=self.store)
        since = now - config.backup.continuous.keep
        spans = [(max(start, since), end) for start, end in self.spans if end >= since]
        return KnownWindow(store=self.store, spans=spans)

    def shortfall(self, catalog: Catalog) -> Reason | None:
        """Return a warning if the store no longer covers the start of this window."""
        if not self.spans:
            return None
        since, _ = min(self.spans)
        if any(start <= since for start, _ in stored_window(catalog)):
            return None
        return Reason(
            f"the store no longer goes back to {show(since)}, although"
            " backup.continuous.keep requires it: files were deleted by a lifecycle"
            " rule, a person or another machine",
            "put them back; or, to continue without them: `inv backup --new-store`",
        )


class ScrubRecord(StoreRecord):
    """The results of verifying backups and segments (see scrub.py), by name.

    Attributes:
        whole: When each file was last found intact.
        damaged: A description of the damage to each damaged file.
        digests: For each archive file in ``whole``, a digest of its content and of the
            keys that decrypted it.
    """

    kind: ClassVar = "scrub"
    whole: dict[str, datetime] = {}
    damaged: dict[str, str] = {}
    digests: dict[str, str] = {}

    def damaged_in(self, catalog: Catalog) -> dict[str, str]:
        """Return the ``damaged`` entries for the files that are still in the store."""
        files = catalog.own_files if self.damaged else {}
        return {name: reason for name, reason in self.damaged.items() if name in files}


class FellBehind(LocalRecord):
    """A record that the cluster has lost writes.

    The cluster's revision shows the loss only until new writes catch up with it.
    """

    kind: ClassVar = "behind"
    furthest: HighWaterMark


def known_loss(config: Config) -> HighWaterMark | None:
    """Return the high-water mark saved when lost writes were last detected, if any."""
    seen = FellBehind.read(config)
    return seen.furthest if seen else None
