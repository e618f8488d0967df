"""Every store's writes, after a late interruption and beyond its internal limits."""

import random
from pathlib import Path

import pytest
from paramiko import SFTPClient, sftp

from etcdops.atomic_file import CHUNK_SIZE
from etcdops.errors import OpsError
from etcdops.recovery.store import store as store_module
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.store import ReadAhead
from tests.stores.store_location import StoreLocation
from tests.support.recordings.snapshots import make, no_progress

SFTP = pytest.param("sftp", marks=pytest.mark.sshd)
each_backend = pytest.mark.parametrize("place", ["folder", "s3", SFTP], indirect=True)


def add(place: StoreLocation, directory: Path, revision: int = 1) -> Manifest:
    source = directory / "source"
    return place.store.add(source, make(source, 100, revision=revision), no_progress)


def test_upload_that_was_killed_before_its_manifest_can_be_repeated(
    place: StoreLocation, tmp_path: Path
) -> None:
    """The snapshot that it left has the right name and size, but proves nothing."""
    first = add(place, tmp_path)
    place.store.delete(first.document)
    (place.directory / first.file).write_bytes(bytes(first.stored_size))
    second = add(place, tmp_path)
    assert place.store.manifests() == [second]
    place.store.fetch(second, tmp_path / "target", no_progress)
    assert (tmp_path / "target").read_bytes() == (tmp_path / "source").read_bytes()


@each_backend
def test_operations_cover_every_batch(
    place: StoreLocation, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = place.store
    store.batch_size = 2
    monkeypatch.setattr(store_module, "BATCH_BYTES", 100_000)
    kept, *expired = (add(place, tmp_path, revision) for revision in range(1, 7))
    assert len(store.manifests()) == 6
    sizes = {f"log/{size}": size for size in (1, 32_768, 65_537, 100_001, 2)}
    files = {name: random.Random(name).randbytes(sizes[name]) for name in sizes}
    for name, content in files.items():
        store.put(name, content)
    reader = ReadAhead(store, sizes)
    assert {name: reader.read(name) for name in files} == files

    for _ in ("the first run", "its repetition"):
        store.delete(*files)
        assert list(store.remove_each(expired)) == expired
        assert store.files("log") == {}
        assert store.files().keys() - {".gitignore"} == {kept.file, kept.document}


@each_backend
def test_listing_covers_every_page(
    place: StoreLocation, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A page has 1,000 names in S3, and 100 in OpenSSH."""
    monkeypatch.setattr("etcdops.remote.ssh.sftp.LISTING_PAGES", 2)
    names = {f"{number}.gz" for number in range(1001)}
    (place.directory / "log").mkdir(parents=True)
    for name in names:
        (place.directory / "log" / name).touch()
    assert place.store.files("log").keys() == names


def test_fetch_detects_one_flipped_bit_at_either_end(
    place: StoreLocation, tmp_path: Path
) -> None:
    source = tmp_path / "source"
    backup = place.store.add(source, make(source, CHUNK_SIZE + 1), no_progress)
    file = place.directory / backup.file
    intact = file.read_bytes()
    for position in (4, -1):  # gzip itself ignores byte 4, which is a timestamp
        damaged = bytearray(intact)
        damaged[position] ^= 1
        file.write_bytes(damaged)
        with pytest.raises(OpsError, match="damaged"):
            place.store.fetch(backup, tmp_path / "target", no_progress)


@pytest.mark.parametrize("place", [SFTP], indirect=True)
def test_sftp_syncs_each_change_before_it_makes_the_next(
    place: StoreLocation, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """tests/unit/contracts checks the same rule for a local store."""
    names = {
        sftp.CMD_MKDIR: "mkdir",
        sftp.CMD_WRITE: "write",
        sftp.CMD_RENAME: "rename",
        "posix-rename@openssh.com": "replace",
        "fsync@openssh.com": "sync",
    }
    requests = []
    send = SFTPClient._async_request

    def record(client, file, kind, *arguments):
        if name := names.get(arguments[0] if kind == sftp.CMD_EXTENDED else kind):
            requests.append(name)
        return send(client, file, kind, *arguments)

    monkeypatch.setattr(SFTPClient, "_async_request", record)
    add(place, tmp_path)
    place.store.put("log/a", b"truncated")
    place.store.put("log/a", b"written again")
    changes = requests[::2]
    assert set(changes) == {"mkdir", "write", "rename", "replace"}
    assert requests[1::2] == ["sync"] * len(changes)
