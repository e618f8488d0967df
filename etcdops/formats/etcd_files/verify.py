"""Verify a snapshot file and read its metadata.

A snapshot is a bbolt database followed by the 32-byte SHA-256 of that database (see
server/etcdserver/api/v3rpc/maintenance.go in etcd).
"""

import hashlib
import json
import re
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from etcdops import file_encoding
from etcdops.atomic_file import file_errors, read_chunks
from etcdops.errors import DamagedData
from etcdops.formats.etcd_files.bbolt import Database, NotADatabase
from etcdops.formats.etcd_files.file_damage import DamagedFile

AGE = b"age-encryption.org/v1\n"
# File types that are often mistaken for a snapshot, by signature, each with a
# description and a hint.
OTHER_FILE_TYPES = {
    re.escape(AGE) + rb"|-----BEGIN AGE": (
        "is encrypted with age",
        "decrypt it: `age -d -i KEY FILE`; restore and get do that themselves in a"
        " project directory that sets backup.age.identity",
    ),
    rb"SQLite format 3\0": (
        "is an SQLite database, not an etcd database",
        "k3s uses SQLite when it runs without etcd: read the file with sqlite3",
    ),
    rb".{8}\x08\x04\x10": (
        "is an etcd WAL file, not a snapshot",
        (
            "to build a snapshot from the data directory:"
            " `inv snapshot.rebuild --data=FOLDER --to=FILE`"
        ),
    ),
}
# The compression formats that etcdops cannot read, with the commands that can.
OTHER_COMPRESSIONS = {
    rb"\x28\xb5\x2f\xfd": ("zstd", "unzstd"),
    rb"\xfd7zXZ\0": ("xz", "unxz"),
    rb"BZh[1-9]1AY": ("bzip2", "bunzip2"),
}
# The read size in bytes. With smaller chunks, the two threads would mostly wait for
# each other.
CHUNK = 8 << 20
SHA256_SIZE = 32  # bytes


@dataclass(frozen=True)
class RecordedMember:
    """A member as recorded in a snapshot or manifest. ``id`` is hexadecimal."""

    id: str
    name: str
    peer_urls: tuple[str, ...]
    client_urls: tuple[str, ...] = ()
    learner: bool = False


@dataclass(frozen=True)
class SnapshotInfo:
    """The metadata of a verified snapshot.

    Attributes:
        size: The size of the entire file, in bytes.
        sha256: The SHA-256 of the entire file.
        raw: Whether the file was copied from a member's disk. Such a file has no
            trailing SHA-256, so some damage cannot be detected.
        revision: The revision at which etcd resumes after a restore. `snapshot status`
            may show a lower one.
        stored_revision: The newest revision in the file, or 0 if there is none.
            `--bump-revision` adds to this number.
        compact_revision: The revision of the last compaction, or None if there was
            none.
        cluster_version: The cluster version; '' before etcd 3.5.
        storage_version: The storage version; '' before etcd 3.6.
    """

    size: int
    sha256: str
    raw: bool
    revision: int
    stored_revision: int
    compact_revision: int | None
    members: tuple[RecordedMember, ...]
    cluster_version: str
    storage_version: str
    auth_enabled: bool


def verify_snapshot(path: Path, *, raw: bool = False) -> SnapshotInfo:
    """Verify the checksum and every page of the snapshot in ``path``.

    Pass ``raw`` for a database from a member's disk. It has no trailing SHA-256, so
    only its pages are checked.

    Raise ``DamagedFile`` if the file is damaged, or ``OpsError`` if it cannot be read.
    """
    refuse_other_files(path)
    size = path.stat().st_size
    with Database(path) as db, ThreadPoolExecutor(1) as pool:
        if not raw:
            _check_trailer(db, size)
        checked = pool.submit(db.check)  # runs in parallel with the SHA-256
        sha256, matches = _read_sha256(path, size)
        if not raw and not matches:
            raise DamagedFile(
                "is damaged: the SHA-256 at its end does not match its content",
                path=path,
                hint=DamagedData.HINT,
            )
        checked.result()
        return _read_info(db, size, sha256, raw)


def seal(path: Path) -> SnapshotInfo:
    """Convert a database file to a snapshot in place, as etcd would produce it.

    Truncate the unused space at the end, and append the SHA-256.
    """
    with Database(path) as db, file_errors(path), path.open("r+b") as file:
        file.truncate(db.meta.size)
        digest = hashlib.file_digest(file, "sha256")
        end = digest.digest()
        file.write(end)
        digest.update(end)
        return _read_info(db, file.tell(), digest.hexdigest(), raw=False)


class UnsupportedCompression(NotADatabase):
    """A file that the operator has to decompress first."""


def refuse_other_files(path: Path) -> None:
    """Raise ``OpsError`` if ``path`` is unreadable or is a known other type of file."""
    start = next(read_chunks(path, 300), b"")
    for signature, (what, hint) in OTHER_FILE_TYPES.items():
        if re.match(signature, start, re.DOTALL):
            raise NotADatabase(what, path=path, hint=hint)
    for signature, (name, command) in OTHER_COMPRESSIONS.items():
        if re.match(signature, start):
            raise UnsupportedCompression(
                f"is compressed with {name}",
                path=path,
                hint=f"decompress it first: {command}",
            )
    first_line = file_encoding.decode(start).strip().partition("\n")[0]
    # The text is not shown, because it may be a key or a password.
    if first_line and first_line.isprintable() and "\ufffd" not in first_line:
        raise NotADatabase(
            "is a text file, not a snapshot",
            path=path,
            hint="check its contents: a script may have saved an error message there",
        )


def _check_trailer(db: Database, size: int) -> None:
    trailer_size = size - db.meta.size
    if trailer_size == SHA256_SIZE:
        return
    if trailer_size % db.meta.page_size == 0:
        raise DamagedFile(
            "has no SHA-256 at its end: it is truncated, or is a copy of a member's"
            " member/snap/db",
            path=db.path,
            hint=(
                "if it is truncated, copy it again; if it is from a member's disk, add"
                " --raw"
            ),
        )
    what = "truncated" if trailer_size < SHA256_SIZE else "damaged"
    raise DamagedFile(
        f"is {what}: the database is followed by {trailer_size} bytes instead of a"
        f" {SHA256_SIZE}-byte SHA-256",
        path=db.path,
        hint=DamagedData.HINT,
    )


def _read_sha256(path: Path, size: int) -> tuple[str, bool]:
    """Return the file's SHA-256, and whether its trailing checksum is correct."""
    digest = hashlib.sha256()
    left = max(size - SHA256_SIZE, 0)
    with file_errors(path, "read"), path.open("rb") as stream:
        while chunk := stream.read(min(CHUNK, left)):
            digest.update(chunk)
            left -= len(chunk)
        end = stream.read()
    content = digest.digest()
    digest.update(end)
    return digest.hexdigest(), content == end


def _read_info(db: Database, size: int, sha256: str, raw: bool) -> SnapshotInfo:
    if not {b"key", b"meta", b"members"} <= {*db.buckets()}:
        raise DamagedFile("is a bbolt database, but not etcd's", path=db.path)
    meta = dict(db.bucket(b"meta"))
    cluster = dict(db.bucket(b"cluster"))
    auth = dict(db.bucket(b"auth"))
    stored = int.from_bytes((db.last_key(b"key") or b"")[:8])
    compacted = max(compaction(meta))
    return SnapshotInfo(
        size=size,
        sha256=sha256,
        raw=raw,
        # If the newest revisions were deletions, a compaction may have removed them.
        # etcd then resumes at the compaction revision.
        revision=max(stored, compacted, 1),
        stored_revision=stored,
        compact_revision=compacted or None,
        members=members_in(db),
        cluster_version=cluster.get(b"clusterVersion", b"").decode(errors="replace"),
        storage_version=meta.get(b"storageVersion", b"").decode(errors="replace"),
        auth_enabled=auth.get(b"authEnabled") == b"\x01",
    )


def compaction(meta: dict[bytes, bytes]) -> tuple[int, int]:
    """Return the last finished and last scheduled compaction revisions; 0 if none."""
    finished = meta.get(b"finishedCompactRev", b"")
    scheduled = meta.get(b"scheduledCompactRev", b"")
    return int.from_bytes(finished[:8]), int.from_bytes(scheduled[:8])


def members_in(db: Database) -> tuple[RecordedMember, ...]:
    return tuple(_member(db.path, key, value) for key, value in db.bucket(b"members"))


def _member(path: Path, key: bytes, value: bytes) -> RecordedMember:
    try:
        data = json.loads(value)
        return RecordedMember(
            id=f"{int(key, 16):x}",
            name=data.get("name", ""),
            peer_urls=tuple(data.get("peerURLs") or ()),
            client_urls=tuple(data.get("clientURLs") or ()),
            learner=data.get("isLearner", False),
        )
    except ValueError, AttributeError, TypeError:
        raise DamagedFile(
            "is damaged: a member record cannot be decoded",
            path=path,
            hint=DamagedData.HINT,
        ) from None
