"""What the maintenance of the WAL archive bundles and deletes."""

from contextlib import nullcontext
from datetime import timedelta
from pathlib import Path
from unittest.mock import Mock, call

import pytest

from etcdops.errors import OpsError, Unhealthy
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.store.store import DeletionRefused
from etcdops.tasks.backup.archiver import maintenance
from tests.stores.made_up_archive import Archive
from tests.support.builders.wal_archives import ID
from tests.unit.recovery.plan.situations import TO_20

PART = ".0a1b2c3d.part"


@pytest.mark.parametrize(
    ("hours", "is_deleted"), [(-25, False), (0, False), (24, False), (25, True)]
)
def test_partial_upload_is_deleted_after_a_day(hours: int, is_deleted: bool) -> None:
    store = Mock(files={"log": {TO_20.name: 1, TO_20.name + PART: 1}}.get)
    sample = Mock(time=TO_20.end.time + timedelta(hours=hours))
    maintenance._bundle(store, Mock(followed=[]), Mock(), sample)
    deleted = [path for each in store.delete.call_args_list for path in each.args]
    assert deleted == ([TO_20.path + PART] if is_deleted else [])


def test_ranges_of_all_followed_timelines_are_bundled(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    store = Mock(files=lambda directory: {})
    damage = Mock()
    bundle = Mock()
    monkeypatch.setattr(maintenance, "bundle_segments", bundle)
    monkeypatch.setattr(maintenance, "Coverage", lambda *args: Mock(ranges=[args]))
    sample = Mock(time=TO_20.end.time)
    maintenance._bundle(store, Mock(followed=["a", "b"]), damage, sample)
    bundle.assert_called_once_with(store, ("b", damage), ("a", damage))


@pytest.fixture
def steps(monkeypatch: pytest.MonkeyPatch) -> Mock:
    """Replace the steps of a round of maintenance, and record the calls to them."""
    steps = Mock()
    repository = steps.repository
    repository.writing = lambda: nullcontext(steps.store)
    opened = {(steps.run, steps.sample.cluster_id): repository}
    monkeypatch.setattr(maintenance, "Repository", lambda *args: opened[args])
    for name in ("backup_due_reason", "back_up", "_bundle", "_check_and_expire"):
        monkeypatch.setattr(maintenance, name, getattr(steps, name.lstrip("_")))
    return steps


@pytest.mark.parametrize("is_due", [False, True])
@pytest.mark.parametrize(
    ("error", "expires"), [(None, True), (DeletionRefused, True), (OpsError, False)]
)
def test_wal_expires_last_unless_bundling_has_failed(
    steps: Mock, is_due: bool, error: type[OpsError] | None, expires: bool
) -> None:
    repository, sample = steps.repository, steps.sample
    catalog, damage = repository.catalog.return_value, repository.damage.return_value
    steps.backup_due_reason.return_value = "there is a gap" if is_due else ""
    steps.bundle.side_effect = error and error("failed")
    with pytest.raises(error) if error else nullcontext():
        maintenance.maintain_archive(steps.run, sample)
    assert [made for made in steps.mock_calls if made[0] != "run.ui.line"] == [
        call.repository.catalog(),
        call.repository.damage(catalog),
        call.backup_due_reason(
            catalog, damage, sample.cluster_id, sample.status.version
        ),
        *[call.back_up(repository, sample)] * is_due,
        call.bundle(steps.store, catalog, damage, sample),
        *[call.check_and_expire(repository)] * expires,
    ]


def test_maintenance_expires_wal_but_no_backup(tmp_path: Path) -> None:
    archive = Archive(tmp_path, {"continuous": {"keep": "2h"}, "keep": {"last": 1}})
    archive.back_up(9)
    archive.write(8)
    archive.back_up(6)
    archive.write(5, 0)
    repository = Repository(archive.run, ID)
    repository.remember_window = remember = Mock(wraps=repository.remember_window)
    maintenance._check_and_expire(repository)
    remember.assert_called()
    assert archive.stored_entries() == {4, 5, 6, 7}
    assert len(repository.manifests()) == 2


def test_maintenance_fails_while_the_only_base_is_disputed(tmp_path: Path) -> None:
    archive = Archive(tmp_path, {})
    disputed = archive.back_up(3, disputed=True)
    archive.write(2)
    with pytest.raises(Unhealthy, match=disputed.name) as error:
        archive.maintain_archive()
    assert "check-data" in error.value.hint
    archive.back_up(1)
    archive.maintain_archive()


def test_refused_deletion_does_not_hide_a_dispute(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(maintenance, "_bundle", Mock(side_effect=DeletionRefused("no")))
    archive = Archive(tmp_path, {})
    disputed = archive.back_up(3, disputed=True)
    archive.write(2)
    with pytest.raises(Unhealthy, match=disputed.name):
        archive.maintain_archive()
    archive.back_up(1)
    with pytest.raises(DeletionRefused):
        archive.maintain_archive()
