"""Behavior that all stores must share, tested against real servers."""

import errno
import os
import signal
import stat
from datetime import timedelta
from pathlib import Path
from typing import TYPE_CHECKING
from unittest.mock import patch

import pytest

from etcdops.errors import HostError, OpsError
from etcdops.recovery.store.encrypted import EncryptedStore
from tests.support.recordings.snapshots import NOW, make, no_progress

if TYPE_CHECKING:
    from tests.stores.store_location import StoreLocation

STRANGERS = (
    "README",
    "prod.db",
    "dump-20261122.sql",
    "prod-20261122T200000Z-r36.db.bak",
    "notes.json",
)
OTHERS = {"taken": NOW + timedelta(hours=1), "revision": 9}


def names(place: StoreLocation) -> set[str]:
    """Return the file names in the store's directory, except .gitignore.

    The directory may be missing, because rclone deletes it with its last object.
    """
    return (
        {path.name for path in place.directory.iterdir()} - {".gitignore"}
        if place.directory.exists()
        else set()
    )


def large_size(place: StoreLocation) -> int:
    """Return a snapshot size that takes several chunks to process, in bytes.

    A plain store needs enough for a multipart upload and several SFTP read-ahead
    windows. A wrapper leaves the transfer to a plain store, and gzip is slow.
    """
    return 2_500_003 if isinstance(place.store, EncryptedStore) else 20_000_003


def test_add_list_and_fetch(place: StoreLocation, tmp_path: Path) -> None:
    assert place.store.manifests() == []
    source, target = tmp_path / "source", tmp_path / "target"
    manifest, seen = make(source, large_size(place)), []
    added = place.store.add(
        source, manifest, lambda name, done, total: seen.append((name, done, total))
    )
    assert seen[-1][0] == manifest.name
    assert seen[-1][1] == seen[-1][2] >= manifest.size
    (listed,) = place.store.manifests()
    assert added == listed
    changed = set()
    if listed.compressed or listed.encrypted:
        changed = {
            "compressed",
            "encrypted",
            "recipients",
            "stored_size",
            "stored_sha256",
        }
    assert listed.model_dump(exclude=changed) == manifest.model_dump(exclude=changed)
    assert names(place) == {f"{manifest.name}.json", listed.file}
    assert (place.directory / listed.file).stat().st_size == listed.stored_size
    place.store.fetch(listed, target, no_progress)
    assert target.read_bytes() == source.read_bytes()
    assert stat.S_IMODE(target.stat().st_mode) == 0o600
    assert not [path.name for path in tmp_path.iterdir() if path.name.startswith(".")]


def test_store_reports_its_size(place: StoreLocation, tmp_path: Path) -> None:
    place.store.add(tmp_path / "one", make(tmp_path / "one", 100), no_progress)
    assert place.store.exists()
    on_disk = [(place.directory / name).stat().st_size for name in place.store.files()]
    assert place.store.size_of("") == sum(on_disk) > 0


def test_a_second_listing_downloads_nothing(
    place: StoreLocation, tmp_path: Path
) -> None:
    store = place.store
    added = store.add(tmp_path / "one", make(tmp_path / "one", 100), no_progress)
    store.manifests()
    with (
        patch.object(store, "read", side_effect=AssertionError),
        patch.object(store, "prefetch", wraps=store.prefetch) as prefetch,
    ):
        assert store.manifests() == [added]
    prefetch.assert_not_called()


def test_listing_is_newest_first_and_remove_deletes_one_backup(
    place: StoreLocation, tmp_path: Path
) -> None:
    first, second = make(tmp_path / "one", 100), make(tmp_path / "two", 200, **OTHERS)
    place.store.add(tmp_path / "one", first, no_progress)
    place.store.add(tmp_path / "two", second, no_progress)
    newest, oldest = place.store.manifests()
    assert [newest.name, oldest.name] == [second.name, first.name]
    place.store.remove(newest)
    place.store.remove(newest)
    assert place.store.manifests() == [oldest]
    assert names(place) == {oldest.file, f"{oldest.name}.json"}


def test_other_files_are_neither_listed_nor_deleted(
    place: StoreLocation, tmp_path: Path
) -> None:
    place.directory.mkdir(exist_ok=True, mode=0o700)
    for name in STRANGERS:
        (place.directory / name).write_bytes(b"theirs")
    (place.directory / "prod-20261122T200000Z-r36.db.d").mkdir()
    (place.directory / "prod-20261122T200000Z-r36.db.d" / "file").write_bytes(b"theirs")
    before = names(place)
    manifest = make(tmp_path / "source", 100)
    place.store.add(tmp_path / "source", manifest, no_progress)
    (listed,) = place.store.manifests()
    assert place.store.damaged == []
    place.store.remove(listed)
    assert names(place) == before
    assert all((place.directory / name).read_bytes() == b"theirs" for name in STRANGERS)


def test_fetch_of_a_damaged_file_leaves_nothing(
    place: StoreLocation, tmp_path: Path
) -> None:
    place.store.add(tmp_path / "source", make(tmp_path / "source"), no_progress)
    (listed,) = place.store.manifests()
    file = place.directory / listed.file
    data = bytearray(file.read_bytes())
    data[150_000] ^= 1
    # A loop instead of parameters, so that each server is started only once.
    for harm, damage_file in {
        "a flipped bit": lambda: file.write_bytes(data),
        "truncated": lambda: file.write_bytes(data[:-1]),
        "missing": file.unlink,
    }.items():
        damage_file()
        with pytest.raises(OpsError) as caught:
            place.store.fetch(listed, tmp_path / "target", no_progress)
        assert "\n" not in str(caught.value), harm
        assert caught.value.hint, harm
        assert [*tmp_path.glob("*target*")] == [], harm
        is_listed = harm == "a flipped bit"
        assert place.store.manifests() == ([listed] if is_listed else []), harm
        assert len(place.store.damaged) == (0 if is_listed else 1), harm


@pytest.mark.parametrize("place", ["folder", "s3", "sftp"], indirect=True)
def test_a_file_that_differs_from_its_manifest_is_not_stored(
    place: StoreLocation, tmp_path: Path
) -> None:
    manifest = make(tmp_path / "source")
    for wrong in ({"stored_sha256": "0" * 64}, {"stored_size": manifest.size + 1}):
        with pytest.raises(OpsError):
            place.store.add(
                tmp_path / "source", manifest.model_copy(update=wrong), no_progress
            )
        assert place.store.manifests() == place.store.damaged == []
        assert names(place) == set()


def test_backups_taken_in_the_same_second_are_both_kept(
    place: StoreLocation, tmp_path: Path
) -> None:
    """The names differ only in their random digits."""
    mine, theirs = (
        make(tmp_path / "mine", digits="0001"),
        make(tmp_path / "theirs", 100, digits="0002"),
    )
    stored = [place.store.add(tmp_path / "mine", mine, no_progress)]
    stored.append(place.store.add(tmp_path / "theirs", theirs, no_progress))
    assert {manifest.name for manifest in place.store.manifests()} == {
        mine.name,
        theirs.name,
    }
    for source, manifest in zip(("mine", "theirs"), stored, strict=True):
        place.store.fetch(manifest, tmp_path / f"{source}-again", no_progress)
        assert (tmp_path / f"{source}-again").read_bytes() == (
            tmp_path / source
        ).read_bytes()


@pytest.mark.exhaustive
def test_ctrl_c_leaves_no_incomplete_file(place: StoreLocation, tmp_path: Path) -> None:
    def interrupt(name: str, done: int, total: int) -> None:
        # boto3 reports progress from another thread.
        signal.raise_signal(signal.SIGINT)

    # The upload must still be running when the signal arrives, so use several parts.
    is_s3 = place.store.where.startswith("s3:")
    manifest = make(tmp_path / "source", 20_000_000 if is_s3 else large_size(place))
    with pytest.raises(KeyboardInterrupt):
        place.store.add(tmp_path / "source", manifest, interrupt)
    assert place.store.manifests() == place.store.damaged == []
    assert names(place) == set()
    place.store.add(tmp_path / "source", manifest, no_progress)
    (listed,) = place.store.manifests()
    with pytest.raises(KeyboardInterrupt):
        place.store.fetch(listed, tmp_path / "target", interrupt)
    assert [path.name for path in tmp_path.iterdir() if "target" in path.name] == []


def test_plain_files_can_be_managed_in_a_subdirectory(
    place: StoreLocation, tmp_path: Path
) -> None:
    """The WAL archive uses these operations. Its files are not listed as backups."""
    store = place.store
    assert store.files("log") == {}
    source = tmp_path / "source"
    backup = store.add(source, make(source), no_progress)
    for name in ("log/a.gz", "log/a.gz", "log/b.gz"):  # two runs may store one file
        store.put(name, b"abc")
    assert store.files("log") == {"a.gz": 3, "b.gz": 3}
    assert b"".join(store.read("log/a.gz")) == b"abc"
    assert (store.manifests(), store.damaged) == ([backup], [])
    store.delete("log/a.gz")
    store.delete("log/a.gz")
    assert store.files("log") == {"b.gz": 3}
    store.put("log/b.gz", b"abcd")  # as if a crash had truncated the first write
    assert store.files("log") == {"b.gz": 4}


@pytest.mark.parametrize("place", ["folder"], indirect=True)
def test_network_share_failure_is_not_treated_as_damage(
    place: StoreLocation, tmp_path: Path
) -> None:
    place.store.add(tmp_path / "source", make(tmp_path / "source"), no_progress)
    stale = OSError(errno.ESTALE, "Stale file handle")
    with patch.object(Path, "open", side_effect=stale), pytest.raises(HostError):
        place.store.manifests()


def test_upload_never_replaces_an_intact_backup(
    place: StoreLocation, tmp_path: Path
) -> None:
    """A repeated upload could fail halfway, and age is not deterministic."""
    store = place.store
    manifest = make(tmp_path / "one", 100)
    added = store.add(tmp_path / "one", manifest, no_progress)
    before = {name: (place.directory / name).read_bytes() for name in names(place)}
    with pytest.raises(OpsError, match="already contains"):
        store.add(tmp_path / "one", manifest, no_progress)
    assert {
        name: (place.directory / name).read_bytes() for name in names(place)
    } == before
    assert store.manifests() == [added]


@pytest.mark.parametrize("part", ["file", "document"])
def test_upload_replaces_a_damaged_backup_of_the_same_name(
    place: StoreLocation, tmp_path: Path, part: str
) -> None:
    store = place.store
    source = tmp_path / "one"
    manifest = make(source, 100)
    added = store.add(source, manifest, no_progress)
    os.truncate(place.directory / getattr(added, part), 9)
    assert store.manifests() == []
    store.add(source, manifest, no_progress)
    (listed,) = store.manifests()
    store.fetch(listed, tmp_path / "target", no_progress)
    assert (tmp_path / "target").read_bytes() == source.read_bytes()
    assert names(place) == {listed.file, listed.document}
