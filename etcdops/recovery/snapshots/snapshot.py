"""A snapshot that is ready for use on the control machine."""

from __future__ import annotations

import hashlib
from dataclasses import dataclass
from pathlib import Path

from etcdops.formats.etcd_files.verify import SnapshotInfo
from etcdops.recovery.store.manifest import Manifest


def etcd_version(info: SnapshotInfo, manifest: Manifest | None) -> str:
    """The etcd that a snapshot is of: from the manifest, else from the database; '' if
    neither has it."""
    return (
        (manifest.etcd_version if manifest else "")
        or info.storage_version
        or info.cluster_version
    )


@dataclass(frozen=True)
class Snapshot:
    """A verified snapshot in a local file. It matches its manifest, if there is one."""

    name: str
    path: Path
    info: SnapshotInfo
    manifest: Manifest | None
    # if an etcd has made it in this run: for which revision and auth revision
    generated_for: tuple[int, int] | None = None
    last_entry: int = 0  # up to which a restore has replayed the WAL for it

    @property
    def fingerprint(self) -> str:
        """The same in each run. But no etcd writes the same bytes twice."""
        if not self.generated_for:
            return self.info.sha256[:8]
        origin = self.manifest.cluster_id if self.manifest else self.name
        return hashlib.sha256(f"{origin} {self.generated_for}".encode()).hexdigest()[:8]
