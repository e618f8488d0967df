"""A real store with synthetic backups and segments, and the tasks that use it."""

from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.repository.scrub import scrub
from etcdops.recovery.repository.store_health import StoreHealth
from etcdops.recovery.store.archive.wal_archive import (
    ArchiveReader,
    add_segment,
    archive_files,
)
from etcdops.recovery.store.factory import open_store
from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.runs.run import Run
from etcdops.tasks.backup.archiver.maintenance import maintain_archive
from tests.support.builders.wal_archives import ID, base, piece
from tests.support.recordings.snapshots import NOW, config, no_progress


@dataclass
class Archive:
    """A store in which each segment has two entries.

    ``settings`` is the ``backup`` section of config.yaml.
    """

    directory: Path
    settings: dict[str, Any]
    entry: int = 1

    @property
    def run(self) -> Run:
        run = Run(self.directory / "config.yaml")
        run.config = config(
            self.directory, **{"continuous": {"keep": "24h"}} | self.settings
        )
        run.now = lambda: NOW
        return run

    def back_up(self, hours_ago: float, **fields: Any) -> Manifest:
        source = self.directory / "snapshot"
        source.write_bytes(b"keys")
        manifest = base(self.entry, hours_ago, data=b"keys", **fields)
        with open_store(self.run.config) as store:
            return store.add(source, manifest, no_progress)

    def write(self, *hours_ago: float) -> None:
        config = self.run.config
        with open_store(config) as store:
            for age in hours_ago:
                add_segment(config, store, piece(self.entry + 1, self.entry + 2, age))
                self.entry += 2

    def maintain_archive(self) -> None:
        status = SimpleNamespace(version="3.6.16")
        maintain_archive(
            self.run, SimpleNamespace(cluster_id=ID, status=status, time=NOW)
        )

    def scrub(self) -> None:
        scrub(Repository(self.run))

    def health(self) -> StoreHealth:
        return Repository(self.run).health()

    def findings(self) -> str:
        """Return the problems that status would report, one per line."""
        reasons = self.health().reasons(self.run.config.backup.continuous)
        return "\n".join(map(str, reasons))

    def entries(self) -> set[int]:
        config = self.run.config
        with open_store(config) as store:
            reader = ArchiveReader(config, store, archive_files(store), set())
            return {entry.index for entry in reader.entries_from(1)}

    def stored_entries(self) -> set[int]:
        """Return the entries that the archive contains according to its file names."""
        files = self.health().catalog.listing.archive
        return {
            entry for file in files for entry in range(file.first, file.end.entry + 1)
        }
