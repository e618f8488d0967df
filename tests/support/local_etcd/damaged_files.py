"""Each kind of file in a member's directory, damaged in each way."""

import os
from collections.abc import Callable
from itertools import product
from pathlib import Path

from etcdops.formats.etcd_files import bbolt, wal
from tests.support.local_etcd.dead_folder import overwrite

FILES: dict[str, Callable[[Path], Path]] = {
    "database": lambda member: member / "snap/db",
    "newest WAL": lambda member: max(member.glob("wal/*.wal")),
    "older WAL": lambda member: sorted(member.glob("wal/*.wal"))[-2],
    "Raft snapshot": lambda member: max(member.glob("snap/*.snap")),
}
WAYS = ("truncated", "zeroed", "one byte changed", "deleted")
DAMAGES = [f"{file} {way}" for file, way in product(FILES, WAYS)]


def damage(member: Path, what: str) -> None:
    """Apply one of ``DAMAGES`` to the directory that etcd names `member`."""
    (file,) = (name for name in FILES if what.startswith(name))
    path = FILES[file](member)
    match what.removeprefix(f"{file} "):
        case "truncated":
            os.truncate(path, _used_size(path) // 2)
        case "zeroed":
            size = path.stat().st_size
            os.truncate(path, 0)
            os.truncate(path, size)
        case "one byte changed":
            offset = _vital_offset(path)
            overwrite(path, offset, bytes([path.read_bytes()[offset] ^ 0x55]))
        case "deleted":
            path.unlink()


def _used_size(path: Path) -> int:
    """Return the size of a file without the space that etcd has preallocated."""
    if path.suffix == ".wal":
        with path.open("rb") as stream:
            return wal.read(stream).end
    if path.suffix == ".snap":
        return path.stat().st_size
    with bbolt.Database(path) as db:
        return db.meta.size


def _vital_offset(path: Path) -> int:
    """Return the offset of a byte that etcd verifies. It does not verify values."""
    if path.suffix == ".wal":
        with path.open("rb") as stream:
            ends = [end for kind, *_, end in wal.records(stream) if kind == wal.ENTRY]
        return ends[len(ends) // 2] - 12
    if path.suffix == ".snap":
        return _used_size(path) // 2
    with bbolt.Database(path) as db:
        return db.meta.root * db.meta.page_size
