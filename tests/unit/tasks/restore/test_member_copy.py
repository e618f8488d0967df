"""Which of several sources a recovery uses, and which data it names as unused."""

from __future__ import annotations

from contextlib import nullcontext
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from etcdops.errors import HostsFailed
from etcdops.formats.etcd_files.wal import Position
from etcdops.recovery.data_dir.comparison import RecordComparison
from etcdops.recovery.data_dir.wal_scan import ScannedWal
from etcdops.tasks.restore import member_copy, set_aside_source
from etcdops.tasks.restore.candidates import Candidate, newest
from etcdops.tasks.restore.member_copy import MemberCopy, choose, unused_data
from etcdops.tasks.restore.survivors import Survivors


def candidate(source, term, index, revision, id_="c1", **known) -> Candidate:
    snapshot = SimpleNamespace(
        info=SimpleNamespace(revision=revision),
        manifest=SimpleNamespace(cluster_id=id_),
        path=None,
    )
    return Candidate(source, snapshot, Position(term, index), **known)


def copy(rebuilt=None, end=(2, 50), id_="c1", token="", tail_problem="") -> MemberCopy:
    term, last = end
    scanned = ScannedWal(
        [],
        ranges=[range(1, last + 1)] if last else [],
        terms={term: 1},
        tail_problem=tail_problem,
    )
    return MemberCopy(
        Mock(),
        "etcd02",
        Path(),
        identity={"cluster_id": id_, "token": token},
        wal=scanned,
        rebuilt=rebuilt,
        error="" if rebuilt else "its database is unusable",
    )


@pytest.fixture(autouse=True)
def comparison(monkeypatch) -> RecordComparison:
    result = RecordComparison(equal=40, last_equal=40)
    monkeypatch.setattr(member_copy, "compare", lambda *_: result)
    return result


@pytest.mark.parametrize(
    ("second", "wins"),
    [
        (candidate("b", 3, 81, 7), True),
        (candidate("b", 4, 70, 5), True),
        (candidate("b", 2, 90, 9), False),  # its last entries were never committed
        (candidate("b", 2, 70, 9, is_past_wal=True), True),
        (candidate("b", 2, 70, 7, is_past_wal=True), False),
        (candidate("b", 3, 80, 8), True),  # the other has skipped a write
        (candidate("b", 3, 80, 7), False),
    ],
)
def test_newest_candidate_is_chosen_by_wal_and_revision(second, wins):
    first = candidate("a", 3, 80, 7)
    assert newest([first, second]) is (second if wins else first)


SURVIVOR = candidate("etcd03", 2, 50, 40)
AHEAD = candidate("etcd02", 2, 60, 50)
# The copy, whether its database is used, and the reason why it is named.
CASES = {
    "ahead": (copy(AHEAD, (2, 60)), True, ""),
    "level": (copy(candidate("etcd02", 2, 50, 40)), False, ""),
    "behind": (copy(candidate("etcd02", 2, 45, 35), (2, 45)), False, ""),
    "only its database is left": (
        copy(
            candidate("etcd02", 0, 60, 50, is_past_wal=True), (0, 0), tail_problem="x"
        ),
        True,
        "",
    ),
    "ahead, with entries after a gap": (copy(AHEAD, (2, 70)), True, "entry 70"),
    "unusable, and its WAL was replayed": (copy(), False, ""),
    "unusable, and its WAL was superseded": (copy(end=(1, 70)), False, ""),
    "unusable, with later entries": (copy(end=(2, 51)), False, "entry 51"),
    "unusable, like the end of its WAL": (copy(tail_problem="x"), False, "unusable"),
    "level, up to damage at the end of its WAL": (
        copy(candidate("etcd02", 2, 50, 40), tail_problem="the WAL is torn"),
        False,
        "the WAL is torn",
    ),
    "behind, up to damage at the end of its WAL": (
        copy(candidate("etcd02", 2, 45, 35), (2, 45), tail_problem="x"),
        False,
        "",
    ),
    "from before a restore": (
        copy(candidate("etcd02", 9, 900, 800, "c0"), (9, 900), "c0"),
        False,
        "a different cluster (c0)",
    ),
}


@pytest.mark.parametrize(("damaged", "is_used", "why"), CASES.values(), ids=CASES)
def test_database_is_used_if_it_is_newer_and_the_rest_is_named(damaged, is_used, why):
    chosen = choose(SURVIVOR, [damaged])
    assert chosen is (damaged.rebuilt if is_used else SURVIVOR)
    reasons = [*unused_data(chosen, [damaged])]
    assert len(reasons) == bool(why)
    for reason in reasons:
        assert why in reason.message and "snapshot.rebuild" in reason.hint


@pytest.mark.parametrize(("first_different", "is_used"), [(12, False), (41, True)])
def test_database_must_match_the_common_history(comparison, first_different, is_used):
    comparison.first_different = first_different
    damaged = [copy(AHEAD, (2, 60))]
    chosen = choose(SURVIVOR, damaged)
    assert (chosen is AHEAD) == is_used
    reasons = [*unused_data(chosen, damaged)]
    assert ["does not match" in reason.message for reason in reasons] == [True] * (
        not is_used
    )


@pytest.mark.parametrize(
    ("term", "first_different", "is_used"),
    [(3, 36, True), (3, 35, False), (2, 36, False)],
)
def test_deposed_leader_may_differ_in_its_uncommitted_writes(
    comparison, term, first_different, is_used
):
    comparison.first_different = first_different
    deposed = replace(SURVIVOR, position=Position(2, 50, committed=45))
    newer = candidate("etcd02", term, 60, 50)
    assert (choose(deposed, [copy(newer)]) is newer) == is_used


@pytest.mark.parametrize(
    ("intact", "chosen", "fails"),
    [
        (None, SURVIVOR, True),
        (candidate("etcd03", 2, 49, 39), SURVIVOR, True),
        (SURVIVOR, SURVIVOR, False),
        (None, AHEAD, False),
    ],
)
def test_damaged_last_record_of_the_newest_survivor_stops_the_task(
    intact, chosen, fails
):
    survivors = Survivors(intact, [copy(SURVIVOR, tail_problem="x")])
    with pytest.raises(HostsFailed) if fails else nullcontext():
        assert survivors.require_included(chosen) is chosen


def test_newest_cluster_wins_if_every_member_is_damaged():
    old = copy(
        candidate("etcd01", 9, 900, 800, "c0"), id_="c0", token="a-20260101T000000Z-0a"
    )
    new = copy(AHEAD, token="a-20260202T000000Z-0b")
    assert choose(None, [old, new]) is AHEAD
    assert choose(None, [copy()]) is None


@pytest.mark.parametrize(
    ("error", "rebuilt", "words"),
    [("no space", None, "no space"), ("", AHEAD, "after 60"), ("", None, "")],
)
def test_obstacle_is_known_without_the_other_sources(error, rebuilt, words):
    damaged = copy(rebuilt, (2, 70))
    damaged.error = error
    assert words in damaged.obstacle.message if words else not damaged.obstacle


class SetAside:
    """The set-aside data of three hosts, of which etcd03 has stopped last."""

    def __init__(self, monkeypatch) -> None:
        self.ends = {"etcd01": 58, "etcd02": 59, "etcd03": 60}
        self.unusable: set[str] = set()
        self.read: list[str] = []
        self.backups = Mock(run=Mock(names=[*self.ends], left_to_do=[]))
        self.replayed = None
        monkeypatch.setattr(MemberCopy, "with_wal", self._with_wal)
        monkeypatch.setattr(set_aside_source, "_replay", lambda *_: self.replayed)

    def _with_wal(self, run, name, work, aside) -> MemberCopy:
        result = copy(end=(2, self.ends[name]))
        result.name = name
        result.rebuild = partial(self._rebuild, result)
        return result

    def _rebuild(self, result: MemberCopy) -> None:
        self.read.append(result.name)
        if result.name not in self.unusable:
            end = self.ends[result.name]
            result.rebuilt, result.error = candidate(result.name, 2, end, end), ""

    def revision(self) -> int:
        old = Mock(restores=dict.fromkeys(self.ends, Mock(set_aside=["ID"])))
        return set_aside_source.read_set_aside(self.backups, old, "ID").info.revision


@pytest.fixture
def aside(monkeypatch) -> SetAside:
    return SetAside(monkeypatch)


def test_undo_reads_only_the_database_with_the_newest_wal(aside):
    assert (aside.revision(), aside.read) == (60, ["etcd03"])
    aside.backups.run.ui.warn.assert_not_called()


@pytest.mark.parametrize("replayed", [candidate("the WAL", 2, 60, 60), None])
def test_undo_replays_the_wal_of_an_unusable_database_or_names_it(aside, replayed):
    aside.unusable = {"etcd03"}
    aside.replayed = replayed
    assert aside.revision() == (60 if replayed else 59)
    named = ["etcd03" in reason.message for reason in aside.backups.run.left_to_do]
    assert named == ([] if replayed else [True])


@pytest.mark.parametrize(("hosts", "warns"), [(2, False), (1, True)])
def test_undo_warns_if_only_a_minority_has_the_data(aside, hosts, warns):
    aside.ends = dict([*aside.ends.items()][:hosts])
    aside.revision()
    assert aside.backups.run.ui.warn.called == warns
