"""The local store: backups are atomic, even across a crash, and writers take a lock."""

import errno
import os
import shutil
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from datetime import timedelta
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from etcdops import atomic_file
from etcdops.atomic_file import create_private, create_secret_dir
from etcdops.errors import OpsError, Refused
from etcdops.recovery.store import local as stores
from etcdops.recovery.store.factory import open_store
from etcdops.recovery.store.local import LocalStore
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.workspace import workspace, workspace_for
from tests.support.fakes.clock import FakeClock
from tests.support.recordings.snapshots import config, manifest, no_progress, put

DATA = os.urandom(3 << 20) + b"end"
NAME = "prod-20261122T200000Z-r36"


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    return tmp_path / "backups"


@pytest.fixture
def store(directory: Path) -> LocalStore:
    return LocalStore(directory)


@pytest.fixture
def source(tmp_path: Path) -> Path:
    return put(tmp_path / "snapshot", DATA)


def names(directory: Path) -> list[str]:
    return sorted(
        path.name for path in directory.iterdir() if path.name != ".gitignore"
    )


def test_add_fetch_and_remove(store: LocalStore, directory: Path, source: Path) -> None:
    seen: list[tuple[str, int, int]] = []
    old = store.add(source, manifest(DATA, age=timedelta(days=1)), no_progress)
    new = store.add(source, manifest(DATA), lambda *bar: seen.append(bar))
    assert seen[-1] == (NAME, len(DATA), len(DATA))
    assert (
        store.manifests()
        == [new, old]
        == [manifest(DATA), manifest(DATA, age=timedelta(days=1))]
    )
    assert store.damaged == []
    target = directory.parent / "x.db"
    store.fetch(new, target, no_progress)
    assert target.read_bytes() == DATA
    store.remove(new)
    store.remove(new)
    assert store.manifests() == [old]
    assert names(directory) == [old.file, f"{old.name}.json"]


def test_files_are_private_whatever_the_umask(
    store: LocalStore, directory: Path, source: Path
) -> None:
    before = os.umask(0)
    try:
        store.add(source, manifest(DATA), no_progress)
        store.fetch(manifest(DATA), directory / "x.db", no_progress)
    finally:
        os.umask(before)
    assert directory.stat().st_mode & 0o777 == 0o700
    assert {path.stat().st_mode & 0o777 for path in directory.glob("prod*")} == {0o600}


def test_add_links_a_file_from_a_workspace(store: LocalStore, directory: Path) -> None:
    with workspace(directory) as work:
        source = put(work / "snapshot.db", DATA)
        inode = source.stat().st_ino
        store.add(source, manifest(DATA), no_progress)
    assert (directory / f"{NAME}.db").stat().st_ino == inode
    assert names(directory) == [f"{NAME}.db", f"{NAME}.json"]


@pytest.mark.parametrize(
    "number", [errno.EPERM, errno.EOPNOTSUPP, errno.ENOSYS, errno.EXDEV]
)
def test_add_copies_without_hard_links(
    store: LocalStore, directory: Path, number: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """vfat, CIFS and sshfs have no hard links. The copy is read back and compared."""

    def link(*paths: object) -> None:
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(os, "link", link)
    with workspace(directory) as work:
        store.add(put(work / "snapshot.db", DATA), manifest(DATA), no_progress)
        with pytest.raises(OpsError):
            store.add(
                put(work / "changed.db", CHANGED),
                manifest(DATA, revision=9),
                no_progress,
            )
    assert (directory / f"{NAME}.db").read_bytes() == DATA
    assert names(directory) == [f"{NAME}.db", f"{NAME}.json"]


def test_add_fails_if_the_disk_fails(
    store: LocalStore, directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def link(*paths: object) -> None:
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    monkeypatch.setattr(os, "link", link)
    with (
        workspace(directory) as work,
        pytest.raises(OpsError, match="Input/output error"),
    ):
        store.add(put(work / "snapshot.db", DATA), manifest(DATA), no_progress)
    assert names(directory) == []


def test_manifests_ignores_files_that_disappear(
    store: LocalStore, directory: Path, source: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A concurrent run renames its temporary files when it finishes."""
    good = store.add(source, manifest(DATA), no_progress)
    parts = [put(directory / name, b"") for name in (".a.part", "z.part")]
    scan = os.scandir

    @contextmanager
    def gone(path: Path) -> Iterator[list[os.DirEntry[str]]]:
        with scan(path) as entries:
            listing = sorted(entries, key=lambda entry: entry.name)
        for part in parts:
            part.unlink()
        yield listing

    monkeypatch.setattr(os, "scandir", gone)
    assert store.manifests() == [good]


def test_missing_directory_is_an_empty_store(
    store: LocalStore, directory: Path
) -> None:
    assert store.manifests() == []
    assert not directory.exists()


def test_store_path_that_is_a_file_is_reported(tmp_path: Path) -> None:
    store = LocalStore(put(tmp_path / "file", b""))
    with pytest.raises(OpsError, match="file: cannot be read: Not a directory"):
        store.manifests()


SHORT, LONG, CHANGED = DATA[:-1], DATA + b"x", DATA[:-1] + b"X"


# A file in a workspace was verified just before, so only its size is checked.
@pytest.mark.parametrize(
    ("place", "data"),
    [
        ("backups", SHORT),
        ("backups", LONG),
        ("other", SHORT),
        ("other", LONG),
        ("other", CHANGED),
        ("other", b""),
    ],
)
def test_add_refuses_a_file_that_differs_from_the_manifest(
    store: LocalStore, directory: Path, tmp_path: Path, place: str, data: bytes
) -> None:
    with workspace(tmp_path / place) as work, pytest.raises(OpsError):
        store.add(put(work / "snapshot", data), manifest(DATA), no_progress)
    assert names(directory) == []


def test_a_full_disk_leaves_no_files(
    store: LocalStore, directory: Path, source: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    good = store.add(source, manifest(DATA, age=timedelta(days=1)), no_progress)
    before = names(directory)

    def full(handle: int) -> None:
        raise OSError(28, "No space left on device")

    with (
        monkeypatch.context() as patch,
        pytest.raises(OpsError, match="No space left on device"),
    ):
        patch.setattr(stores.os, "fsync", full)
        store.add(source, manifest(DATA), no_progress)
    assert names(directory) == before
    assert store.manifests() == [good]


def test_add_reads_the_copy_back(
    store: LocalStore, directory: Path, source: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def rot(handle: int, *rest: int) -> None:
        os.pwrite(handle, bytes([DATA[5] ^ 1]), 5)

    monkeypatch.setattr(stores.os, "posix_fadvise", rot)
    with pytest.raises(
        OpsError, match="the backup read back differs from what was written"
    ):
        store.add(source, manifest(DATA), no_progress)
    assert names(directory) == []


class Killed(BaseException):
    """A simulated power failure."""


def die_at(patch: pytest.MonkeyPatch, step: int) -> None:
    """Kill the run after ``step`` renames or syncs, without any cleanup."""
    left = [step]

    def counted(call: Callable[..., object]) -> Callable[..., object]:
        def wrapper(*given: object, **named: object) -> object:
            if not left[0]:
                raise Killed
            left[0] -= 1
            return call(*given, **named)

        return wrapper

    patch.setattr(Path, "replace", counted(Path.replace))
    patch.setattr(stores.os, "fsync", counted(os.fsync))
    patch.setattr(LocalStore, "_delete_unfinished", lambda self: None)


@pytest.mark.parametrize("step", range(6))
def test_a_killed_run_leaves_a_complete_backup_or_none(
    store: LocalStore,
    directory: Path,
    source: Path,
    step: int,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The next run deletes the incomplete files."""
    store.add(source, manifest(DATA, age=timedelta(days=2)), no_progress)
    killed = manifest(DATA, age=timedelta(days=1))
    with monkeypatch.context() as patch:
        die_at(patch, step)
        with suppress(Killed):
            store.add(source, killed, no_progress)
    whole = killed in store.manifests()
    assert whole == (step >= 4)
    store.add(source, manifest(DATA), no_progress)
    assert len(store.manifests()) == 3 - (not whole)
    assert store.damaged == []
    assert len(names(directory)) == 2 * len(store.manifests())


def test_fetch_finds_damage(store: LocalStore, directory: Path, source: Path) -> None:
    stored = store.add(source, manifest(DATA), no_progress)
    target = directory.parent / "x.db"
    for data, said in {
        DATA[:-1] + b"X": "damaged: SHA-256 is ",
        DATA[:-1]: f"size is {len(DATA) - 1} bytes, expected {len(DATA)}",
    }.items():
        put(directory / stored.file, data)
        with pytest.raises(OpsError, match=f"{stored.file}: {said}"):
            store.fetch(stored, target, no_progress)
        assert names(directory.parent) == ["backups", "snapshot"]
    (directory / stored.file).unlink()
    with pytest.raises(OpsError, match=r"cannot be read: No such file"):
        store.fetch(stored, target, no_progress)


def test_manifests_reports_incomplete_backups(
    store: LocalStore, directory: Path, source: Path
) -> None:
    good = store.add(source, manifest(DATA), no_progress)
    other = manifest(DATA, age=timedelta(days=1))
    files = {
        "short": (manifest(DATA, revision=1), DATA[:9]),
        "gone": (manifest(DATA, revision=2), None),
    }
    for known, data in files.values():
        put(directory / f"{known.name}.json", known.dump())
        if data is not None:
            put(directory / known.file, data)
    put(directory / other.file, DATA)
    put(directory / "prod-20261122T200000Z-r4.json", b"{}")
    put(directory / "prod-20261122T200000Z-r5.json", other.dump())
    put(directory / "prod-20261122T200000Z-r6.json", bytes(2 << 20))
    for name in (
        "notes.txt",
        "other.json",
        "snapshot.db",
        ".work-1",
        "prod-20261122T200000Z-r9.json.old",
    ):
        put(directory / name, b"mine")
    (directory / "prod-20261122T200000Z-r7.json").mkdir()
    before = names(directory)
    assert store.manifests() == [good]
    assert [line.partition(": ")[0] for line in store.damaged] == [
        other.file,
        "prod-20261122T200000Z-r1.db",
        "prod-20261122T200000Z-r2.json",
        "prod-20261122T200000Z-r4.json",
        "prod-20261122T200000Z-r5.json",
        "prod-20261122T200000Z-r6.json",
    ]
    store.remove(good)
    assert names(directory) == [name for name in before if not name.startswith(NAME)]


def test_add_waits_for_another_run(
    store: LocalStore, directory: Path, source: Path, clock: FakeClock
) -> None:
    with ExitStack() as other:
        directory.mkdir(exist_ok=True)
        other.enter_context(atomic_file.locked(directory))
        clock.on_sleep = lambda seconds: other.close()
        store.add(source, manifest(DATA), no_progress)
    assert len(store.manifests()) == 1


def test_only_one_run_writes_at_a_time(
    store: LocalStore, directory: Path, source: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("etcdops.recovery.store.local.LOCK_TIMEOUT", 0.2)
    stored = store.add(source, manifest(DATA), no_progress)
    with atomic_file.locked(directory):
        for change in (
            lambda: store.remove(stored),
            lambda: store.add(source, manifest(DATA, revision=9), no_progress),
        ):
            with pytest.raises(Refused, match="another run is writing here"):
                change()
        assert store.manifests() == [stored]


def test_concurrently_deleted_or_completed_backup_is_not_damaged(
    store: LocalStore, directory: Path, source: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    old, kept = (
        store.add(source, manifest(DATA, age=timedelta(days=days)), no_progress)
        for days in (2, 1)
    )
    new = manifest(DATA)
    put(directory / new.file, DATA)
    read = LocalStore.read

    def read_late(self: LocalStore, name: str) -> Iterator[bytes]:
        """After the listing, delete one backup and add the manifest of another."""
        put(directory / f"{new.name}.json", new.dump())
        LocalStore(directory).remove(old)
        return read(self, name)

    monkeypatch.setattr(LocalStore, "read", read_late)
    assert store.manifests() == [new, kept]
    assert store.damaged == []


def test_remove_waits_for_another_run(
    store: LocalStore, directory: Path, source: Path
) -> None:
    stored = store.add(source, manifest(DATA), no_progress)
    with ThreadPoolExecutor() as pool:
        with atomic_file.locked(directory):
            removing = pool.submit(store.remove, stored)
            with pytest.raises(TimeoutError):
                removing.result(0.3)
        removing.result(60)
    assert names(directory) == []


def test_a_workspace_is_private_and_deleted(directory: Path) -> None:
    killed = directory / ".work-killed"
    killed.mkdir(parents=True)
    put(killed / "snapshot.db", DATA)
    with workspace(directory) as alive, workspace(directory) as work:
        assert not killed.exists()
        assert alive.is_dir()
        assert work.stat().st_mode & 0o777 == 0o700
        put(work / "x", DATA)
    assert names(directory) == []


def test_unencrypted_snapshot_is_never_put_in_an_encrypted_store(
    tmp_path: Path,
) -> None:
    """Others may be able to read the store, for example on a network share."""
    age = {
        "recipients": ["age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"]
    }
    killed = tmp_path / "share/.work-killed"
    for settings, place in (({}, "share"), ({"age": age}, ".etcdops/work")):
        killed.mkdir(parents=True, exist_ok=True)
        with workspace_for(config(tmp_path, dir="share", **settings)) as work:
            assert work.parent == tmp_path / place
            assert not killed.exists()


def test_workspace_deleted_before_it_is_locked_is_recreated(
    directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The other run mistakes the unlocked workspace for a killed run's leftover."""
    make, made = tempfile.mkdtemp, list[str]()

    def make_slowly(**where: Any) -> str:
        own = make(**where)
        made.append(own)
        if len(made) == 1:
            with workspace(directory):
                pass
        return own

    monkeypatch.setattr("tempfile.mkdtemp", make_slowly)
    with workspace(directory) as work:
        put(work / "x", DATA)
    assert len(made) == 3
    assert names(directory) == []


def test_open_store_uses_backup_dir(tmp_path: Path, source: Path) -> None:
    with open_store(config(tmp_path, dir="b/c")) as store:
        assert store.where == str(tmp_path / "b/c")
        stored: Manifest = store.add(source, manifest(DATA), no_progress)
        assert store.manifests() == [stored]
    shutil.rmtree(tmp_path / "b")


SNAPSHOTS = [f"{NAME}.db", f"{NAME}.db.age", f"{NAME}.db.gz"]


@pytest.mark.parametrize(
    ("part", "kept"),
    [
        (f".{NAME}.json.part", [f"{NAME}.db.gz"]),
        (f".{NAME}.db.part", SNAPSHOTS),
        (".notes.json.part", [".notes.json.part", *SNAPSHOTS]),
        (f"{NAME}.json.part", [*SNAPSHOTS, f"{NAME}.json.part"]),
    ],
)
def test_only_an_unfinished_manifest_condemns_its_snapshot(
    store: LocalStore, directory: Path, part: str, kept: list[str]
) -> None:
    directory.mkdir(exist_ok=True)
    for name in (part, *SNAPSHOTS):
        (directory / name).touch()
    store._delete_unfinished()
    assert sorted(os.listdir(directory)) == kept


def test_snapshot_with_a_final_manifest_survives_a_leftover_part(
    store: LocalStore, directory: Path
) -> None:
    directory.mkdir(exist_ok=True)
    for name in (f".{NAME}.json.part", f"{NAME}.json", *SNAPSHOTS):
        (directory / name).touch()
    store._delete_unfinished()
    assert sorted(os.listdir(directory)) == [*SNAPSHOTS, f"{NAME}.json"]


@pytest.mark.parametrize("has_snapshot", [False, True])
def test_unfinished_manifest_condemns_the_file_that_it_names(
    store: LocalStore,
    directory: Path,
    monkeypatch: pytest.MonkeyPatch,
    has_snapshot: bool,
) -> None:
    directory.mkdir(exist_ok=True)
    parts = [directory / name for name in (".a.part", f".{NAME}.json.part")]
    for path in (*parts, *[directory / f"{NAME}.db.gz"] * has_snapshot):
        path.touch()
    named = Mock(document=f"{NAME}.json", file=f"{NAME}.db.gz")
    vanished = directory / f".{NAME}.db.part"
    monkeypatch.setattr(stores, "Manifest", Mock(read={parts[1]: named}.get))
    monkeypatch.setattr(Path, "glob", lambda *_: [*parts, vanished])
    store._delete_unfinished()
    assert os.listdir(directory) == [".a.part"]


def test_share_that_rejects_chmod_works_as_a_store(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def reject(*_: object, **__: object) -> None:
        raise PermissionError(errno.EPERM, "Operation not permitted")

    for name in ("chmod", "fchmod"):
        monkeypatch.setattr(os, name, reject)
    directory = tmp_path / "nas/etcd"
    store = LocalStore(directory)
    with workspace(directory) as work:
        with create_private(work / "snapshot.db") as snapshot:
            snapshot.write(b"keys")
        stored = store.add(work / "snapshot.db", manifest(b"keys"), no_progress)
    store.put("log/a.gz", b"a")
    assert store.manifests() == [stored]
    assert (directory / stored.file).stat().st_mode & 0o777 == 0o600
    with pytest.raises(OpsError, match="Operation not permitted"):
        create_secret_dir(tmp_path / "pki")
