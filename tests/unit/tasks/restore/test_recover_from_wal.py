"""Whether the store or a damaged member's WAL wins over the newest survivor."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from etcdops.errors import OpsError
from etcdops.formats.etcd_files.wal import Position
from etcdops.tasks.restore import recover_from_wal
from etcdops.tasks.restore.candidates import Candidate


def snapshot(revision: int, auth_revision: int = 1) -> Any:
    """Return a fake snapshot whose path is the content of its auth store."""
    return SimpleNamespace(
        name="snapshot",
        info=SimpleNamespace(revision=revision),
        path=SimpleNamespace(revision=auth_revision),
        manifest=SimpleNamespace(cluster_id="c1"),
    )


SAVED = snapshot(50)
USUAL = {
    "position": Position(2, 100, 100),
    "archive_end": None,  # the term and index of the last archived entry
    "stored": 50,
    "damaged": {},
    "is_past_wal": False,
    "end": Position(2, 110),  # where the replay ends
    "replayed": snapshot(60),
}
UNCOMMITTED = Position(2, 100, 99)
# Each case has its differences from USUAL, the survivor's snapshot that each replay may
# build on, and whether the result of the replay wins.
CASES: dict[str, tuple[dict[str, Any], list[Any], bool]] = {
    "no archive": ({}, [], False),
    "archive ends at the same entry": ({"archive_end": (2, 100)}, [], False),
    "archive is longer in an older term": ({"archive_end": (1, 200)}, [], False),
    "archive is longer": ({"archive_end": (2, 101)}, [SAVED], True),
    "backup is newer": ({"stored": 51}, [SAVED], True),
    "replay ends before the backup": (
        {"archive_end": (2, 101), "stored": 51, "replayed": snapshot(50)},
        [SAVED],
        False,
    ),
    "survivor is a deposed leader": (
        {
            "position": UNCOMMITTED,
            "archive_end": (3, 95),
            "stored": 45,
            "replayed": snapshot(45),
        },
        [None],
        True,
    ),
    "damaged member is ahead": (
        {"damaged": {"etcd01": Position(2, 110)}, "position": UNCOMMITTED},
        [SAVED],
        True,
    ),
    "damaged member is level": (
        {"damaged": {"etcd01": Position(2, 110)}, "replayed": snapshot(50)},
        [SAVED],
        False,
    ),
    "damaged member has a newer user": (
        {"damaged": {"etcd01": Position(2, 110)}, "replayed": snapshot(50, 2)},
        [SAVED],
        True,
    ),
    "damaged member has followed a new leader": (
        {
            "position": UNCOMMITTED,
            "damaged": {"etcd01": Position(3, 95)},
            "end": Position(3, 95),
            "replayed": snapshot(45),
        },
        [None],
        True,
    ),
    "new leader's entries cannot be replayed": (
        {
            "position": UNCOMMITTED,
            "damaged": {"etcd01": Position(3, 95)},
            "end": Position(2, 90),
            "replayed": snapshot(45),
        },
        [None],
        False,
    ),
    "survivor's database is past its WAL and the archive": (
        {
            "is_past_wal": True,
            "archive_end": (2, 105),
            "stored": 45,
            "replayed": snapshot(45),
        },
        [SAVED],
        False,
    ),
    "survivor's database is past its WAL and a new leader's entries": (
        {
            "is_past_wal": True,
            "position": UNCOMMITTED,
            "damaged": {"etcd01": Position(3, 105)},
            "end": Position(3, 105),
            "replayed": snapshot(45),
        },
        [None],
        False,
    ),
    "survivor's database is past its WAL, but behind the archive": (
        {"is_past_wal": True, "archive_end": (2, 110), "stored": 60},
        [SAVED],
        True,
    ),
    "replay fails": ({"stored": 51, "replayed": OpsError("damaged")}, [SAVED], False),
}


@pytest.mark.parametrize(("given", "bases", "wins"), CASES.values(), ids=CASES)
def test_replay_wins_only_if_it_has_later_committed_writes(
    monkeypatch: pytest.MonkeyPatch, given: dict[str, Any], bases: list[Any], wins: bool
) -> None:
    case = SimpleNamespace(**USUAL | given)
    backups = Mock()
    end = case.archive_end
    timeline = Mock(stored_revision=case.stored, archive_end=end and Mock(entry=end))
    archive = Mock(entries_from=lambda end: [Mock(term=end[0], index=end[1])])
    store = Mock(archive_of={timeline: archive}.get)
    store.stored.timeline = {"c1": timeline}.get
    executors = SimpleNamespace(
        of_store=lambda *args: {(backups, "c1"): store}[args],
        with_hosts=lambda *args: args,
    )
    result = case.replayed, SimpleNamespace(position=case.end, trouble="")
    fails = isinstance(case.replayed, OpsError)
    replay = Mock(side_effect=[case.replayed if fails else result])
    monkeypatch.setattr(recover_from_wal, "Executor", executors)
    monkeypatch.setattr(recover_from_wal, "end_of_wal", replay)
    monkeypatch.setattr(recover_from_wal, "users_in", lambda path: path)
    saved = Candidate("etcd03", SAVED, case.position, case.is_past_wal)
    chosen = recover_from_wal.recover_later_writes(backups, saved, case.damaged)
    assert chosen.snapshot is (case.replayed if wins else SAVED)
    assert [call.args for call in replay.call_args_list] == [
        ((backups, "c1"), "c1", base) for base in bases
    ]


@pytest.mark.parametrize("entries", [[], OpsError("damaged")])
@pytest.mark.parametrize("end", [None, Mock()])
def test_missing_or_unreadable_archive_ends_at_zero(end: Any, entries: Any) -> None:
    executor = Mock()
    executor.archive_of().entries_from.side_effect = [entries]
    assert recover_from_wal._archive_end(executor, Mock(archive_end=end)) == (0, 0)
