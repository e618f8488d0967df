"""Verification of snapshots from real etcd releases, both intact and damaged."""

import bz2
import gzip
import hashlib
import io
import lzma
import random
import re
import struct
import tarfile
import tempfile
import zipfile
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from etcdops.errors import OpsError
from etcdops.formats.etcd_files import verify
from etcdops.formats.etcd_files.bbolt import BRANCH, LEAF, fnv64a
from etcdops.formats.etcd_files.read_keys import count_keys
from etcdops.formats.etcd_files.verify import verify_snapshot
from tests.support.recordings import snapshots
from tests.support.recordings.snapshots import NAMES, put

PAGE = 4096
SUM = "the SHA-256 at its end does not match its content"
NO_SUM = (
    "has no SHA-256 at its end: it is truncated, or is a copy of a member's"
    " member/snap/db"
)


def complaint(path: Path, *, raw: bool = False) -> str:
    with pytest.raises(OpsError) as caught:
        verify_snapshot(path, raw=raw)
    assert caught.value.message.startswith(f"{path}: ")
    return caught.value.message.removeprefix(f"{path}: ")


@pytest.fixture
def whole() -> bytes:
    return snapshots.content("3.6.16")


@pytest.mark.parametrize("name", NAMES)
def test_info_agrees_with_etcd(name: str, tmp_path: Path) -> None:
    path = put(tmp_path / "a.db", snapshots.content(name))
    said = snapshots.said(name)
    header, status = said["header"]["header"], said["status"]
    info = verify_snapshot(path)
    assert info.revision == header["revision"] >= status["revision"]
    assert info.stored_revision == status["revision"]
    assert info.size == status["totalSize"] + 32
    assert info.storage_version == status.get("version", "")
    assert said["release"].startswith(info.cluster_version.removesuffix(".0"))
    assert [(member.id, member.name) for member in info.members] == [
        (f"{header['member_id']:x}", "etcd01")
    ]
    assert [member.peer_urls for member in info.members] == [
        ("http://127.0.0.1:23791",)
    ]
    assert info.auth_enabled is (name == "large")
    assert count_keys(path) == said["keys"]
    if said["release"] >= "3.6":
        assert count_keys(path) == status["totalKey"]


def test_revision_is_at_least_that_of_the_compaction(tmp_path: Path) -> None:
    """etcd resumes after compacted deletions, which `snapshot status` ignores."""
    path = put(tmp_path / "a.db", snapshots.content("deleted-3.4.23"))
    assert snapshots.said("deleted-3.4.23")["status"]["revision"] == 2
    assert (verify_snapshot(path).revision, verify_snapshot(path).compact_revision) == (
        4,
        4,
    )


def test_count_keys_during_a_compaction(whole: bytes, tmp_path: Path) -> None:
    """Older revisions of a key may or may not remain, so only the newest counts."""
    data = bytearray(whole)
    finished = data.rindex(b"finishedCompactRev") + len("finishedCompactRev")
    assert data[finished : finished + 8] == (33).to_bytes(8)
    data[finished : finished + 8] = bytes(8)
    version = data.index(b"\x20\x01", data.index(b"pod-02")) + 1
    data[version] = 2
    path = put(tmp_path / "a.db", snapshots.signed(data[:-32]))
    assert verify_snapshot(path).compact_revision == 33
    assert count_keys(path) == 20


def test_a_flipped_bit_is_found(whole: bytes, tmp_path: Path, seed: int) -> None:
    for at in random.Random(seed).sample(range(len(whole)), 20):
        data = bytearray(whole)
        data[at] ^= 1 << (at % 8)
        assert SUM in complaint(put(tmp_path / "a.db", data)), at


def test_a_truncated_file_is_found(whole: bytes, tmp_path: Path, seed: int) -> None:
    for length in random.Random(seed).sample(range(len(whole) - 32), 20):
        assert complaint(put(tmp_path / "a.db", whole[:length])).startswith(
            ("is truncated", "is not an etcd database")
        ), length


@pytest.mark.parametrize("length", [1, 9999])
def test_text_file_is_refused_without_showing_its_content(
    tmp_path: Path, length: int
) -> None:
    path = put(tmp_path / "a.db", b"AGE-SECRET-KEY-1QQQQ\r\n" + b"\n" * length)
    assert complaint(path) == "is a text file, not a snapshot"


FOLLOW = "bytes instead of a 32-byte SHA-256"
ENDS: dict[str, tuple[Callable[[bytes], bytes], str]] = {
    "cut off": (lambda data: data[:-32], NO_SUM),
    "cut short": (
        lambda data: data[:-1],
        f"is truncated: the database is followed by 31 {FOLLOW}",
    ),
    "a database that has grown": (lambda data: data[:-32] + bytes(2 * PAGE), NO_SUM),
    "twice": (
        lambda data: data + data[-32:],
        f"is damaged: the database is followed by 64 {FOLLOW}",
    ),
    "a newline more": (
        lambda data: data + b"\n",
        f"is damaged: the database is followed by 33 {FOLLOW}",
    ),
    "another's": (lambda data: data[:-32] + bytes(32), f"is damaged: {SUM}"),
    "no database": (lambda data: bytes(len(data)), "is not an etcd database"),
    "both metas gone": (
        lambda data: bytes(2 * PAGE) + data[2 * PAGE :],
        "is not an etcd database",
    ),
    "encrypted": (
        lambda data: b"age-encryption.org/v1\n" + data,
        "is encrypted with age",
    ),
}


@pytest.mark.parametrize(("change", "said"), ENDS.values(), ids=ENDS.keys())
def test_file_with_an_invalid_header_or_trailer_is_refused(
    whole: bytes, tmp_path: Path, change: Callable[[bytes], bytes], said: str
) -> None:
    assert complaint(put(tmp_path / "a.db", change(whole))) == said


def tar(data: bytes) -> bytes:
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as stream:
        member = tarfile.TarInfo("a.db")
        member.size = len(data)
        stream.addfile(member, io.BytesIO(data))
    return archive.getvalue()


def zipped(data: bytes) -> bytes:
    archive = io.BytesIO()
    with zipfile.ZipFile(archive, "w") as stream:
        stream.writestr("a.db", data)
    return archive.getvalue()


@pytest.mark.parametrize(
    "pack",
    [
        gzip.compress,
        lzma.compress,
        bz2.compress,
        lambda data: b"\x28\xb5\x2f\xfd" + data,
        lambda data: gzip.compress(tar(data)),
        tar,
        zipped,
    ],
)
def test_compressed_files_and_archives_are_refused(
    whole: bytes, tmp_path: Path, pack: Callable[[bytes], bytes]
) -> None:
    path = put(tmp_path / "a.db", pack(whole))
    with pytest.raises(OpsError) as caught:
        verify_snapshot(path)
    assert "decompress it first" in caught.value.hint


def test_unreadable_path_is_reported(tmp_path: Path) -> None:
    assert (
        complaint(tmp_path / "missing") == "cannot be read: No such file or directory"
    )
    assert complaint(tmp_path) == "cannot be read: Is a directory"


@pytest.mark.parametrize("name", NAMES)
def test_raw_accepts_the_database_of_a_member(name: str, tmp_path: Path) -> None:
    data = snapshots.content(name)[:-32]
    info = verify_snapshot(put(tmp_path / "db", data), raw=True)
    grown = verify_snapshot(put(tmp_path / "db", data + bytes(16 * PAGE)), raw=True)
    assert info.raw
    assert grown == replace(info, size=grown.size, sha256=grown.sha256)
    assert info.revision == snapshots.said(name)["header"]["header"]["revision"]


def test_one_valid_meta_is_enough(whole: bytes, tmp_path: Path) -> None:
    """A power failure can damage the meta page that is being written."""
    for page in (0, 1):
        data = bytearray(whole[:-32])
        data[page * PAGE + 16 + 40] ^= 1
        assert verify_snapshot(put(tmp_path / "db", data), raw=True).revision == 36


def page_of(data: bytes, kind: int) -> int:
    """Return the page number of the key bucket's root branch or of its first leaf."""
    metas = [struct.unpack_from("<32x6Q", data, at) for at in (0, PAGE)]
    root = max(metas, key=lambda meta: int(meta[4]))[0] * PAGE
    for at in range(
        root + 16, root + 16 + 16 * struct.unpack_from("<H", data, root + 10)[0], 16
    ):
        _, position, key, _ = struct.unpack_from("<4I", data, at)
        if data[at + position : at + position + key] == b"key":
            (branch,) = struct.unpack_from("<Q", data, at + position + key)
            (leaf,) = struct.unpack_from("<Q", data, branch * PAGE + 16 + 8)
            return int({BRANCH: branch, LEAF: leaf}[kind])
    raise AssertionError("no bucket of keys")


def change(
    form: str, offset: int, value: int, kind: int = LEAF
) -> Callable[[bytearray], int]:
    """Return a function that writes ``value`` at ``offset`` within a page.

    The function returns the page number.
    """

    def apply(data: bytearray) -> int:
        page = page_of(data, kind)
        struct.pack_into(form, data, page * PAGE + offset, value)
        return page

    return apply


def swap_keys(data: bytearray) -> int:
    page = page_of(data, LEAF) * PAGE
    first, second = data[page + 16 : page + 32], data[page + 32 : page + 48]
    shift = [struct.unpack_from("<I", element, 4)[0] for element in (first, second)]
    struct.pack_into("<I", first, 4, shift[0] - 16)
    struct.pack_into("<I", second, 4, shift[1] + 16)
    data[page + 16 : page + 32], data[page + 32 : page + 48] = second, first
    return page // PAGE


def foreign_key(element: int, revision: int) -> Callable[[bytearray], int]:
    """Return a function that changes a leaf's key to one outside the page's range."""

    def apply(data: bytearray) -> int:
        page = page_of(data, LEAF) * PAGE
        (count,) = struct.unpack_from("<H", data, page + 10)
        at = page + 16 + 16 * (element % count)
        struct.pack_into(
            ">Q", data, at + struct.unpack_from("<I", data, at + 4)[0], revision
        )
        return page // PAGE

    return apply


def same_child_twice(data: bytearray) -> int:
    page = page_of(data, BRANCH) * PAGE
    (child,) = struct.unpack_from("<Q", data, page + 32 + 8)
    struct.pack_into("<Q", data, page + 16 + 8, child)
    return int(child)


STRUCTURE: dict[str, Callable[[bytearray], int]] = {
    "a page that is another": change("<Q", 0, 7777),
    "a page of another kind": change("<H", 8, 0x04),
    "more elements than there is room": change("<H", 10, 4000),
    "a long page": change("<I", 12, 1 << 20),
    "an element outside": change("<I", 16 + 4, 1 << 20),
    "a value that does not end": change("<I", 16 + 12, PAGE),
    "keys out of order": swap_keys,
    "a key from before the page": foreign_key(0, 0),
    "a key from after the page": foreign_key(-1, 1 << 40),
    "a branch without children": change("<H", 10, 0, BRANCH),
    "a page that two lead to": same_child_twice,
}


@pytest.mark.parametrize("damage", STRUCTURE.values(), ids=STRUCTURE.keys())
def test_damaged_structure_with_a_valid_sha256_is_found(
    whole: bytes, tmp_path: Path, damage: Callable[[bytearray], int]
) -> None:
    data = bytearray(whole[:-32])
    said = f"is damaged: page {damage(data)} is invalid"
    assert complaint(put(tmp_path / "a.db", snapshots.signed(data))) == said
    assert complaint(put(tmp_path / "a.db", data), raw=True) == said


def test_overlapping_pages_are_found(whole: bytes, tmp_path: Path) -> None:
    data = bytearray(whole[:-32])
    leaf = page_of(data, LEAF)
    change("<I", 12, len(data) // PAGE - leaf - 1)(data)
    said = complaint(put(tmp_path / "a.db", snapshots.signed(data)))
    assert said == f"is damaged: page {leaf} is invalid"


def test_a_missing_page_is_found(whole: bytes, tmp_path: Path) -> None:
    data = bytearray(whole[:-32])
    change("<Q", 16 + 8, 1 << 40, BRANCH)(data)
    said = f"is damaged: page {1 << 40} is invalid"
    assert complaint(put(tmp_path / "a.db", snapshots.signed(data))) == said


def test_random_damage_never_crashes(whole: bytes, tmp_path: Path, seed: int) -> None:
    """Random values in page headers must not cause a traceback or an infinite loop."""
    chance = random.Random(seed)
    errors = 0
    for _ in range(300):
        data = bytearray(whole[:-32])
        page = chance.randrange(2, len(data) // PAGE)
        struct.pack_into(
            "<I",
            data,
            page * PAGE + chance.randrange(80),
            chance.choice((0, 1, 2, chance.getrandbits(32))),
        )
        path = put(tmp_path / "a.db", snapshots.signed(data))
        try:
            verify_snapshot(path)
            count_keys(path)
        except OpsError:
            errors += 1
    assert errors > 50


def with_freelist(data: bytes, free: list[int]) -> bytes:
    """Return a snapshot of the database with a freelist added.

    bbolt writes a freelist by default, but etcd disables it.
    """
    last = len(data) // PAGE
    page = struct.pack("<QHHI", last, 0x10, len(free), 0) + struct.pack(
        f"<{len(free)}Q", *free
    )
    changed = bytearray(data + page.ljust(PAGE, b"\0"))
    for meta in (0, PAGE):
        struct.pack_into("<QQ", changed, meta + 16 + 32, last, last + 1)
        struct.pack_into(
            "<Q", changed, meta + 16 + 56, fnv64a(changed[meta + 16 : meta + 16 + 56])
        )
    return snapshots.signed(changed)


def test_freelist_is_validated(whole: bytes, tmp_path: Path) -> None:
    path, free = tmp_path / "a.db", []
    for _ in range(len(whole) // PAGE):
        put(path, with_freelist(whole[:-32], free))
        try:
            verify_snapshot(path)
            break
        except OpsError as error:
            (lost,) = re.findall(r"page (\d+) is invalid", str(error))
            free.append(int(lost))
    assert 0 < len(free) < len(whole) // PAGE - 4
    used = page_of(whole, BRANCH)
    list_ = len(whole) // PAGE
    for wrong, page in {
        (*free, len(whole)): list_,
        (*reversed(free),): list_,
        (*sorted([*free, used]),): used,
    }.items():
        said = complaint(put(path, with_freelist(whole[:-32], [*wrong])))
        assert said == f"is damaged: page {page} is invalid"


def test_a_bbolt_file_without_etcds_buckets_is_refused(
    whole: bytes, tmp_path: Path
) -> None:
    data = whole[:-32].replace(b"meta", b"metb")
    assert (
        complaint(put(tmp_path / "a.db", snapshots.signed(data)))
        == "is a bbolt database, but not etcd's"
    )


@given(st.binary(min_size=1, max_size=200), st.integers(1, 100), st.booleans())
def test_sha256_is_read_in_chunks(data: bytes, chunk: int, ended: bool) -> None:
    data += hashlib.sha256(data).digest() if ended else bytes(32)
    with (
        tempfile.TemporaryDirectory() as directory,
        pytest.MonkeyPatch.context() as patch,
    ):
        patch.setattr(verify, "CHUNK", chunk)
        read = verify._read_sha256(put(Path(directory) / "db", data), len(data))
    assert read == (hashlib.sha256(data).hexdigest(), ended)
