"""The forms in which a data directory can be passed."""

import lzma
import tarfile
from pathlib import Path

import pytest

from etcdops.errors import UsageError
from etcdops.formats.etcd_files.bbolt_writer import write_database
from etcdops.recovery.data_dir.files import MemberFiles, open_data_dir

WAL = f"member/wal/{0:016x}-{0:016x}.wal"


def opened(path: Path) -> MemberFiles:
    with open_data_dir(path, path.parent) as files:
        return files


@pytest.mark.parametrize(
    "part", ["", "member", "member/snap", "member/snap/db", "member/wal", WAL]
)
def test_path_inside_a_data_directory_resolves_to_the_directory(
    tmp_path: Path, part: str
) -> None:
    files = [tmp_path / "member/snap/db", tmp_path / WAL]
    for file in files:
        file.parent.mkdir(parents=True)
        file.touch()
    assert opened(tmp_path / part).files == files


@pytest.mark.parametrize(
    "order",
    [("old-wal", "wal"), ("wal", "old-wal"), ("old-wal", "wal", "wal")],
    ids="+".join,
)
def test_hard_linked_wal_files_are_extracted_from_a_tar_file(
    tmp_path: Path, order: tuple[str, ...]
) -> None:
    """tar stores a file's content under whichever of its names it reads first."""
    member = tmp_path / "host/member"
    for directory in ("wal", "old-wal"):
        (member / directory).mkdir(parents=True)
    purged, *current = (f"{number:016x}-{number:016x}.wal" for number in range(3))
    for name in (purged, *current):
        (member / "old-wal" / name).write_text(name)
    for name in current:
        (member / "wal" / name).hardlink_to(member / "old-wal" / name)
    with tarfile.open(tmp_path / "data.tgz", "w:gz") as tar:
        for directory in order:
            tar.add(member / directory, f"member/{directory}")
    wal_files = opened(tmp_path / "data.tgz").wal_files
    assert [file.read_text() for file in wal_files] == current


@pytest.mark.parametrize("name", ["hosts", "hosts.tgz"])
def test_several_data_directories_are_refused(tmp_path: Path, name: str) -> None:
    for host in ("etcd01", "etcd02"):
        file = tmp_path / "hosts" / host / WAL
        file.parent.mkdir(parents=True)
        file.touch()
    with tarfile.open(tmp_path / "hosts.tgz", "w:gz") as tar:
        tar.add(tmp_path / "hosts", "hosts")
    with pytest.raises(UsageError, match=r"several data directories.*etcd01.*etcd02"):
        opened(tmp_path / name)


def test_a_lone_database_is_a_directory_without_a_wal(tmp_path: Path) -> None:
    write_database(tmp_path / "copy.db", {b"key": []})
    assert opened(tmp_path / "copy.db") == MemberFiles(tmp_path / "copy.db", [])


@pytest.mark.parametrize(
    ("content", "message", "hint"),
    [
        (lzma.compress(b"tar"), "is compressed with xz", "unxz"),
        (b"\x28\xb5\x2f\xfd" + bytes(20), "is compressed with zstd", "unzstd"),
        (b"SQLite format 3\0", "SQLite", "pass etcd's data directory"),
        (bytes(range(256)), "found neither", "pass etcd's data directory"),
    ],
)
def test_other_files_are_identified(tmp_path: Path, content, message, hint) -> None:
    (tmp_path / "data").write_bytes(content)
    with pytest.raises(UsageError, match=message) as caught:
        opened(tmp_path / "data")
    assert hint in caught.value.hint
