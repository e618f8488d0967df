"""Starting points for a replay that are not backed by a file."""

from dataclasses import replace
from pathlib import Path
from typing import Any

from etcdops.formats.etcd_files.verify import SnapshotInfo
from etcdops.recovery.data_dir.start_points import StartPoint
from etcdops.recovery.snapshots.snapshot import Snapshot


def start_at(
    name: str, revision: int, entry: int, compacted: int | None = None, **other: Any
) -> StartPoint:
    info = SnapshotInfo(
        size=4096,
        sha256="0" * 64,
        raw=False,
        revision=revision,
        stored_revision=revision,
        compact_revision=compacted,
        members=(),
        cluster_version="3.6.0",
        storage_version="3.6.0",
        auth_enabled=False,
    )
    return StartPoint(Snapshot(name, Path(name), replace(info, **other), None), entry)
