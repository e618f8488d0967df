"""Which downloads from a store are kept."""

from pathlib import Path
from unittest.mock import Mock, call

import pytest

from etcdops.errors import OpsError
from etcdops.recovery.store.store import Store
from tests.support.recordings.snapshots import manifest, no_progress

BACKUP = manifest(b"snapshot")


def store_with(*chunks: bytes) -> Mock:
    return Mock(read={BACKUP.file: chunks}.get)


def test_intact_download_is_kept(tmp_path: Path) -> None:
    progress = Mock()
    Store.fetch(store_with(b"snaps", b"hot"), BACKUP, tmp_path / "a.db", progress)
    assert (tmp_path / "a.db").read_bytes() == b"snapshot"
    assert progress.mock_calls == [call(BACKUP.name, 5, 8), call(BACKUP.name, 8, 8)]


@pytest.mark.parametrize("data", [b"", b"snap", b"snapshots", b"SNAPSHOT"], ids=repr)
def test_damaged_download_is_deleted(tmp_path: Path, data: bytes) -> None:
    with pytest.raises(OpsError, match=f"{BACKUP.file}: .*expected"):
        Store.fetch(store_with(data), BACKUP, tmp_path / "a.db", no_progress)
    assert not [*tmp_path.iterdir()]


def test_interrupted_download_is_deleted(tmp_path: Path) -> None:
    interrupt = Mock(side_effect=KeyboardInterrupt)
    with pytest.raises(KeyboardInterrupt):
        Store.fetch(store_with(b"snap"), BACKUP, tmp_path / "a.db", interrupt)
    assert not [*tmp_path.iterdir()]


def test_cleanup_does_not_hide_why_the_file_could_not_be_created(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    create = Mock(side_effect=OSError("read-only"))
    monkeypatch.setattr("etcdops.recovery.store.store.create_private", create)
    with pytest.raises(OpsError, match=r"a\.db: .*read-only"):
        Store.fetch(store_with(), BACKUP, tmp_path / "a.db", no_progress)
