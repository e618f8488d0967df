"""Which of two starting points is used, and when the result counts as confirmed."""

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops.errors import Refused
from etcdops.formats.etcd_files.wal import WalBeginning
from etcdops.recovery.data_dir import rebuild
from etcdops.recovery.data_dir.audit import Mismatch
from etcdops.recovery.data_dir.comparison import RecordComparison
from etcdops.recovery.data_dir.rebuild import RebuildResult, choose
from etcdops.recovery.data_dir.source import DataDirSource
from etcdops.recovery.data_dir.start_points import (
    LATEST,
    PREVIOUS,
    StartPoint,
    StartPoints,
    no_start_point_error,
)
from etcdops.recovery.data_dir.wal_scan import ScannedWal
from etcdops.recovery.replay.etcd_locator import EtcdCrashed, EtcdFailed
from tests.support.builders.runs import build_run
from tests.unit.recovery.data_dir.starts import start_at

NEW = start_at(LATEST, revision=5, entry=8)
OLD = start_at(PREVIOUS, revision=4, entry=7)
BASE = start_at("base.db", revision=2, entry=3)
HIDING_NEW, HIDING_OLD = (replace(start, hidden_keys=(b"k",)) for start in (NEW, OLD))
SAVED: Any = SimpleNamespace(info=NEW.snapshot.info)
REPRODUCED = RecordComparison(equal=4, last_equal=5)


def result(start: StartPoint, **evidence: Any) -> RebuildResult:
    return RebuildResult(SAVED, start, 5, **evidence)


def source_with(*starts: StartPoint) -> DataDirSource:
    locator: Any = SimpleNamespace(run=build_run(), find=Path)
    wal = ScannedWal([], WalBeginning(), [range(1, 10)])
    return DataDirSource(
        None, wal, StartPoints([*starts], no_start_point_error()), locator
    )


def rebuild_with(monkeypatch, errors: dict[StartPoint, Exception]) -> RebuildResult:
    def replay(wanted: int, source: DataDirSource, start: StartPoint) -> RebuildResult:
        if start in errors:
            raise errors[start]
        return result(start)

    monkeypatch.setattr(rebuild, "_replay", replay)
    monkeypatch.setattr(rebuild, "_check_against_wal", lambda _, found: found)
    return rebuild.rebuild(source_with(NEW, OLD), None)


@pytest.mark.parametrize(("fails", "used"), [(NEW, OLD), (OLD, NEW)])
def test_other_starting_point_is_used_if_etcd_fails_on_one(
    monkeypatch, capsys, fails, used
):
    found = rebuild_with(monkeypatch, {fails: EtcdFailed("etcd has stopped")})
    assert (found.start, found.confirming_start) == (used, None)
    assert "etcd has stopped" in capsys.readouterr().err


def test_a_crash_on_both_commits_is_blamed_on_the_data(monkeypatch) -> None:
    with pytest.raises(Refused) as caught:
        rebuild_with(monkeypatch, dict.fromkeys([NEW, OLD], EtcdCrashed("panic: x")))
    assert "--allow-damage" in caught.value.hint


def test_a_full_disk_is_not_blamed_on_the_data(monkeypatch) -> None:
    with pytest.raises(EtcdFailed, match="no space"):
        rebuild_with(monkeypatch, dict.fromkeys([NEW, OLD], EtcdFailed("no space")))


@pytest.mark.parametrize(
    ("earlier", "latest", "used", "why"),
    [
        (result(BASE), result(NEW), BASE, "protected by checksums"),
        (result(OLD), result(NEW), OLD, "most likely to damage the latest"),
        (result(OLD, findings=("x",)), result(NEW), NEW, "matches the WAL better"),
        (result(OLD), result(NEW, findings=("x",)), OLD, "matches the WAL better"),
        (result(OLD, findings=("x",)), result(HIDING_NEW), OLD, "lost its oldest keys"),
        (
            result(HIDING_OLD, findings=("x",)),
            result(HIDING_NEW),
            HIDING_NEW,
            "matches the WAL better",
        ),
        (
            result(OLD, comparison=RecordComparison(equal=99, different=11)),
            result(NEW),
            NEW,
            "contradicts 11 records",
        ),
    ],
)
def test_a_disagreement_names_the_start_and_the_reason(earlier, latest, used, why):
    chosen = choose(earlier, latest)
    assert chosen.start == used
    assert f"the result is based on {used}, because" in chosen.disagreement
    assert why in chosen.disagreement
    assert bool(chosen.doubts) == (used != BASE)


@pytest.mark.parametrize(
    ("found", "doubt"),
    [
        (result(BASE), ""),
        (result(StartPoint(None)), ""),
        (result(OLD, comparison=REPRODUCED), ""),
        (result(NEW), "no checksums"),
        (result(NEW, is_in_step=True), ""),
        (result(NEW, is_in_step=True, findings=("a lease",)), "a lease"),
        # No key was written between the commits, so they share all key pages.
        (
            result(OLD, comparison=RecordComparison(3, 4), confirming_start=NEW),
            "no checksums",
        ),
        (result(OLD, comparison=REPRODUCED, findings=("a lease",)), "a lease"),
        (result(replace(OLD, doubt="zeros"), comparison=REPRODUCED), "zeros"),
        (result(OLD, comparison=replace(REPRODUCED, different=1)), "differ"),
        (
            result(replace(BASE, unverified_assumption="that it matches")),
            "could not verify that it",
        ),
        (
            result(
                replace(BASE, unverified_assumption="that it matches"),
                comparison=REPRODUCED,
            ),
            "",
        ),
    ],
)
def test_only_a_verified_result_is_confirmed(found: RebuildResult, doubt: str) -> None:
    assert len(found.doubts) == bool(doubt)
    assert doubt in "".join(found.doubts)


@pytest.mark.parametrize(
    ("equal", "different", "is_refused"),
    [(50_000, 10, False), (50_000, 11, True), (50_000, 3000, True), (2, 3, True)],
)
def test_a_base_is_refused_if_too_many_records_differ(
    monkeypatch, equal: int, different: int, is_refused: bool
) -> None:
    comparison = RecordComparison(equal, 5, different, first_different=3)
    monkeypatch.setattr(rebuild, "_replay", lambda *_: result(BASE))
    monkeypatch.setattr(rebuild, "compare", lambda *_: comparison)
    if is_refused:
        with pytest.raises(Refused, match=f"{different:,} records in the database"):
            rebuild.rebuild(source_with(BASE), None)
    else:
        assert rebuild.rebuild(source_with(BASE), None).comparison == comparison


@pytest.mark.parametrize(
    ("starts", "mismatch", "used", "warning"),
    [
        ([NEW, OLD], None, NEW, ""),
        ([NEW, OLD, BASE], None, BASE, ""),
        (
            [NEW, OLD],
            Mismatch("a key", is_certain=True),
            OLD,
            f"cannot use {NEW}: a key",
        ),
        ([NEW, OLD], Mismatch("a lease"), NEW, "may be damaged: a lease"),
    ],
)
def test_history_uses_the_previous_commit_only_if_latest_is_damaged(
    monkeypatch, capsys, starts, mismatch, used, warning
) -> None:
    def audit(snapshot: Path, wal: ScannedWal, last_entry: int) -> list[Mismatch]:
        return [mismatch] if mismatch and snapshot.name == LATEST else []

    monkeypatch.setattr(rebuild, "audit", audit)
    assert rebuild.start_for_history(source_with(*starts)) == used
    reported = capsys.readouterr().err
    assert warning in reported and bool(reported) == bool(warning)
