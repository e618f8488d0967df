"""Status is healthy only if the store delivers what the settings promise.

The store must also be readable with this machine's keys.
"""

from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace

import pytest

from etcdops.recovery.repository import expire
from etcdops.recovery.repository.last_seen import LastBackup
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.runs.archiver_record import ArchiverRecord
from etcdops.tasks.backup.prune import prune
from tests.stores.made_up_archive import Archive
from tests.support.builders.age_keys import age
from tests.support.builders.wal_archives import ID
from tests.support.recordings.snapshots import NOW


@pytest.fixture
def archive(tmp_path: Path) -> Archive:
    return Archive(tmp_path, {"age": age(tmp_path).model_dump()})


def change_key(archive: Archive) -> str:
    """Replace the key pair, and return the contents of the old identity file."""
    old = (archive.directory / "identity.txt").read_text()
    archive.settings["age"] = age(archive.directory).model_dump()
    return old


def add_key(archive: Archive, key: str) -> None:
    with (archive.directory / "identity.txt").open("a") as identity:
        identity.write(key)


def delete(archive: Archive, backup: Manifest) -> None:
    for name in (backup.file, backup.document):
        (archive.directory / "backups" / name).unlink()


def is_backup_due(archive: Archive) -> bool:
    return bool(archive.health().backup_due_reason)


def test_recipients_without_a_local_secret_key_are_reported(archive: Archive) -> None:
    readable = archive.back_up(2)
    (archive.directory / "identity.txt").write_text(change_key(archive))
    archive.entry += 1
    archive.back_up(1)
    archive.write(0)
    assert "no secret key for any of backup.age.recipients" in archive.findings()
    assert "would be refused" in archive.health().cost
    assert not is_backup_due(archive)
    prune(archive.run, ID, keep=1)
    assert readable in archive.health().catalog.own_backups


def test_missing_last_backup_is_reported(archive: Archive) -> None:
    """An older backup reaches all writes, but the next backup would be refused."""
    archive.back_up(3)
    archive.write(2)
    last = archive.back_up(1)
    archive.write(0)
    store = archive.directory / "backups"
    LastBackup(store=str(store), manifest=last).write(archive.run.config)
    assert archive.findings() == ""
    (store / last.file).unlink()
    assert "--new-store" not in archive.findings()
    (store / last.document).unlink()
    assert f"is no longer in {store}; mount its disk" in archive.findings()


def test_backup_that_completes_during_status_is_not_missing(archive: Archive) -> None:
    listed = Repository(archive.run)
    half_listed = Repository(archive.run)
    listed.listing()
    half_listed.manifests()
    listed.remember_backup(archive.back_up(0))
    assert not listed.health().shortfall
    assert not half_listed.health().shortfall


def test_missing_secret_key_is_reported_only_if_configured(archive: Archive) -> None:
    archive.back_up(1)
    archive.write(0)
    (archive.directory / "identity.txt").unlink()
    assert "the age secret key cannot be read" in archive.findings()
    del archive.settings["age"]["identity"]
    assert archive.findings() == ""


@pytest.mark.parametrize("was_encrypted", [True, False])
def test_changed_recipients_make_a_backup_due(
    archive: Archive, was_encrypted: bool
) -> None:
    if not was_encrypted:
        del archive.settings["age"]
    archive.back_up(2)
    archive.write(0)
    add_key(archive, change_key(archive))
    assert "not encrypted for backup.age.recipients; `inv backup`" in archive.findings()
    assert is_backup_due(archive)
    archive.back_up(0)
    assert (archive.findings(), is_backup_due(archive)) == ("", False)


@pytest.mark.parametrize("is_lost", [True, False])
def test_backup_for_a_missing_old_key_is_reported_until_resolved(
    archive: Archive, is_lost: bool
) -> None:
    """One bundle contains segments for both keys."""
    old = archive.back_up(4)
    archive.write(3.5, 1.9)
    key = change_key(archive)
    new = archive.back_up(1.8)
    archive.write(1.7, 0)
    archive.maintain_archive()
    archive.scrub()
    (finding,) = archive.findings().splitlines()
    assert f"cannot decrypt 1 backup (newest: {old.name})" in finding
    assert archive.health().window == [(new.taken, NOW)]
    if is_lost:
        delete(archive, old)
        Repository(archive.run).forget_window()
    else:
        add_key(archive, key)
    archive.scrub()
    assert archive.findings() == ""


def test_backups_for_an_old_key_expire(archive: Archive) -> None:
    archive.back_up(4)
    archive.back_up(3)
    change_key(archive)
    new = archive.back_up(2)
    prune(archive.run, ID, keep=2)
    assert len(archive.health().catalog.own_backups) == 3
    prune(archive.run, ID, keep=1)
    assert archive.health().catalog.own_backups == [new]


def test_a_later_segment_for_another_key_is_found(archive: Archive) -> None:
    archive.back_up(2)
    ours = archive.settings["age"]
    (archive.directory / "identity.txt").write_text(change_key(archive))
    archive.write(0)
    archive.settings["age"] = ours
    archive.scrub()
    assert "cannot be decrypted" in archive.findings()


@pytest.mark.parametrize("for_old_key", range(5))
def test_keys_are_checked_for_backups_that_record_no_recipients(
    archive: Archive, for_old_key: int
) -> None:
    old = [archive.back_up(20 - hour) for hour in range(for_old_key)]
    change_key(archive)
    new = [archive.back_up(10 - hour) for hour in range(4 - for_old_key)]
    for backup in (*old, *new):
        as_then = backup.model_copy(update={"recipients": ()})
        (archive.directory / "backups" / backup.document).write_bytes(as_then.dump())
    assert archive.health().damage.files.keys() == {backup.name for backup in old}


@pytest.fixture
def backups(archive: Archive) -> list[Manifest]:
    """Backups from 40, 30 and 6 hours ago, with all WAL since the first."""
    made = []
    for hours in (40, 30, 6):
        made.append(archive.back_up(hours))
        archive.write(hours - 6)
    return made


def test_external_deletion_inside_the_window_is_reported(
    archive: Archive, backups: list[Manifest]
) -> None:
    archive.maintain_archive()
    assert archive.findings() == ""
    delete(archive, backups[1])
    archive.maintain_archive()
    assert "the store no longer goes back to" in archive.findings()


def test_a_backup_that_is_put_back_still_has_its_wal(archive: Archive) -> None:
    old = archive.back_up(30)
    archive.write(29, 27, 7)
    archive.back_up(6)
    archive.write(0)
    archive.maintain_archive()
    manifest = archive.directory / "backups" / old.document
    away = manifest.rename(archive.directory / "away")
    archive.maintain_archive()
    away.rename(manifest)
    assert archive.health().window == [(old.taken, NOW)]


def test_a_damaged_newest_manifest_makes_a_backup_due(archive: Archive) -> None:
    archive.back_up(3)
    archive.entry += 5
    (archive.directory / "backups" / archive.back_up(2).document).write_text("{")
    assert is_backup_due(archive)
    archive.back_up(1)
    assert not is_backup_due(archive)


def test_extending_keep_does_not_report_expired_files_as_missing(
    archive: Archive, backups: list[Manifest]
) -> None:
    archive.maintain_archive()
    archive.settings["continuous"] = {"keep": "2h"}
    prune(archive.run, ID)
    archive.settings["continuous"] = {"keep": "7d"}
    assert archive.health().window == [(backups[2].taken, NOW)]
    assert archive.findings() == ""


def test_host_clocks_that_jump_ahead_expire_nothing(
    archive: Archive, backups: list[Manifest], monkeypatch: pytest.MonkeyPatch
) -> None:
    here = SimpleNamespace(now=lambda zone: NOW - timedelta(hours=20))
    monkeypatch.setattr(expire, "datetime", here)
    archive.maintain_archive()
    assert archive.health().window == [(backups[0].taken, NOW)]


@pytest.mark.parametrize(
    ("hours_behind", "seconds_ago", "has_lasted", "is_shown"),
    [
        (1, 3000, False, True),
        (0, 0, True, True),  # upkeep archived the WAL instead
        (0, 0, False, False),
        (0, 3000, True, False),  # the archiver has moved to another machine
    ],
)
def test_last_archiver_error_is_shown_only_while_relevant(
    archive: Archive, hours_behind, seconds_ago, has_lasted, is_shown
) -> None:
    archive.back_up(2)
    archive.write(hours_behind)
    ended = datetime.now(UTC) - timedelta(seconds=seconds_ago)
    ArchiverRecord(ended=ended, error="no key", has_lasted=has_lasted).write(
        archive.run.config
    )
    assert ("ago: no key" in archive.findings()) is is_shown
