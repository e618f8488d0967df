"""A task lists the store once, unless it has written to it since."""

from collections import Counter
from pathlib import Path
from unittest.mock import Mock

import pytest

from etcdops.recovery.execution.restored_snapshot import latest_in_store
from etcdops.recovery.repository.find import open_backups
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.snapshots.snapshot_ref import Latest
from etcdops.recovery.store.factory import open_store
from etcdops.recovery.store.local import LocalStore
from etcdops.tasks.backup.list_backups import list_
from etcdops.tasks.backup.prune import prune
from etcdops.tasks.status.collect import collect_situation
from tests.support.recordings import snapshots

ONCE = {"": 1, "log": 1, "timelines": 1}


@pytest.fixture
def listings(monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    """A count of how often each directory of the store was listed."""
    counted: Counter[str] = Counter()
    files = LocalStore.files

    def count(store: LocalStore, directory: str = ""):
        counted[directory] += 1
        return files(store, directory)

    monkeypatch.setattr(LocalStore, "files", count)
    return counted


@pytest.fixture
def run(tmp_path: Path, fake_hosts):
    run = fake_hosts.run(snapshots.config(tmp_path))
    data = snapshots.content("3.6.16")
    source = snapshots.put(tmp_path / "source", data)
    manifest = snapshots.manifest(data, members=snapshots.info().members)
    with open_store(run.config) as store:
        store.add(source, manifest, snapshots.no_progress)
    return run


def find_latest(run) -> None:
    with open_backups(run) as backups:
        latest_in_store(backups, Latest())
        backups.repository.health()


@pytest.mark.parametrize("task", [find_latest, collect_situation, list_, prune])
def test_a_task_that_does_not_write_lists_once(run, listings, task) -> None:
    task(run)
    assert listings in (ONCE, ONCE | {"folder": 1})


def test_listing_is_refreshed_after_a_write(run) -> None:
    repository = Repository(run)
    (backup,) = repository.catalog().own_backups
    with repository.writing() as store:
        store.remove(backup)
    assert repository.catalog().own_backups == []


@pytest.fixture
def unlistable_archive(run) -> None:
    (run.config.resolve(run.config.backup.dir) / "log").write_text("not a directory")


@pytest.mark.usefixtures("unlistable_archive")
def test_a_backup_is_found_although_the_archive_cannot_be_listed(run) -> None:
    repository = Repository(run, is_optional=True)
    repository.catalog()
    assert repository.failure
    assert len(repository.manifests()) == 1


@pytest.mark.usefixtures("unlistable_archive")
@pytest.mark.parametrize(
    ("id_", "way"),
    [("", "snapshot.list"), ("c1", "restore latest --timeline=c1 --dry-run")],
)
def test_hint_for_later_writes_still_applies_after_the_restore(run, id_, way) -> None:
    run.ui = Mock()
    Repository(run, id_, is_optional=True).catalog()
    assert run.ui.warn.call_args.args[0].endswith(
        f"check for later writes: `inv {way}`"
    )
