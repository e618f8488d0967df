"""Protect, release and delete single backups."""

import json
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from unittest.mock import patch

import pytest

from etcdops.errors import OpsError, Refused, UsageError
from etcdops.host_results import HostResults
from etcdops.recovery.repository import expire
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.runs.run import Run
from etcdops.tasks.backup import list_backups
from etcdops.tasks.backup.keep import keep, release
from etcdops.tasks.backup.prune import prune, prune_one
from tests.stores.made_up_archive import Archive
from tests.support.builders.wal_archives import base
from tests.support.recordings.snapshots import no_progress


@pytest.fixture
def archive(tmp_path: Path) -> Archive:
    return Archive(tmp_path, {})


@pytest.fixture
def backups(archive: Archive) -> list[Manifest]:
    """Four backups without a WAL archive, oldest first."""
    return [archive.back_up(hours) for hours in (4, 3, 2, 1)]


@pytest.fixture
def run(archive: Archive) -> Iterator[Run]:
    with closing(archive.run) as run:
        run.yes = True
        yield run


def names(*backups: Manifest) -> set[str]:
    return {backup.name for backup in backups}


def stored(run: Run) -> set[str]:
    return names(*Repository(run).manifests())


def add(run: Run, manifest: Manifest) -> Manifest:
    source = run.path.with_name("snapshot")
    source.write_bytes(b"keys")
    return Repository(run).store.add(source, manifest, no_progress)


def refusal_kind(run: Run, name: str) -> str:
    before = stored(run)
    with pytest.raises(Refused) as refusal:
        prune_one(run, name)
    assert stored(run) == before
    return refusal.value.kind


def test_protection_lasts_until_released_on_every_store(
    place, run: Run, tmp_path: Path
) -> None:
    elsewhere = Archive(tmp_path / "another-machine", {}).run
    with patch("etcdops.recovery.repository.repository.store_of") as store_of:
        store_of.return_value = place.store
        old, named, other, newest = (
            add(run, base(1, hours, data=b"keys")) for hours in (4, 3, 2, 1)
        )
        keep(run, old.name)
        assert (place.directory / f"{old.name}.keep").read_bytes() == b""
        prune_one(run, named.file)
        assert stored(run) == names(old, other, newest)
        prune(elsewhere, keep=1)
        assert stored(run) == names(old, newest)
        assert refusal_kind(run, old.name) == "backup-protected"
        release(elsewhere, old.name)
        prune(run, keep=1)
        assert place.store.files().keys() - {".gitignore"} == {
            newest.file,
            newest.document,
        }


@pytest.mark.parametrize(("content", "mode"), [(b"\xff{", 0o600), (b"", 0)])
def test_unreadable_protection_counts(
    run: Run, backups: list[Manifest], tmp_path: Path, content: bytes, mode: int
) -> None:
    protection = tmp_path / "backups" / f"{backups[0].name}.keep"
    protection.write_bytes(content)
    protection.chmod(mode)
    prune(run, keep=1)
    assert stored(run) == names(backups[0], backups[-1])


@pytest.mark.parametrize(
    "place", ["folder", pytest.param("sftp", marks=pytest.mark.sshd)], indirect=True
)
def test_directory_or_broken_link_counts_as_a_protection(place, run: Run) -> None:
    with patch("etcdops.recovery.repository.repository.store_of") as store_of:
        store_of.return_value = place.store
        by_directory, by_link, _, newest = (
            add(run, base(1, hours, data=b"keys")) for hours in (4, 3, 2, 1)
        )
        (place.directory / f"{by_directory.name}.keep").mkdir()
        (place.directory / f"{by_link.name}.keep").symlink_to("gone")
        prune(run, keep=1)
        assert stored(run) == names(by_directory, by_link, newest)
        release(run, by_link.name)
        with pytest.raises(OpsError, match=f"{by_directory.name}.keep"):
            release(run, by_directory.name)
        prune(run, keep=1)
        assert stored(run) == names(by_directory, newest)


def test_protected_backup_is_not_due_for_upkeep(
    archive: Archive, backups: list[Manifest]
) -> None:
    archive.settings["keep"] = {"last": 2}
    run = archive.run
    keep(run, backups[0].name)
    plan = expire.effective_retention(
        run.config, archive.health(), run.config.backup.keep
    )
    assert names(*plan.expired_backups) == names(backups[1])


def test_protection_added_during_the_verification_counts(
    archive: Archive, run: Run, backups: list[Manifest]
) -> None:
    def protect(*_: object) -> dict[str, str]:
        keep(archive.run, backups[0].name)
        return {}

    with patch.object(expire, "check_files", protect):
        prune(run, keep=1)
    assert stored(run) == names(backups[0], backups[-1])


def test_protection_added_during_the_prompt_counts(
    archive: Archive, run: Run, backups: list[Manifest]
) -> None:
    run.confirm = lambda *_, **__: keep(archive.run, backups[0].name)
    assert refusal_kind(run, backups[0].name) == "backup-protected"


def test_list_marks_the_protected_backups(
    run: Run, backups: list[Manifest], capsys
) -> None:
    keep(run, "latest")
    capsys.readouterr()
    with patch.object(list_backups, "_query_hosts", return_value=(None, [])):
        list_backups.list_(run)
        lines = capsys.readouterr().out.splitlines()
        run.json = True
        list_backups.list_(run)
    listed = json.loads(capsys.readouterr().out)["backups"]
    assert [backup["protected"] for backup in listed] == [True, False, False, False]
    marks = [line.split()[-1] for line in lines if "prod-" in line or "name" in line]
    assert marks == ["protected", "yes", "no", "no", "no"]


def test_dry_runs_change_nothing(run: Run, backups: list[Manifest]) -> None:
    keep(run, backups[0].name)
    store = Repository(run).store
    before = store.files()
    run.dry_run = True
    release(run, backups[0].name)
    keep(run, backups[1].name)
    prune_one(run, backups[2].name)
    assert store.files() == before


@pytest.mark.parametrize("task", [keep, release, prune_one])
@pytest.mark.parametrize("word", ["", "../x", "prod", "prod-20200101T000000Z-r1"])
def test_unknown_name_changes_nothing(
    run: Run, backups: list[Manifest], task, word: str
) -> None:
    store = Repository(run).store
    before = store.files()
    with (
        patch("etcdops.recovery.snapshots.backups_on_hosts.manifests_by_host") as hosts,
        pytest.raises(UsageError, match="is not a backup in"),
    ):
        hosts.return_value = HostResults({})
        task(run, word)
    assert store.files() == before


def test_protection_of_a_missing_backup_can_be_released(
    run: Run, backups: list[Manifest]
) -> None:
    keep(run, backups[0].name)
    Repository(run).store.remove(backups[0])
    release(run, backups[0].name)
    assert not Repository(run).listing().protected


def test_deletion_requires_confirmation(run: Run, backups: list[Manifest]) -> None:
    run.yes = False
    assert refusal_kind(run, backups[0].name) == "no-terminal"


def test_only_backups_that_the_window_does_not_need_can_be_deleted(
    archive: Archive, run: Run
) -> None:
    """The window is 24 hours long, and the WAL archive has a gap."""
    expired = archive.back_up(30)
    archive.write(29)
    first = archive.back_up(26)
    archive.write(25, 20)
    middle = archive.back_up(19)
    archive.write(18)
    archive.entry += 10
    after_gap = archive.back_up(10)
    archive.write(9)
    newest = archive.back_up(2)
    archive.write(0)
    for backup in (first, after_gap, newest):
        assert refusal_kind(run, backup.name) == "backup-needed"
    entries = archive.stored_entries()
    for backup in (expired, middle):
        prune_one(run, backup.name)
    assert stored(run) == names(first, after_gap, newest)
    assert archive.stored_entries() == entries


def test_damaged_backup_can_be_deleted_but_not_its_replacement(
    archive: Archive, run: Run, tmp_path: Path
) -> None:
    intact = archive.back_up(3)
    archive.write(2.5)
    damaged = archive.back_up(2)
    archive.write(0)
    (tmp_path / "backups" / damaged.file).write_bytes(b"kexs")
    archive.scrub()
    assert refusal_kind(run, intact.name) == "backup-needed"
    newest = archive.back_up(0)
    prune_one(run, damaged.name)
    assert stored(run) == names(intact, newest)


def test_nothing_is_deleted_if_the_newest_backup_turns_out_to_be_damaged(
    run: Run, backups: list[Manifest], tmp_path: Path
) -> None:
    (tmp_path / "backups" / backups[-1].file).write_bytes(b"kexs")
    with pytest.raises(OpsError, match="was not deleted"):
        prune_one(run, backups[-2].name)
    assert stored(run) == names(*backups)


def test_own_rescue_can_be_deleted_but_not_a_backup_of_another_cluster(
    run: Run, backups: list[Manifest]
) -> None:
    rescue = add(run, base(1, 5, data=b"keys", purpose="rescue"))
    foreign = add(run, base(1, 5, data=b"keys", cluster="staging"))
    assert refusal_kind(run, foreign.name) == "snapshot-of-other-cluster"
    prune_one(run, rescue.name)
    assert stored(run) == names(*backups, foreign)


def test_deleting_the_last_backup_from_here_does_not_look_like_a_lost_store(
    archive: Archive, run: Run
) -> None:
    """The clock was ahead, so an older backup has the latest date."""
    misdated = archive.back_up(-5)
    archive.entry += 1
    archive.back_up(1)
    Repository(run).remember_backup(misdated)
    prune_one(run, misdated.name)
    assert not archive.health().shortfall
