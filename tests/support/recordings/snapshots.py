"""Recorded snapshots (tests/golden/snapshots), placeholder files and manifests."""

import gzip
import hashlib
import json
import random
from datetime import UTC, datetime, timedelta
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from etcdops.config.settings import Config
from etcdops.formats.etcd_files.verify import (
    RecordedMember,
    SnapshotInfo,
    verify_snapshot,
)
from etcdops.recovery.store.manifest import Manifest

GOLDEN = Path(__file__).parents[2] / "golden" / "snapshots"
NAMES = sorted(path.name.removesuffix(".db.gz") for path in GOLDEN.glob("*.db.gz"))
NOW = datetime(2026, 11, 22, 20, tzinfo=UTC)


@cache
def content(name: str) -> bytes:
    """Return the snapshot file as etcd wrote it."""
    return gzip.decompress((GOLDEN / f"{name}.db.gz").read_bytes())


def said(name: str) -> Any:
    """Return what etcd and its tools reported about the snapshot."""
    return json.loads((GOLDEN / f"{name}.db.json").read_text())


def put(path: Path, data: bytes) -> Path:
    path.write_bytes(data)
    return path


def signed(data: bytes) -> bytes:
    """Turn a database into a snapshot by appending its SHA-256."""
    return data + hashlib.sha256(data).digest()


def manifest(
    data: bytes = b"", *, age: timedelta = timedelta(), **known: Any
) -> Manifest:
    """Return a manifest for ``data``, dated ``age`` before ``NOW``."""
    digest = hashlib.sha256(data).hexdigest()
    usual: dict[str, Any] = {
        "cluster": "prod",
        "member": "etcd01",
        "member_id": "5fc40545450d2790",
        "etcd_version": "3.6.16",
        "taken": NOW - age,
        "revision": 36,
        "members": [
            RecordedMember("5fc40545450d2790", "etcd01", ("http://127.0.0.1:23791",))
        ],
        "size": len(data),
        "sha256": digest,
        "tool_version": "0",
        "stored_size": len(data),
        "stored_sha256": digest,
    }
    content = Manifest.model_validate(usual | known).dump()
    usual["scheduled"] = Manifest.load(content, "a test").scheduled  # may be inferred
    return Manifest.model_validate(usual | known)


def make(path: Path, size: int = 300_001, **known: Any) -> Manifest:
    """Write ``size`` reproducible random bytes to ``path``; return their manifest."""
    data = random.Random(size).randbytes(size)
    return manifest(put(path, data).read_bytes(), **known)


def no_progress(name: str, done: int, total: int) -> None:
    """Ignore a transfer's progress."""


def config(directory: Path, **backup: Any) -> Config:
    """Return a configuration for the cluster `prod` with these ``backup`` settings."""
    return Config.model_validate(
        {
            "cluster": {"name": "prod", "version": "3.6.16"},
            "members": [{"name": "etcd01", "address": "192.0.2.1"}],
            "backup": backup,
        },
        context=directory / "config.yaml",
    )


@cache
def info(name: str = "3.6.16") -> SnapshotInfo:
    with TemporaryDirectory() as directory:
        return verify_snapshot(put(Path(directory) / "a.db", content(name)))
