"""Access to the recorded WALs of real releases (tests/golden/wal)."""

import io
import json
import lzma
from functools import cache
from pathlib import Path
from typing import Any

from etcdops.formats.etcd_files import wal
from etcdops.formats.etcd_files.wal import Position
from etcdops.formats.etcd_files.wal_entries import (
    Request,
    WalEntry,
    parse_request,
    read_entries,
)

GOLDEN = Path(__file__).parents[2] / "golden" / "wal"
NAMES = sorted(path.name.removesuffix(".wal.xz") for path in GOLDEN.glob("*.wal.xz"))
ZEROS = bytes(1 << 16)  # the padding after the last record
CLIENTS = [name for name in NAMES if name.startswith("clients-")]


@cache
def log(name: str) -> bytes:
    return lzma.decompress((GOLDEN / f"{name}.wal.xz").read_bytes())


def said(name: str) -> Any:
    return json.loads((GOLDEN / f"{name}.json").read_text())


def of(data: bytes) -> Position:
    return wal.read(io.BytesIO(data)).position


def read(name: str) -> list[WalEntry]:
    return list(read_entries(io.BytesIO(log(name) + ZEROS)))


def requests(name: str) -> list[Request]:
    return [request for entry in read(name) if (request := parse_request(entry))]


def snapshot(directory: Path, name: str) -> Path:
    path = directory / f"{name}.db"
    path.write_bytes(lzma.decompress((GOLDEN / f"{name}.db.xz").read_bytes()))
    return path
