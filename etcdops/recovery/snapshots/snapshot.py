"""A snapshot that is ready for use on the control machine."""

import hashlib
from dataclasses import dataclass
from pathlib import Path

from etcdops.formats.etcd_files.verify import SnapshotInfo
from etcdops.recovery.store.manifest import Manifest


def etcd_version(info: SnapshotInfo, manifest: Manifest | None) -> str:
    """Return the etcd version that produced a snapshot, or '' if it is unknown.

    Prefer the manifest to the versions that are stored in the database.
    """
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
    # The target revision and auth revision, if etcd generated the snapshot in this run.
    generated_for: tuple[int, int] | None = None
    last_entry: int = 0  # the last WAL entry that a restore replayed into the snapshot
    coverage: str = ""  # a sentence on the time up to which it has every write

    @property
    def fingerprint(self) -> str:
        """A short identifier of the snapshot that is stable across runs.

        etcd never produces the same bytes twice, so a generated snapshot is identified
        by its origin and target instead of its checksum.
        """
        if not self.generated_for:
            return self.info.sha256[:8]
        origin = self.manifest.cluster_id if self.manifest else self.name
        return hashlib.sha256(f"{origin} {self.generated_for}".encode()).hexdigest()[:8]
