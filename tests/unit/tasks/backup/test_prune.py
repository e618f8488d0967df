"""Which backups snapshot.prune deletes, depending on --keep and backup.keep."""

from datetime import timedelta
from pathlib import Path

import pytest

from etcdops.errors import UsageError
from etcdops.recovery.store.local import LocalStore
from etcdops.recovery.store.retention_settings import RetentionSettings
from etcdops.remote.runs.run import Run
from etcdops.tasks.backup.prune import prune
from tests.support.builders.wal_archives import at
from tests.support.recordings import snapshots


class Project:
    """A project directory that keeps two backups, and its store."""

    def __init__(self, directory: Path) -> None:
        self.run = Run(directory / "config.yaml")
        self.run.config = snapshots.config(directory, dir="store", keep={"last": 2})
        self.run.now = lambda: snapshots.NOW
        self._store = LocalStore(directory / "store")
        self._source = directory / "snapshot"

    def add(self, *hours_ago: int, **known) -> list[str]:
        names = []
        for hours in hours_ago:
            fields = {"cluster_id": "a", "members": at("192.0.2.1"), **known}
            age = timedelta(hours=hours)
            manifest = snapshots.make(self._source, 10, age=age, **fields)
            names.append(
                self._store.add(self._source, manifest, snapshots.no_progress).name
            )
        return names

    @property
    def stored(self) -> set[str]:
        return {manifest.name for manifest in self._store.manifests()}


@pytest.fixture
def project(tmp_path: Path) -> Project:
    return Project(tmp_path)


@pytest.mark.parametrize(
    ("options", "others_keep", "kept"),
    [
        ({}, 2, 2),
        ({}, 3, 3),
        ({"keep": 1}, 2, 1),
        ({"keep": 3}, 2, 3),
        ({"keep": 2}, 3, 2),
    ],
)
def test_keep_flag_overrides_the_settings_of_every_project_directory(
    project: Project, tmp_path: Path, options, others_keep: int, kept: int
) -> None:
    other = snapshots.config(tmp_path / "other", keep={"last": others_keep})
    names = project.add(1, 2, 3, 4, retention=RetentionSettings.of(other))
    prune(project.run, **options)
    assert project.stored == {*names[:kept]}


def test_negative_keep_is_a_usage_error(project: Project) -> None:
    with pytest.raises(UsageError):
        prune(project.run, keep=-1)


@pytest.mark.parametrize(("id_", "kept"), [("a", 2), ("b", 3)])
def test_backups_from_other_addresses_are_deleted_only_with_their_cluster_id(
    project: Project, id_: str, kept: int
) -> None:
    names = project.add(1, 2, 3, members=at("198.51.100.1"))
    prune(project.run, id_)
    assert project.stored == {*names[:kept]}


@pytest.mark.parametrize(("dry_run", "verb"), [(False, "deleted"), (True, "would")])
def test_each_ordinary_backup_of_the_cluster_is_reported_once(
    project: Project, capsys, dry_run: bool, verb: str
) -> None:
    *kept, old = project.add(1, 2, 3)
    others = [*project.add(8, purpose="rescue"), *project.add(9, cluster="prod-eu")]
    project.run.dry_run = dry_run
    prune(project.run)
    assert [line.split()[:2] for line in capsys.readouterr().out.splitlines()] == [
        [old, verb],
        *([name, "kept:"] for name in kept),
    ]
    assert project.stored == {*kept, *others, *([old] if dry_run else [])}
