"""Which result a rebuild returns. The Python model of etcd stands in for a real one."""

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops.errors import DamagedData, Refused
from etcdops.formats.etcd_files.wal import Position
from etcdops.recovery.data_dir import comparison, rebuild
from etcdops.recovery.data_dir.rebuild import RebuildResult
from etcdops.recovery.data_dir.source import DataDirSource
from etcdops.recovery.data_dir.start_points import (
    LATEST,
    PREVIOUS,
    StartPoint,
    StartPoints,
    no_start_point_error,
)
from etcdops.recovery.data_dir.wal_scan import ScannedWal
from etcdops.recovery.replay import replay
from etcdops.recovery.replay.etcd_locator import EtcdCrashed, EtcdFailed
from etcdops.recovery.replay.etcd_replayer import SavedData
from etcdops.recovery.replay.python_replayer import python_replayer
from etcdops.recovery.store.witnesses import ReplayMismatch, Witness
from tests.support.builders.runs import build_run
from tests.unit.recovery.data_dir.synthetic import (
    GAP,
    NOOP,
    PADDING,
    commit,
    delete,
    encode,
    entry,
    grant,
    history,
    put,
    record,
    scan,
    write_snapshot,
)

pytestmark = pytest.mark.usefixtures("no_system_tmp")

A, B, C = put(b"a"), put(b"b"), put(b"c")
BASE, RAW, GUESS = "base.db", "raw.db", "guess.db"
EMPTY = StartPoint(None)


class Scenario:
    """A data directory in which, by default, entries 1 to 3 put `a`, `b` and `c`.

    Attributes:
        errors: The error that a replay raises, by the name of its starting point.
        replayed: The names of the starting points that were replayed, in order.
    """

    def __init__(self, work: Path) -> None:
        self.work = work
        self.wal = scan(work, [A, B, C])
        self.database: Path | None = None
        self.errors: dict[str, Exception] = {}
        self.replayed: list[str] = []

    def start(self, name: str, values: bytes, **contents: Any) -> StartPoint:
        contents = {"entry": len(values)} | contents
        snapshot = write_snapshot(self.work / name, history(values), **contents)
        snapshot = replace(snapshot, info=replace(snapshot.info, raw=name == RAW))
        if name == LATEST:
            self.database = snapshot.path
        return StartPoint(snapshot, contents["entry"], "that it fits" * (name == GUESS))

    def source(self, *starts: StartPoint, is_forced: bool = False) -> DataDirSource:
        run = build_run()
        locator: Any = SimpleNamespace(run=run, work=self.work, find=Path)
        candidates = StartPoints([*starts], no_start_point_error())
        return DataDirSource(
            self.database, self.wal, candidates, locator, is_forced=is_forced
        )

    def rebuild(self, *starts, revision=None, is_forced=False) -> RebuildResult:
        return rebuild.rebuild(self.source(*starts, is_forced=is_forced), revision)

    def refusal(self, *starts: StartPoint, revision: int | None = None) -> Refused:
        with pytest.raises(Refused) as caught:
            self.rebuild(*starts, revision=revision)
        return caught.value

    def replay_with_etcd(self, locator, replay_input, work):
        """Replay in Python; the saved file contains only the last record of `k`."""
        base = replay_input.base
        self.replayed.append(replay_input.origin)
        if error := self.errors.get(replay_input.origin):
            raise error
        with python_replayer(base, locator.work) as replayer:

            def save(path: Path) -> SavedData:
                (last,) = replayer.changes_with_prefix(b"k")
                records = [record(last.changed, last.value)]
                leases = replayer.state.leases
                saved = write_snapshot(
                    path, records, compacted=last.changed, leases=leases
                )
                return SavedData(path, saved.info, 1, replay_input.origin)

            replayer.save = save
            first = replay.first_entries(replay_input)[0]
            return work(
                replay.WalReplay(locator.run, replay_input, replayer, first, False)
            )

    def rewind(self, locator, snapshot, revision: int, release: str):
        assert (locator.work, release) == (self.work, "3.6.16")
        path = self.work / f"rewound {snapshot.name}"
        saved = write_snapshot(path, history(b"abc"[: revision - 1]))
        return SavedData(path, saved.info, 1, release), 0


@pytest.fixture(autouse=True)
def _any_release(monkeypatch) -> None:
    """Accept the origin that the fake replay saves in place of a release."""
    monkeypatch.setattr(comparison, "hashes_passwords_before_wal", lambda _: True)


@pytest.fixture
def scenario(tmp_path: Path, monkeypatch) -> Scenario:
    scenario = Scenario(tmp_path)
    monkeypatch.setattr(replay, "replay_with_etcd", scenario.replay_with_etcd)
    monkeypatch.setattr(rebuild, "rewind", scenario.rewind)
    return scenario


@pytest.mark.parametrize("revision", [None, 2], ids=["replay", "rewind"])
@pytest.mark.parametrize(
    ("worse", "better"),
    [(LATEST, PREVIOUS), (PREVIOUS, RAW), (RAW, BASE), (GUESS, LATEST)],
)
def test_most_trustworthy_start_is_used(scenario, worse, better, revision) -> None:
    starts = scenario.start(worse, b"ab"), scenario.start(better, b"ab")
    found = scenario.rebuild(*starts, revision=revision)
    assert found.start == starts[1]
    assert found.saved.info.revision == found.committed == (revision or 4)
    assert found.findings == ()


def test_start_with_hidden_keys_is_used_last(scenario) -> None:
    previous = replace(scenario.start(PREVIOUS, b"ab"), hidden_keys=(b"old",))
    latest = scenario.start(LATEST, b"abc")
    found = scenario.rebuild(previous, latest)
    assert (found.start, found.doubts) == (latest, [])


@pytest.mark.parametrize(
    ("terms", "own_term", "expected"),
    [
        pytest.param({2: 1, 4: 3, 6: 4}, 2, 4, id="term of the last replayed entry"),
        pytest.param({2: 1}, 5, 5, id="database is ahead of the WAL"),
    ],
)
def test_position_has_the_highest_term_that_the_result_includes(
    scenario, terms, own_term, expected
) -> None:
    found = scenario.rebuild(scenario.start(BASE, b"a"))
    start = scenario.start(LATEST, b"a", meta=[(b"term", own_term.to_bytes(8))])
    wal = replace(scenario.wal, terms=terms)
    assert replace(found, start=start).position(wal) == Position(expected, 3)


def test_start_that_reaches_further_is_preferred(scenario) -> None:
    scenario.wal = scan(scenario.work, [A, GAP, C])
    starts = scenario.start(BASE, b"a"), scenario.start(LATEST, b"ab")
    assert scenario.rebuild(*starts).start == starts[1]
    assert rebuild.start_for_history(scenario.source(*starts[::-1])) == starts[1]


def test_latest_commit_is_no_cross_check_if_it_reaches_less_far(scenario) -> None:
    scenario.wal = scan(scenario.work, [A, GAP, C])
    found = scenario.rebuild(scenario.start(LATEST, b"a"), scenario.start(BASE, b"ab"))
    assert (scenario.replayed, found.disagreement) == ([BASE], "")


def test_result_is_cross_checked_against_the_latest_commit_only(scenario) -> None:
    latest = scenario.start(LATEST, b"abc")
    base = scenario.start(BASE, b"a")
    found = scenario.rebuild(latest, scenario.start(PREVIOUS, b"ab"), base)
    assert scenario.replayed == [BASE, LATEST]
    assert (found.start, found.confirming_start, found.doubts) == (base, latest, [])
    assert (found.saved.release, found.saved.last_entry) == (BASE, 3)


def test_latest_commit_is_not_compared_with_itself(scenario) -> None:
    found = scenario.rebuild(scenario.start(LATEST, b"abc"))
    assert (scenario.replayed, found.confirming_start) == ([LATEST], None)
    assert found.is_in_step and not found.comparison.equal


@pytest.mark.parametrize(
    ("requests", "values", "index", "is_confirmed"),
    [
        pytest.param([A, B, C], b"abc", 3, True, id="last write found"),
        pytest.param([A, B, C], b"ab", 2, True, id="later writes replayed"),
        pytest.param([A, B, delete(b"x")], b"ab", 3, True, id="no later effect"),
        pytest.param([NOOP], b"ab", 1, True, id="idle since a restore"),
        pytest.param([A, B, A, B], b"abab", 4, True, id="puts repeat"),
        pytest.param([A, B, A, B], b"abab", 2, False, id="puts applied twice"),
        pytest.param([NOOP, A, B], b"ab", 1, False, id="entry is too early"),
        pytest.param([A, B, C], b"ac", 1, False, id="last write comes later"),
        pytest.param([A], b"abc", 3, False, id="WAL ends too early"),
        pytest.param([], b"abc", 3, False, id="no WAL"),
    ],
)
def test_single_commit_is_confirmed_if_it_is_in_step_with_the_wal(
    scenario, requests, values, index, is_confirmed
) -> None:
    scenario.wal = scan(scenario.work, requests)
    found = scenario.rebuild(scenario.start(LATEST, values, entry=index))
    assert (not found.doubts) == is_confirmed


def test_rewound_commit_is_confirmed_by_the_wal(scenario) -> None:
    assert not scenario.rebuild(scenario.start(LATEST, b"abc"), revision=2).doubts


def test_wal_does_not_confirm_a_database_with_unchecked_or_suspect_pages(scenario):
    assert scenario.rebuild(scenario.start(RAW, b"abc")).doubts
    latest = scenario.start(LATEST, b"abc")
    assert scenario.rebuild(latest, is_forced=True).doubts
    assert scenario.rebuild(replace(latest, doubt="zeros")).doubts == ["zeros"]


def test_disagreement_with_the_latest_commit_is_recorded(scenario) -> None:
    latest = scenario.start(LATEST, b"abc", leases=[7])
    previous = scenario.start(PREVIOUS, b"ab")
    found = scenario.rebuild(latest, previous)
    assert (found.start, found.confirming_start) == (previous, None)
    assert found.disagreement and found.doubts


@pytest.mark.parametrize("different", [0, 1])
def test_file_from_the_database_replaces_an_equal_one_from_an_empty_cluster(
    scenario, monkeypatch, different
) -> None:
    comparison = rebuild.RecordComparison(9, 4, different)
    monkeypatch.setattr(rebuild, "compare", lambda *_: comparison)
    found = scenario.rebuild(scenario.start(LATEST, b"ab"), EMPTY)
    assert found.start == EMPTY
    assert (found.saved.release == LATEST) == (not different)


@pytest.mark.parametrize(
    ("committed", "revision", "expected"),
    [(0, None, 1), (2, None, 2), (3, None, 3), (4, None, 4), (4, 3, 3), (1, 3, 2)],
)
def test_uncommitted_entries_are_replayed_but_not_counted_as_committed(
    scenario, committed, revision, expected
) -> None:
    entries = [entry(1, A), entry(2, NOOP), entry(3, B), entry(4, C)]
    file = scenario.work / "0.wal"
    file.write_bytes(encode(*entries, commit(committed)) + PADDING)
    scenario.wal = ScannedWal.read([file])
    found = scenario.rebuild(EMPTY, revision=revision)
    assert (found.committed, found.saved.info.revision) == (expected, revision or 4)


@pytest.mark.parametrize(
    ("revision", "kind"), [(5, "log-does-not-reach"), (2, "no-earlier-backup")]
)
def test_unreachable_revision_is_refused(scenario, revision, kind) -> None:
    refusal = scenario.refusal(
        scenario.start(BASE, b"ab", compacted=3), revision=revision
    )
    assert refusal.kind == kind
    assert "--allow-damage" not in refusal.hint


def test_revision_beyond_a_gap_is_reached_by_rewinding(scenario) -> None:
    scenario.wal = scan(scenario.work, [A, GAP, C])
    latest = scenario.start(LATEST, b"abc")
    found = scenario.rebuild(latest, scenario.start(BASE, b"a"), revision=3)
    assert (found.start, found.saved.info.revision) == (latest, 3)


@pytest.mark.parametrize("revision", [None, 2], ids=["replay", "rewind"])
def test_database_that_is_missing_a_write_is_used_only_if_forced(scenario, revision):
    stale = scenario.start(LATEST, b"ab", entry=3)
    assert "--allow-damage" in scenario.refusal(stale, revision=revision).hint
    forced = scenario.rebuild(stale, revision=revision, is_forced=True)
    assert len(forced.findings) == 1
    assert forced.doubts == [*forced.findings]


@pytest.mark.parametrize(("name", "findings"), [(LATEST, 1), (RAW, 1), (BASE, 0)])
def test_only_a_start_without_checksums_is_audited(scenario, name, findings) -> None:
    scenario.wal = scan(scenario.work, [grant(7), A])
    found = scenario.rebuild(scenario.start(name, b"a", entry=2))
    assert len(found.findings) == findings


def test_history_is_refused_if_every_commit_is_missing_a_write(scenario) -> None:
    source = scenario.source(scenario.start(LATEST, b"ab", entry=3))
    with pytest.raises(Refused):
        rebuild.start_for_history(source)


@pytest.mark.parametrize("name", [BASE, RAW, ""])
def test_history_uses_the_earliest_start_without_an_audit(scenario, name) -> None:
    earliest = scenario.start(name, b"a", entry=2) if name else EMPTY
    source = scenario.source(scenario.start(LATEST, b"abc"), earliest)
    assert rebuild.start_for_history(source) == earliest


MISMATCH = ReplayMismatch("the keys differ", Witness(None, 1))


@pytest.mark.parametrize(
    ("name", "error", "is_skipped"),
    [
        (PREVIOUS, DamagedData("bad page"), True),
        (PREVIOUS, MISMATCH, True),
        (BASE, EtcdCrashed("panic"), True),
        (BASE, EtcdFailed("release not found"), True),
        (BASE, DamagedData("bad entry"), False),
        (BASE, MISMATCH, False),
    ],
)
def test_damage_is_blamed_only_on_a_start_without_checksums(
    scenario, name, error, is_skipped
) -> None:
    scenario.errors[name] = error
    starts = scenario.start(LATEST, b"abc"), scenario.start(name, b"ab")
    if is_skipped:
        assert scenario.rebuild(*starts).start == starts[0]
    else:
        with pytest.raises(type(error)) as caught:
            scenario.rebuild(*starts)
        assert caught.value is error


def test_mismatch_suggests_another_etcd_release(scenario) -> None:
    scenario.errors[BASE] = ReplayMismatch("the keys differ", Witness(None, 1))
    with pytest.raises(ReplayMismatch) as caught:
        scenario.rebuild(scenario.start(BASE, b"ab"))
    assert "--etcd" in caught.value.hint


@pytest.mark.parametrize(
    ("name", "last_equal", "different", "is_refused"),
    [
        (BASE, 2, 1, False),
        (GUESS, 2, 0, False),
        (GUESS, 2, 1, True),
        (GUESS, 3, 1, False),
        (GUESS, 3, 11, True),
        (PREVIOUS, 2, 11, False),
    ],
)
def test_database_can_refute_a_start_that_is_not_its_own(
    scenario, monkeypatch, name, last_equal, different, is_refused
) -> None:
    comparison = rebuild.RecordComparison(99, last_equal, different)
    monkeypatch.setattr(rebuild, "compare", lambda *_: comparison)
    start = scenario.start(name, b"a")
    if is_refused:
        assert scenario.refusal(start).kind == "data-differs"
    else:
        assert scenario.rebuild(start).comparison == comparison


@pytest.mark.parametrize(("name", "may_remove"), [(BASE, True), (GUESS, False)])
def test_removing_the_database_is_suggested_only_for_a_verified_base(
    scenario, name, may_remove
) -> None:
    scenario.start(LATEST, b"xyz")
    refusal = scenario.refusal(scenario.start(name, b"a"))
    assert (refusal.kind, "remove it" in refusal.hint) == ("data-differs", may_remove)
    assert "--base" in refusal.hint


def test_refusal_names_the_gap_that_hides_the_revision(scenario) -> None:
    scenario.wal = scan(scenario.work, [A, GAP, C])
    refusal = scenario.refusal(scenario.start(BASE, b"a"), revision=4)
    assert scenario.wal.problem_after(1) in refusal.message


def test_missing_etcd_is_reported_before_any_replay(scenario) -> None:
    def find(release: str) -> None:
        raise EtcdFailed("not found")

    source = scenario.source(EMPTY)
    source.locator.find = find
    with pytest.raises(EtcdFailed):
        rebuild.rebuild(source, None)
    assert not scenario.replayed
