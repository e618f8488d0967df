"""Which part of the WAL archive a test restore replays, and when it fails."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from etcdops.errors import Refused
from etcdops.recovery.repository.find import Backups, open_backups
from etcdops.recovery.repository.store_health import REPAIR_HINT
from etcdops.recovery.snapshots.snapshot_ref import Backup
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.store import AccessDenied
from etcdops.recovery.store.witnesses import ReplayMismatch
from etcdops.tasks.backup.drill_archive import drill_archive
from tests.support.builders.age_keys import age
from tests.support.builders.wal_archives import HERE, THERE
from tests.unit.tasks.backup.replayable_store import (
    ReplayableStore,
)


def drilled(store: ReplayableStore, backup: Manifest) -> dict[str, Any] | None:
    with open_backups(store.run) as backups:
        return drill_archive(backups, backups.find(Backup(backup.name)))


def corrupt(path: Path) -> None:
    path.write_bytes(bytes(path.stat().st_size))


@pytest.mark.parametrize(
    ("revisions", "segments", "tested", "expected"),
    [
        ([3, 5, 7], [(4, 9)], 7, (5, 7, 9)),
        ([3, 5], [(4, 5)], 5, (3, 5, 5)),
        ([3], [(4, 9)], 3, (3, None, 9)),
        # Only the newest backup is followed to the end of the archive.
        ([3, 5, 7], [(4, 9)], 5, (3, 5, 5)),
        ([3, 5], [(4, 9)], 3, (3, None, 3)),
        # The archive ends before the newest backup.
        ([3, 5, 9], [(4, 6)], 9, (3, 5, 5)),
        # A gap before the last two backups does not matter.
        ([2, 5, 7], [(3, 3), (6, 9)], 7, (5, 7, 9)),
        ([2, 5], [(3, 3), (6, 9)], 2, (2, None, 2)),
        ([3], [], 3, None),
        ([3, 5], [(6, 9)], 3, None),
        ([3, 5], [(8, 9)], 3, None),
        # The newest backup has closed the gap.
        ([3, 9], [(6, 7)], 9, None),
        ([3, 9], [(6, 7)], 3, None),
    ],
)
def test_archive_is_replayed_from_the_previous_backup(
    store, revisions, segments, tested, expected
) -> None:
    """``expected`` has the revisions of the start, the comparison and the end."""
    backups = {revision: store.back_up(revision) for revision in revisions}
    for first, last in segments:
        store.archive(first, last)
    if expected:
        start, compared, end = expected
        expected = {
            "from": backups[start].name,
            "same_keys_as": compared and backups[compared].name,
            "revision": end,
        }
    assert drilled(store, backups[tested]) == expected


def test_archive_is_not_tested_for_a_file_without_a_manifest(store) -> None:
    backup = store.back_up(3)
    corrupt(store.archive(4, 5))
    with open_backups(store.run) as backups:
        snapshot = replace(backups.find(Backup(backup.name)), manifest=None)
        assert drill_archive(backups, snapshot) is None


@pytest.mark.parametrize("address", [HERE, THERE])
def test_only_the_timeline_of_the_backup_is_tested(store, address) -> None:
    store.back_up(2, cluster_id="c2")
    store.back_up(7, cluster_id="c2")
    corrupt(store.archive(8, 9, cluster_id="c2"))
    backup = store.back_up(3, address=address)
    store.archive(4, 5)
    assert drilled(store, backup)["revision"] == 5


def test_gap_in_another_timeline_does_not_matter(store) -> None:
    store.back_up(7, cluster_id="c2")
    store.archive(10, 11, cluster_id="c2")
    store.archive(2, 3)
    assert drilled(store, store.back_up(6)) is None


def test_idle_cluster_is_replayed_between_its_last_two_backups(store) -> None:
    *_, earlier, later = (store.back_up(entry, revision=3) for entry in (3, 4, 5))
    store.archive(4, 5, revision=3)
    expected = {"from": earlier.name, "same_keys_as": later.name, "revision": 3}
    assert drilled(store, later) == expected


@pytest.mark.parametrize(
    ("archived_revision", "backup", "words"),
    [
        (5, {"value": b"wrong"}, "produced keys that differ"),
        (3, {"revision": 3, "value": b"wrong"}, "produced keys that differ"),
        (5, {"hash": 1}, "HashKV is .*, expected 1;"),
        (5, {"revision": 4}, "revision 5"),
    ],
    ids=["value", "value in an idle cluster", "history", "skipped write"],
)
def test_backup_that_differs_from_the_replay_fails(
    store, archived_revision, backup, words
) -> None:
    store.back_up(3)
    store.archive(4, 5, revision=archived_revision)
    with pytest.raises(ReplayMismatch, match=words):
        drilled(store, store.back_up(5, **backup))


@pytest.mark.parametrize(
    ("segments", "reached"),
    [([(4, 5), (8, 9)], 5), ([(6, 9)], 3), ([(2, 3), (6, 9)], 3)],
)
def test_gap_after_the_newest_backup_fails(store, segments, reached) -> None:
    backup = store.back_up(3)
    for first, last in segments:
        store.archive(first, last)
    with pytest.raises(Refused, match=f"the store reaches only revision {reached} "):
        drilled(store, backup)


def test_file_that_is_not_in_the_store_needs_no_stored_backup(store) -> None:
    backup = store.back_up(3)
    store.archive(6, 9)
    with open_backups(store.run) as backups:
        snapshot = backups.find(Backup(backup.name))
        for path in store.path_of(backup).parent.glob(f"{backup.name}.*"):
            path.unlink()
        with open_backups(store.run) as without:
            assert drill_archive(without, snapshot) is None


def test_damaged_segments_fail_even_if_no_replay_needs_them(store) -> None:
    backup = store.back_up(6)
    segments = [store.archive(entry, entry) for entry in range(2, 8)]
    for segment in segments[:4]:
        corrupt(segment)
    with pytest.raises(Refused) as caught:
        drilled(store, backup)
    assert (caught.value.kind, caught.value.hint) == ("stored-log-broken", REPAIR_HINT)
    named = [reason.partition(":")[0] for reason in caught.value.message.split("; ")]
    assert named == [segment.name for segment in segments[:3]]


@pytest.mark.parametrize(
    ("revisions", "tested", "damaged"),
    [([3, 5, 7], 5, 3), ([3, 5, 10, 12], 10, 5)],
    ids=["at the start", "at the comparison"],
)
def test_damaged_backup_in_the_replay_fails(store, revisions, tested, damaged) -> None:
    backups = {revision: store.back_up(revision) for revision in revisions}
    store.archive(4, 9)
    corrupt(store.path_of(backups[damaged]))
    with pytest.raises(Refused, match=backups[damaged].file) as caught:
        drilled(store, backups[tested])
    assert caught.value.kind == "stored-log-broken"


def test_unreadable_backup_is_not_reported_as_damage(store, monkeypatch) -> None:
    earlier, later = store.back_up(3), store.back_up(5)
    store.archive(4, 5)
    denial = AccessDenied(f"{earlier.file}: cannot be read")
    find = Backups.find

    def deny_earlier(backups: Backups, stored: Backup):
        if stored == Backup(earlier.name):
            raise denial
        return find(backups, stored)

    monkeypatch.setattr(Backups, "find", deny_earlier)
    with pytest.raises(AccessDenied, match=earlier.file):
        drilled(store, later)


def test_files_for_a_previous_age_key_are_not_tested(store, tmp_path) -> None:
    store.settings["age"] = age(tmp_path).model_dump()
    store.back_up(3)
    store.archive(4, 5)
    store.settings["age"] = age(tmp_path).model_dump()
    backup = store.back_up(5)
    store.archive(6, 7)
    expected = {"from": backup.name, "same_keys_as": None, "revision": 7}
    assert drilled(store, backup) == expected


@pytest.mark.parametrize(("tested", "compared"), [(3, None), (7, 7)])
def test_replay_skips_a_disputed_backup(store, tested, compared) -> None:
    backups = {revision: store.back_up(revision) for revision in {3, tested}}
    store.back_up(5, value=b"wrong", disputed=True)
    store.archive(4, 9)
    assert drilled(store, backups[tested]) == {
        "from": backups[3].name,
        "same_keys_as": compared and backups[compared].name,
        "revision": 9,
    }


def test_disputed_backup_is_compared_with_the_replay_if_it_is_tested(store) -> None:
    store.back_up(3)
    store.archive(4, 9)
    with pytest.raises(ReplayMismatch):
        drilled(store, store.back_up(5, value=b"wrong", disputed=True))
    backup = store.back_up(7, disputed=True)
    assert drilled(store, backup)["same_keys_as"] == backup.name


@pytest.mark.parametrize("segment", [(4, 9), (2, 2)])
def test_archive_that_needs_a_disputed_backup_fails(store, segment) -> None:
    backup = store.back_up(3, disputed=True)
    store.archive(*segment)
    with pytest.raises(Refused, match=backup.name):
        drilled(store, backup)


def test_earlier_disputed_backup_is_not_reported_as_a_start(store) -> None:
    backup = store.back_up(3, disputed=True)
    store.back_up(5)
    store.archive(4, 9)
    assert drilled(store, backup) is None
