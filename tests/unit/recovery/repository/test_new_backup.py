"""What a new backup records about the store, while the archiver writes to it."""

from collections.abc import Callable
from pathlib import Path

import pytest

from etcdops.recovery.repository import new_backup
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.runs.run import Run
from etcdops.tasks.backup.backup import backup
from tests.stores.made_up_archive import Archive
from tests.support.builders.wal_archives import ID, base
from tests.support.fakes.fleet import PresetFleet
from tests.support.recordings.snapshots import put


def backup_for_another_task(run: Run) -> None:
    new_backup.backup_without_pruning(run, {}, Repository(run))


@pytest.mark.parametrize("back_up", [backup, backup_for_another_task])
def test_store_is_listed_before_the_snapshot_is_taken(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, back_up: Callable[[Run], None]
) -> None:
    """A backup that is behind its ``stored_revision`` would look like a rollback."""
    archive = Archive(tmp_path, {})
    archive.back_up(3)
    archive.write(2)
    stored_before = archive.health().catalog.timeline(ID).stored_revision

    def snapshot_while_archiving(run: Run, views: object, path: Path) -> Manifest:
        put(path, b"keys")
        manifest = base(archive.entry, 1, data=b"keys")
        archive.write(0)
        return manifest

    monkeypatch.setattr(new_backup, "snapshot_cluster", snapshot_while_archiving)
    run = archive.run
    run._fleet = PresetFleet({})
    back_up(run)
    assert archive.health().catalog.timeline(ID).stored_revision > stored_before
    assert Repository(run).manifests()[0].stored_revision == stored_before
