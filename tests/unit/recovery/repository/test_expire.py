"""Deleting from a real folder store what retention does not keep."""

from __future__ import annotations

from pathlib import Path

import pytest

from etcdops.recovery.store.manifest import Manifest
from etcdops.tasks.backup.prune import prune
from tests.stores.made_up_archive import Archive
from tests.unit.stored_log import ID


@pytest.fixture
def archive(tmp_path: Path) -> Archive:
    return Archive(tmp_path, {"continuous": {"keep": "2h"}})


@pytest.fixture
def successor(archive: Archive) -> Manifest:
    """The backup that makes the entries 2 and 3 expire. No backup expires."""
    archive.back_up(9)
    archive.write(8)
    backup = archive.back_up(6)
    archive.write(5, 0)
    return backup


def test_old_segments_expire(archive: Archive, successor: Manifest) -> None:
    prune(archive.run, ID, keep=2)
    assert archive.stored_entries() == {4, 5, 6, 7}


def test_old_segments_stay_if_the_backup_after_them_is_damaged(
    archive: Archive, successor: Manifest, capsys: pytest.CaptureFixture[str]
) -> None:
    file = archive.folder / "backups" / successor.file
    file.write_bytes(bytes(file.stat().st_size))
    prune(archive.run, ID, keep=2)
    assert archive.stored_entries() == {2, 3, 4, 5, 6, 7}
    assert (
        f"nothing old is deleted from the store: {file.name}" in capsys.readouterr().err
    )
