"""What a member's files show about its last writes, and how that is reported."""

from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from etcdops.errors import DamagedData, DiskFull, HostError, Refused
from etcdops.formats.etcd_files.wal import Position
from etcdops.recovery.data_dir.key_comparison import KeyComparison
from etcdops.recovery.data_dir.wal_scan import ScannedWal
from etcdops.tasks.restore import search as searching
from etcdops.tasks.restore import verdict
from etcdops.tasks.restore.candidates import Candidate
from etcdops.tasks.restore.member_copy import MemberCopy
from etcdops.tasks.restore.search import Search
from etcdops.tasks.restore.verdict import Overrides
from tests.support.builders.cluster_state import config
from tests.support.builders.runs import build_run
from tests.support.fakes.fleet import FakeFleet


def candidate(name, term, index, revision, **known) -> Candidate:
    snapshot = SimpleNamespace(
        info=SimpleNamespace(revision=revision), manifest=SimpleNamespace(keys=revision)
    )
    position = Position(term, index)
    return Candidate(name, snapshot, position, name, name, revision, **known)


def copy(rebuilt=None, end=(2, 50), id_="c1", tail_problem="", last_write=0):
    term, last = end
    scanned = ScannedWal(
        [],
        ranges=[range(1, last + 1)] if last else [],
        terms={term: 1},
        tail_problem=tail_problem,
        last_write=Position(term, last_write or last),
    )
    return MemberCopy(
        Mock(),
        "etcd02",
        Path("/nonexistent"),  # reading a copy deletes its directory
        identity={"cluster_id": id_},
        wal=scanned,
        rebuilt=rebuilt,
        commit=rebuilt and Mock(),
        error="" if rebuilt else "its database is unusable",
        is_read=True,
    )


SURVIVOR = candidate("etcd03", 2, 50, 40)
AHEAD = candidate("etcd02", 2, 60, 50)


@pytest.fixture
def search(monkeypatch, tmp_path) -> Search:
    """Return a search that knows only the survivor."""
    monkeypatch.setattr(searching, "compare_keys", lambda *_: KeyComparison())
    monkeypatch.setattr(searching, "last_entry_in", lambda path: 0)
    run = build_run(config=config(), fleet=FakeFleet())
    run.command = "inv recover"
    backups = SimpleNamespace(run=run, work=tmp_path)
    return Search(backups, "c1", is_isolated=True, candidates=[SURVIVOR])


# The copy, whether its database is used, whether it blocks, and why it is named.
CASES = {
    "ahead": (copy(AHEAD, (2, 60)), True, False, ""),
    "level": (copy(candidate("etcd02", 2, 50, 40)), False, False, ""),
    "behind": (copy(candidate("etcd02", 2, 45, 35), (2, 45)), False, False, ""),
    "only its database is left": (
        copy(candidate("etcd02", 0, 60, 50, is_past_wal=True), (0, 0), "c1", "x"),
        True,
        False,
        "",
    ),
    "ahead, with writes after a gap": (copy(AHEAD, (2, 70)), True, True, "omitted"),
    "ahead, without writes after a gap": (
        copy(AHEAD, (2, 70), last_write=60),
        True,
        False,
        "",
    ),
    "unusable, and level": (copy(), False, False, ""),
    "unusable, and its WAL was superseded": (copy(end=(1, 70)), False, False, ""),
    "unusable, with later writes": (copy(end=(2, 51)), False, True, "omitted"),
    "unusable, like the end of its WAL": (
        copy(end=(2, 30), tail_problem="the WAL is torn"),
        False,
        False,
        "the WAL is torn",
    ),
    "level, up to damage at the end of its WAL": (
        copy(candidate("etcd02", 2, 50, 40), tail_problem="the WAL is torn"),
        False,
        False,
        "the WAL is torn",
    ),
    "one behind, up to damage at the end of its WAL": (
        copy(candidate("etcd02", 2, 49, 39), (2, 49), tail_problem="x"),
        False,
        False,
        "",
    ),
    "behind, up to damage at the end of its WAL": (
        copy(candidate("etcd02", 2, 45, 35), (2, 45), tail_problem="x"),
        False,
        False,
        "",
    ),
    "from before a restore": (
        copy(candidate("etcd02", 9, 900, 800), (9, 900), "c0"),
        False,
        False,
        "a different cluster (c0)",
    ),
}


@pytest.mark.parametrize(
    ("damaged", "is_used", "blocks", "why"), CASES.values(), ids=CASES
)
def test_database_is_used_if_it_is_newer_and_the_rest_is_named(
    search, damaged, is_used, blocks, why
):
    search.add_copy(damaged)
    choice = search.choose()
    assert choice.chosen is (damaged.rebuilt if is_used else SURVIVOR)
    assert bool(choice.losses) == blocks
    reasons = [*verdict.unused_data(search, choice)]
    assert len(reasons) == bool(why)
    for reason in reasons:
        assert "etcd02" in reason.message
        assert why in reason.message and "snapshot.rebuild" in reason.hint


@pytest.mark.parametrize(
    ("rescued", "base"),
    [
        ({}, "copy the database of etcd03 to BASE"),
        ({"etcd03": "a-rescue"}, "`inv snapshot.verify a-rescue --to=BASE`"),
    ],
)
def test_refusal_names_a_base_and_only_its_own_flag_accepts_the_loss(
    search, rescued, base
):
    search.add_copy(copy(end=(2, 51)))
    search.rescued = rescued
    search.run.yes = True
    with pytest.raises(Refused) as caught:
        verdict.settle(search, search.choose(), Overrides())
    assert caught.value.kind == "newer-writes"
    assert f"{base}; `inv snapshot.rebuild --data=COPY --base=BASE" in caught.value.hint
    assert caught.value.hint.endswith("`inv recover --accept-loss`")
    assert verdict.settle(search, search.choose(), Overrides(True)) is SURVIVOR


def test_accepting_a_loss_does_not_settle_which_copy_is_right(search, monkeypatch):
    monkeypatch.setattr(searching, "compare_keys", lambda *_: KeyComparison(5, 5))
    search.add_copy(copy(AHEAD, (2, 60)))
    search.run.command = "inv recover --trust-copy=wal"
    with pytest.raises(Refused) as caught:
        verdict.settle(search, search.choose(), Overrides(True))
    assert caught.value.kind == "copies-differ"
    for name in ("etcd02", "etcd03"):
        assert f"`inv recover --trust-copy={name}`" in caught.value.hint


@pytest.mark.parametrize(
    ("error", "blocks"),
    [(DiskFull("full"), True), (HostError("I/O error", host="etcd02"), False)],
)
def test_wal_that_could_not_be_fetched_blocks_only_if_it_may_be_readable(
    search, monkeypatch, tmp_path, error, blocks
):
    monkeypatch.setattr(MemberCopy, "_read_wal", Mock(side_effect=error))
    search.add_copy(MemberCopy.with_wal(search.run, "etcd02", tmp_path))
    choice = search.choose()
    (trace,) = choice.omitted
    assert (trace.source, trace.origin) == ("the data of etcd02", "etcd02")
    assert bool(choice.losses) == blocks


@pytest.mark.parametrize("is_damaged", [False, True])
def test_snapshot_without_a_witness_is_checked_against_its_wal(
    search, monkeypatch, is_damaged
):
    doubtful = candidate("etcd02", 2, 60, 50, doubts=("a lost page",))
    own = copy(end=(2, 60))
    own.audited = Mock(side_effect=[DamagedData("no key") if is_damaged else doubtful])
    search.add_copy(own)
    search.add_saved(AHEAD)
    choice = search.choose()
    assert choice.chosen is (SURVIVOR if is_damaged else doubtful)
    assert bool(choice.losses) == is_damaged


@pytest.mark.parametrize(
    ("error", "rebuilt", "words"),
    [("no space", None, "no space"), ("", AHEAD, "after 60"), ("", None, "")],
)
def test_obstacle_is_known_without_the_other_sources(error, rebuilt, words):
    damaged = copy(rebuilt, (2, 70))
    damaged.error = error
    assert words in damaged.obstacle.message if words else not damaged.obstacle
