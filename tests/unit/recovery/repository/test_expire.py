"""Deleting expired files from a real local store."""

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from etcdops.config.settings import KeepSection
from etcdops.errors import HostError, Reason
from etcdops.recovery.plan.coverage import Damage
from etcdops.recovery.plan.high_water_mark import HighWaterMark
from etcdops.recovery.repository import expire
from etcdops.recovery.repository.last_seen import FellBehind
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.repository.retention import Retention
from etcdops.recovery.store.key_check import KeyCheck
from etcdops.recovery.store.local import LocalStore
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.retention_settings import RetentionSettings
from etcdops.tasks.backup.prune import prune
from tests.stores.made_up_archive import Archive
from tests.support.builders.wal_archives import HOUR, ID, base, file, health
from tests.support.recordings.snapshots import NOW, config
from tests.unit.recovery.plan.situations import damaged


@pytest.fixture
def archive(tmp_path: Path) -> Archive:
    return Archive(tmp_path, {"continuous": {"keep": "2h"}})


@pytest.fixture
def successor(archive: Archive) -> Manifest:
    """The backup that lets entries 2 and 3 expire, while no backup expires."""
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
    file = archive.directory / "backups" / successor.file
    file.write_bytes(bytes(file.stat().st_size))
    prune(archive.run, ID, keep=2)
    assert archive.stored_entries() == {2, 3, 4, 5, 6, 7}
    assert (
        f"not deleting old files from the store: {file.name}" in capsys.readouterr().err
    )


@pytest.mark.parametrize("is_dry", [False, True])
def test_a_dry_run_deletes_and_reads_nothing(
    archive: Archive, successor: Manifest, is_dry: bool, capsys
) -> None:
    run = archive.run
    run.dry_run = is_dry
    repository = Repository(run, ID)
    retention = expire.effective_retention(run.config, repository.health(), LAST)
    (old,) = expire.expire(repository, retention)
    assert old == retention.expired_backups[0].name
    assert len(repository.manifests()) == (2 if is_dry else 1)
    assert (2 in archive.stored_entries()) is is_dry
    assert (successor.name in repository.scrub_record.whole) is not is_dry
    done = "would be deleted" if is_dry else "deleted"
    assert capsys.readouterr().err == f"    1 old WAL archive file {done}\n"


def test_blocker_prevents_all_deletions(archive: Archive, successor, capsys) -> None:
    repository = Repository(archive.run)
    retention = Retention(expired_backups=[successor], blocker="who knows")
    assert [*expire.expire(repository, retention)] == []
    assert successor in repository.manifests()
    assert capsys.readouterr().err.endswith("from the store: who knows\n")


def test_nothing_is_read_or_recorded_if_nothing_expires(archive, successor) -> None:
    repository = Repository(archive.run)
    assert [*expire.expire(repository, Retention(successors=[successor]))] == []
    assert not (archive.directory / ".etcdops").exists()


def test_store_is_not_listed_again_if_no_backup_needs_verifying(
    archive: Archive, monkeypatch: pytest.MonkeyPatch
) -> None:
    old, new = archive.back_up(2), archive.back_up(1)
    monkeypatch.setattr(LocalStore, "files", Mock(side_effect=HostError("timed out")))
    retention = Retention(expired_backups=[old], successors=[new])
    assert [*expire.expire(Repository(archive.run), retention, new.name)] == [old.name]


LAST = KeepSection(last=1)
OLD, MIDDLE, NEW = base(1, 9), base(5, 6), base(9, 1)
SEGMENTS = [file(2, 5, 7), file(6, 9, 2), file(10, 12, 0)]


def retention(directory: Path, store=None, **backup) -> Retention:
    store = store or health(SEGMENTS, [OLD, MIDDLE, NEW])
    return expire.effective_retention(config(directory, **backup), store, LAST)


def with_listing(segments=SEGMENTS, **known):
    store = health(segments, [OLD, MIDDLE, NEW])
    listing = replace(store.catalog.listing, **known)
    return replace(store, catalog=replace(store.catalog, listing=listing))


def test_store_with_missing_files_keeps_everything(tmp_path: Path) -> None:
    store = replace(with_listing(), shortfall=Reason("gone", "put it back"))
    assert retention(tmp_path, store) == Retention(blocker="gone; put it back")


@pytest.mark.parametrize("hours_ahead", [0, 3])
def test_without_continuous_the_archive_keeps_its_first_backup(
    tmp_path: Path, monkeypatch, hours_ahead: int
) -> None:
    here = SimpleNamespace(now=lambda zone: NOW - hours_ahead * HOUR)
    monkeypatch.setattr(expire, "datetime", here)
    result = retention(tmp_path)
    assert (result.expired_backups, result.expired_segments) == ([MIDDLE], [])


@pytest.mark.parametrize(("hours_ahead", "expired"), [(0, 2), (3, 1)])
def test_hosts_whose_clocks_are_ahead_expire_nothing_early(
    tmp_path: Path, monkeypatch, hours_ahead: int, expired: int
) -> None:
    here = SimpleNamespace(now=lambda zone: NOW - hours_ahead * HOUR)
    monkeypatch.setattr(expire, "datetime", here)
    result = retention(tmp_path, continuous={"keep": "1h"})
    assert result.expired_segments == SEGMENTS[:expired]


@pytest.mark.parametrize(("locked", "is_stopped"), [(OLD, False), (NEW, True)])
def test_undecryptable_backup_blocks_deletion_until_it_expires(
    tmp_path: Path, locked: Manifest, is_stopped: bool
) -> None:
    store = with_listing(keys=KeyCheck(undecryptable_backups={locked.name}))
    store = replace(store, damage=Damage({locked.name: "another key"}))
    result = retention(tmp_path, store, continuous={"keep": "2h"})
    why = f"{NEW.file} is encrypted for a different key"
    assert result.blocker == (why if is_stopped else "")
    assert [*result.expired_backups] == ([] if is_stopped else [OLD])


@pytest.mark.parametrize(("cold", "is_stopped"), [(0, False), (2, True)])
def test_segment_in_cold_storage_blocks_deletion_until_it_expires(
    tmp_path: Path, cold: int, is_stopped: bool
) -> None:
    store = with_listing(archived={SEGMENTS[cold].path: "order it"})
    result = retention(tmp_path, store, continuous={"keep": "2h"})
    assert ("cold storage" in result.blocker) is is_stopped


def test_the_backup_with_most_of_the_lost_writes_stays(tmp_path: Path) -> None:
    loss = HighWaterMark(int(ID, 16), 7, "", behind_since=NOW - 3 * HOUR)
    FellBehind(furthest=loss).write(config(tmp_path))
    stranger = base(6, 5, cluster_id="ff")
    backups = [MIDDLE, stranger, NEW, OLD]
    assert expire.backups_with_lost_writes(loss, backups) == [MIDDLE]
    assert expire.backups_with_lost_writes(loss, [OLD]) == [OLD]
    result = retention(tmp_path, health([], [OLD, MIDDLE, NEW]))
    assert result.expired_backups == [OLD]
    assert result.kept[MIDDLE.name] == "it contains writes that the cluster has lost"


def test_backup_that_records_a_longer_retention_is_kept(tmp_path: Path) -> None:
    more = RetentionSettings.of(config(tmp_path / "other", keep={"last": 2}))
    theirs = base(1, 9, retention=more)
    result = retention(tmp_path, health([], [theirs, base(3, 8), MIDDLE, NEW]))
    assert [backup.revision for backup in result.expired_backups] == [3]
    assert (
        result.kept[theirs.name]
        == "it records the longer retention of another project directory"
    )


def test_window_is_trimmed_before_its_segments_are_deleted(
    archive: Archive, successor: Manifest, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise, a longer ``keep`` after an interrupted run would report them lost."""
    keeps_everything = Archive(archive.directory, {"continuous": {"keep": "24h"}})
    repository = Repository(keeps_everything.run, ID)
    repository.remember_window(repository.catalog())
    delete = LocalStore.try_delete

    def delete_and_die(store: LocalStore, names: list[str]) -> None:
        delete(store, names)
        raise KeyboardInterrupt

    monkeypatch.setattr(LocalStore, "try_delete", delete_and_die)
    with pytest.raises(KeyboardInterrupt):
        prune(archive.run, ID, keep=2)
    assert archive.stored_entries() == {4, 5, 6, 7}
    assert keeps_everything.health().shortfall is None


@pytest.mark.parametrize(
    ("disputed", "is_explicit", "expired"),
    [(NEW, False, 0), (NEW, True, 1), (MIDDLE, False, 2)],
    ids=["newest", "newest with --keep", "older"],
)
def test_nothing_expires_while_the_newest_backup_is_disputed(
    tmp_path: Path, disputed: Manifest, is_explicit: bool, expired: int
) -> None:
    backups = [
        backup.model_copy(update={"disputed": backup == disputed})
        for backup in (OLD, MIDDLE, NEW)
    ]
    store = health([], backups)
    result = expire.effective_retention(config(tmp_path), store, LAST, is_explicit)
    assert ("no majority" in result.blocker) is (not expired)
    assert [*result.expired_backups] == backups[:expired]


def dispute(backup: Manifest) -> Manifest:
    return backup.model_copy(update={"disputed": True})


def test_rescue_backup_does_not_end_a_dispute(tmp_path: Path) -> None:
    store = health([], [OLD, dispute(MIDDLE), base(9, 1, purpose="rescue")])
    assert "no majority" in retention(tmp_path, store).blocker


def test_explicit_keep_spares_the_backup_that_replaces_a_disputed_one(tmp_path) -> None:
    store = health(SEGMENTS[1:], [OLD, MIDDLE, dispute(NEW)])
    settings = config(tmp_path, continuous={"keep": "1h"})
    result = expire.effective_retention(settings, store, LAST, is_explicit=True)
    assert (result.expired_backups, result.expired_segments) == ([OLD], [])
    assert result.successors == [dispute(NEW), MIDDLE]


@pytest.mark.parametrize(
    ("bases", "keep"), [([OLD, dispute(MIDDLE)], "2h"), ([dispute(OLD), MIDDLE], "24h")]
)
def test_window_that_starts_at_a_disputed_backup_also_keeps_a_usable_one(
    tmp_path: Path, bases: list[Manifest], keep: str
) -> None:
    store = health(SEGMENTS, [*bases, NEW])
    result = retention(tmp_path, store, continuous={"keep": keep})
    assert (result.expired_backups, result.expired_segments) == ([], [])


def test_wal_is_kept_for_a_disputed_backup_if_it_has_no_other(tmp_path: Path) -> None:
    store = health(SEGMENTS[:2], [dispute(OLD), base(12, 0)])
    result = retention(tmp_path, store, continuous={"keep": "2h"})
    assert (result.expired_backups, result.expired_segments) == ([], [])


# Deleting one backup

FOR_LATEST = "restore latest needs it"
FOR_WAL = "WAL replay starts from it"
TWO_HOURS = {"continuous": {"keep": "2h"}}


@pytest.mark.parametrize(
    ("backup", "settings", "unusable", "reason"),
    [
        (NEW, {}, [], FOR_LATEST),
        (OLD, {}, [], FOR_WAL),
        (MIDDLE, TWO_HOURS, [], FOR_WAL),
        # These backups take the place of a damaged file.
        (MIDDLE, {}, [NEW], FOR_LATEST),
        (MIDDLE, {}, [SEGMENTS[0]], FOR_WAL),
        # The file may be intact on a different machine.
        (NEW, {}, [NEW], FOR_LATEST),
    ],
)
def test_single_backup_is_kept_if_needed_with_or_without_the_damaged_files(
    tmp_path: Path, backup: Manifest, settings: dict, unusable: list, reason: str
) -> None:
    store = replace(with_listing(), damage=damaged(*unusable))
    result = expire.retention_of_one(config(tmp_path, **settings), store, backup)
    assert (result.kept[backup.name], result.expired_backups) == (reason, ())


@pytest.mark.parametrize(
    ("backup", "settings", "unusable", "successor"),
    [
        (MIDDLE, {}, [], NEW),
        (MIDDLE, {}, [MIDDLE], NEW),
        (OLD, TWO_HOURS, [], NEW),
        (OLD, TWO_HOURS, [NEW], MIDDLE),
    ],
)
def test_single_backup_is_deleted_once_its_usable_successor_is_verified(
    tmp_path: Path, backup: Manifest, settings: dict, unusable: list, successor
) -> None:
    store = replace(with_listing(), damage=damaged(*unusable))
    result = expire.retention_of_one(config(tmp_path, **settings), store, backup)
    assert (result.expired_backups, result.successors) == ([backup], [successor])
    assert result.kept.keys() == {OLD.name, MIDDLE.name, NEW.name} - {backup.name}
    assert not result.expired_segments


@pytest.mark.parametrize(
    ("problem", "blocker"),
    [
        ({"shortfall": Reason("gone", "put it back")}, "gone; put it back"),
        ({"damage": damaged(SEGMENTS[2])}, "the store reaches only revision 9"),
    ],
)
def test_single_backup_is_kept_while_the_store_is_incomplete(
    tmp_path: Path, problem: dict, blocker: str
) -> None:
    store = replace(with_listing(), **problem)
    result = expire.retention_of_one(config(tmp_path), store, MIDDLE)
    assert result.blocker.startswith(blocker)
    assert not result.expired_backups


@pytest.mark.parametrize("revision", [5, 9])
def test_last_undisputed_backup_is_kept(tmp_path: Path, revision: int) -> None:
    store = health([], [MIDDLE, dispute(base(revision, 1))])
    assert not expire.retention_of_one(config(tmp_path), store, MIDDLE).expired_backups


def test_dispute_does_not_keep_older_backups(tmp_path: Path) -> None:
    store = health([], [base(2, 12), OLD, MIDDLE, dispute(NEW)])
    result = expire.retention_of_one(config(tmp_path), store, OLD)
    assert (result.expired_backups, result.successors) == (
        [OLD],
        [dispute(NEW), MIDDLE],
    )


@pytest.mark.parametrize(("backup", "expired"), [(MIDDLE, []), (OLD, [OLD])])
def test_protection_keeps_only_its_own_backup(
    tmp_path: Path, backup: Manifest, expired: list[Manifest]
) -> None:
    store = with_listing([], protected={MIDDLE.name})
    result = expire.retention_of_one(config(tmp_path), store, backup)
    assert [*result.expired_backups] == expired
    assert result.kept[MIDDLE.name] == "it is protected"


def test_single_backup_is_kept_for_the_longer_window_of_another_directory(
    tmp_path: Path,
) -> None:
    longer = config(tmp_path / "other", continuous={"keep": "8h"})
    theirs = base(7, 3, retention=RetentionSettings.of(longer))
    store = health(SEGMENTS, [OLD, MIDDLE, theirs, NEW])
    result = expire.retention_of_one(config(tmp_path, **TWO_HOURS), store, OLD)
    assert (result.kept[OLD.name], result.expired_backups) == (FOR_WAL, ())
    assert "longer retention" in result.kept[theirs.name]
