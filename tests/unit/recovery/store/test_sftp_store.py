"""Which files an SFTP store overwrites and deletes, on an in-memory server."""

import hashlib
from collections.abc import Iterable
from pathlib import Path
from unittest.mock import Mock

import pytest

from etcdops import tolerated
from etcdops.config.settings import SftpSection, SshSection
from etcdops.errors import HostError, OpsError
from etcdops.recovery.store.sftp import SftpStore
from etcdops.recovery.store.store import DeletionRefused
from etcdops.remote.ssh.sftp import NoPermission, RemoteFile
from tests.support.recordings.snapshots import manifest, no_progress, put

DATA = b"snapshot"
BACKUP = manifest(DATA)
OTHER = manifest(DATA, revision=1)
STORED = {BACKUP.file: DATA, BACKUP.document: BACKUP.dump()}
OTHERS = {OTHER.file: DATA, OTHER.document: OTHER.dump()}
DAY = 24 * 3600


class Server:
    """A stand-in for ``Sftp``. Every file was written at time 0.

    Attributes:
        files: The contents by path, relative to the store.
        errors: The error to raise for an operation and a path.
        undeletable: The error to return for a path instead of deleting it.
        corrupts: The file whose content is damaged on the way.
    """

    is_alive = True

    def __init__(self) -> None:
        self.files: dict[str, bytes] = {}
        self.directories: set[str] = set()
        self.log: list[tuple[str, str]] = []
        self.errors: dict[tuple[str, str], BaseException] = {}
        self.undeletable: dict[str, OpsError] = {}
        self.corrupts = ""

    def _name(self, path: str, operation: str = "") -> str:
        name = str(Path(path).relative_to("/store"))
        if error := self.errors.get((operation, name)):
            raise error
        if operation:
            self.log.append((operation, name))
        return name

    def make_dir(self, path: str) -> None:
        self.directories.add(self._name(path))

    def listing(self, path: str, *also: str) -> dict[str, RemoteFile]:
        assert self._name(path) == "."
        return {name: RemoteFile(len(data), 0) for name, data in self.files.items()}

    def exists(self, path: str) -> bool:
        return self._name(path) in {*self.files, *self.directories}

    def size(self, path: str) -> int | None:
        return len(self.files[self._name(path)]) if self.exists(path) else None

    def write(self, path: str, chunks: Iterable[bytes]) -> None:
        assert not self.exists(path)
        name = self._name(path, "write")
        self.files[name] = b"".join(chunks) + (b"!" if name == self.corrupts else b"")

    def has_sha256(self, path: str, expected: str) -> bool:
        return hashlib.sha256(self.files[self._name(path)]).hexdigest() == expected

    def rename(self, old: str, new: str) -> None:
        assert not self.exists(new)
        self.files[self._name(new, "rename")] = self.files.pop(self._name(old))

    def replace(self, old: str, new: str) -> None:
        self.files[self._name(new, "replace")] = self.files.pop(self._name(old))

    def chunks(self, path: str) -> list[bytes]:
        data = self.files[self._name(path)]
        return [data[:1], data[1:]]

    def remove_many(self, paths: list[str]) -> dict[str, OpsError]:
        errors = {}
        for path in paths:
            name = self._name(path, "remove")
            if name in self.undeletable:
                errors[path] = self.undeletable[name]
            else:
                self.files.pop(name, None)
        return errors


@pytest.fixture
def server() -> Server:
    return Server()


@pytest.fixture
def store(server: Server, monkeypatch: pytest.MonkeyPatch) -> SftpStore:
    monkeypatch.setattr("etcdops.remote.ssh.sftp.Sftp", lambda *_: server)
    return SftpStore(SftpSection(host="127.0.0.1", path="/store"), SshSection(), Path)


@pytest.fixture
def source(tmp_path: Path) -> Path:
    return put(tmp_path / "snapshot", DATA)


@pytest.mark.parametrize(
    ("name", "age", "is_deleted"),
    [
        (f"{OTHER.file}.part", DAY + 1, True),
        (f"{OTHER.document}.part", DAY + 1, True),
        (f"{OTHER.file}.part", DAY, False),
        (OTHER.file, DAY + 1, False),
        (OTHER.document, DAY + 1, False),
        ("notes.part", DAY + 1, False),
        (f"{BACKUP.file}.part", 0, True),
        (f"{BACKUP.document}.part", 0, True),
        (BACKUP.file, 0, True),
    ],
)
def test_add_deletes_only_abandoned_parts_and_its_own_leftovers(
    store, server, source, clock, name: str, age: int, is_deleted: bool
) -> None:
    clock.wall = age
    server.files[name] = b"old"
    assert store.add(source, BACKUP, no_progress) == BACKUP
    assert server.files == STORED | ({} if is_deleted else {name: b"old"})


def test_manifest_is_written_last_and_removed_first(store, server, source) -> None:
    store.add(source, BACKUP, no_progress)
    assert server.directories == {"."}
    assert server.log[-1] == ("rename", BACKUP.document)
    server.files |= OTHERS
    store.remove(BACKUP)
    assert server.log[-2:] == [("remove", BACKUP.document), ("remove", BACKUP.file)]
    assert server.files == OTHERS


@pytest.mark.parametrize("name", STORED)
def test_file_that_arrives_damaged_leaves_no_backup(
    store, server, source, name
) -> None:
    server.files |= OTHERS
    server.corrupts = f"{name}.part"
    with pytest.raises(HostError, match=f"{name}: the data read back differs"):
        store.add(source, BACKUP, no_progress)
    assert server.files == OTHERS


def test_interrupted_add_leaves_no_backup(store, server, source) -> None:
    server.errors["rename", BACKUP.document] = KeyboardInterrupt()
    with pytest.raises(KeyboardInterrupt):
        store.add(source, BACKUP, no_progress)
    assert server.files == {}


def test_interrupted_add_keeps_a_backup_of_the_same_name(store, server, source) -> None:
    damaged = {BACKUP.file: DATA, BACKUP.document: b"{"}
    server.files |= damaged
    with pytest.raises(KeyboardInterrupt):
        store.add(source, BACKUP, Mock(side_effect=KeyboardInterrupt))
    assert server.files == damaged


@pytest.mark.parametrize("name", STORED)
def test_failed_repair_changes_neither_file(store, server, source, name) -> None:
    damaged = {BACKUP.file: DATA[:3], BACKUP.document: BACKUP.dump()}
    server.files |= damaged
    server.corrupts = f"{name}.part"
    with pytest.raises(HostError):
        store.add(source, BACKUP, no_progress)
    assert server.files == damaged


def test_intact_backup_is_not_replaced(store, server, source) -> None:
    server.files |= STORED
    with pytest.raises(OpsError, match=f"already contains {BACKUP.name}"):
        store.add(source, BACKUP, no_progress)
    assert server.files == STORED


@pytest.mark.parametrize(("name", "echoes"), [(BACKUP.file, 0), (BACKUP.document, 1)])
def test_damaged_backup_is_replaced(store, server, source, name, echoes: int) -> None:
    server.files |= STORED | {name: b"{"}
    echoed: list[str] = []
    with tolerated.printing(echoed.append):
        store.add(source, BACKUP, no_progress)
    assert server.files == STORED
    assert sum(f"{name}: not a valid manifest" in line for line in echoed) == echoes


@pytest.mark.parametrize(
    ("error", "expected"), [(NoPermission, DeletionRefused), (HostError, HostError)]
)
def test_only_a_missing_permission_counts_as_a_refused_deletion(
    store, server, error: type[OpsError], expected: type[OpsError]
) -> None:
    server.files |= OTHERS | STORED
    server.undeletable[BACKUP.document] = error("failed")
    with pytest.raises(expected, match="failed"):
        list(store.remove_each([OTHER, BACKUP]))
    assert server.files == STORED


def test_failed_cleanup_does_not_hide_the_original_error(store, server, source) -> None:
    def interrupt(*_: object) -> None:
        server.errors["remove", f"{BACKUP.file}.part"] = HostError("connection lost")
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        store.add(source, BACKUP, interrupt)


@pytest.mark.parametrize(
    ("before", "after", "operations"),
    [
        ({}, b"new", ["write", "rename"]),
        ({"log/a": b"n"}, b"new", ["write", "replace"]),
        ({"log/a": b"old"}, b"old", []),
    ],
    ids=["missing", "different size", "same size"],
)
def test_put_overwrites_only_a_file_of_a_different_size(
    store, server, before: dict[str, bytes], after: bytes, operations: list[str]
) -> None:
    server.directories.add("log")
    server.files |= before
    store.put("log/a", b"new")
    assert server.files == {"log/a": after}
    assert [operation for operation, _ in server.log] == operations
    assert all(name.startswith("log/a") for _, name in server.log)


def test_put_creates_a_directory_only_next_to_a_backup(store, server) -> None:
    with pytest.raises(OpsError):
        store.put("log/a", b"new")
    assert not server.directories
    server.files |= STORED
    store.put("log/a", b"new")
    assert server.directories == {"log"}


def test_failed_add_keeps_the_backup_of_a_concurrent_run(store, server, source) -> None:
    server.rename = Mock(side_effect=HostError("it exists"))
    with pytest.raises(HostError):
        store.add(source, BACKUP, lambda *_: server.files.update(STORED))
    assert server.files == STORED
