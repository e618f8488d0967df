"""What snapshot.rebuild writes, refuses and reports, given the result of a replay."""

import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops.errors import NeedsAttention, Refused, UsageError
from etcdops.formats.etcd.releases import BUMP
from etcdops.formats.etcd_files.protobuf import message
from etcdops.formats.etcd_files.verify import seal, verify_snapshot
from etcdops.formats.etcd_state.state import NOSPACE
from etcdops.recovery.data_dir.comparison import RecordComparison
from etcdops.recovery.data_dir.rebuild import RebuildResult
from etcdops.recovery.data_dir.repeat_restore import copy_with_revision
from etcdops.recovery.data_dir.salvage import SalvageResult
from etcdops.recovery.data_dir.source import DataDirFlags, DataDirSource
from etcdops.recovery.data_dir.start_points import (
    LATEST,
    StartPoint,
    StartPoints,
    no_start_point_error,
)
from etcdops.recovery.data_dir.wal_scan import ScannedWal
from etcdops.recovery.replay.etcd_locator import EtcdFailed, ReplaySite
from etcdops.recovery.replay.etcd_replayer import SavedData
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.tasks.backup import rebuild_snapshot
from tests.support.builders.runs import build_run
from tests.unit.recovery.data_dir.synthetic import record, write_snapshot

NOW = datetime(2026, 8, 20, tzinfo=UTC)
NOW_REVISION = int(NOW.timestamp()) * 1_000_000
CORRUPT = 2
FLAGS = DataDirFlags("data")
OUTPUT = Path("new.db")

# Each of these describes a data directory as changes to ``Member``'s attributes.
FROM_DATABASE = {"start_name": LATEST}  # it has no checksums
GAP = {"wal": {"ranges": [range(1, 10), range(12, 14)]}}
DAMAGED_TAIL = {"wal": {"tail_problem": "the last file is damaged"}}
DATABASE_AHEAD = {"comparison": {"reached": 8}}
CONTRADICTED = {"result": {"findings": ("a put is missing",)}}
HIDDEN_KEY = {"start": {"hidden_keys": (b"hidden",)}}
SNAPSHOT_FILE = {
    "source": {"is_snapshot": True},
    "wal": {"ranges": [], "tail_problem": "the data directory has no WAL"},
}
THREE_MEMBERS = {"members": 3, "wal": {"last_member_change": 2}}


class Member:
    """The data of a single member, whose replay ends with entry 9 at revision 5.

    The value of the only key identifies the origin of each snapshot.

    Attributes:
        wal, source, start, comparison, result: Fields that differ from a clean replay.
        members: The number of members in the starting point.
        base_revision: The revision of the snapshot passed as --base, if any.
        refusal: The kind of refusal with which the exact replay fails, if any.
        bump_error: What the restore adds to the requested bump.
    """

    revision = 5
    start_name = "earlier.db"
    members = 1
    base_revision = 0
    refusal = ""
    alarms: tuple[int, ...] = ()
    bump_error = 0

    def __init__(self) -> None:
        self.wal = self.source = self.start = self.comparison = self.result = {}
        self.run = build_run(now=lambda: NOW)

    def has(self, *states: dict[str, Any]) -> Member:
        for state in states:
            vars(self).update(state)
        return self

    def task(self, revision=None, to=str(OUTPUT), **options: Any) -> str:
        """Run the task, and return why it needs attention, or ''."""
        try:
            rebuild_snapshot.rebuild_snapshot(self.run, FLAGS, to, revision, **options)
        except NeedsAttention as error:
            return error.message.removeprefix(f"{to} was written, but it ")
        return ""

    def snapshot(self, name: str, revision: int) -> Snapshot:
        alarms = [(message((1, 7), (2, kind)), b"") for kind in self.alarms]
        records = [record(revision, f"<{name}>".encode())]
        return write_snapshot(self.work / name, records, alarm=alarms)

    @contextmanager
    def open_source(self, run, flags, work: Path) -> Iterator[DataDirSource]:
        assert (run, flags) == (self.run, FLAGS)
        self.work = work
        sites = {"3.5.30": ReplaySite("3.5.30", "/opt/etcd 3.5", str(work))}
        locator: Any = SimpleNamespace(run=run, find=sites.__getitem__)
        wal = ScannedWal([], ranges=[range(1, 10)], terms={2: 1}, tail_problem="")
        first = self.snapshot(self.start_name, 2)
        first = replace(first, info=replace(first.info, members=[...] * self.members))
        starts = StartPoints(
            [StartPoint(first, 3, **self.start)], no_start_point_error()
        )
        base = self.base_revision and self.snapshot("base.db", self.base_revision)
        yield DataDirSource(
            None, replace(wal, **self.wal), starts, locator, base or None, **self.source
        )

    def rebuild(self, source: DataDirSource, revision: int | None) -> RebuildResult:
        if self.refusal:
            raise Refused("the replay failed", kind=self.refusal)
        saved = self.saved("replay", revision or self.revision)
        comparison = RecordComparison(**{"reached": 5} | self.comparison)
        result = RebuildResult(saved, source.starts[0], self.revision, comparison)
        return replace(result, **self.result)

    def salvage(self, source: DataDirSource, earlier: Snapshot | None) -> SalvageResult:
        assert source.starts
        if earlier:
            assert earlier.info == verify_snapshot(earlier.path)
        name = f"salvage with {earlier.path.name}" if earlier else "salvage"
        return SalvageResult(self.saved(name, 8), ["a lease is lost"])

    def saved(self, name: str, revision: int) -> SavedData:
        snapshot = self.snapshot(name, revision)
        return SavedData(snapshot.path, snapshot.info, 1, "3.5.30", last_entry=9)

    def restore_again(self, site, snapshot: Snapshot, name: str, bump: int) -> Snapshot:
        path = Path(site.directory, name)
        revision = snapshot.info.stored_revision + bump + self.bump_error
        copy_with_revision(snapshot.path, path, revision)
        return Snapshot(snapshot.name, path, seal(path), None)


@pytest.fixture
def member(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Member:
    """Replace the steps that need a real etcd or a real data directory."""
    monkeypatch.chdir(tmp_path)
    Path("data/snap").mkdir(parents=True)
    member = Member()
    for step in ("open_source", "rebuild", "salvage", "restore_again"):
        monkeypatch.setattr(rebuild_snapshot, step, getattr(member, step))
    return member


def files() -> list[str]:
    return sorted(map(str, Path().rglob("*")))


def assert_mentions(text: str, phrases: list[str]) -> None:
    """Assert that ``text`` consists of one line for each of the ``phrases``."""
    lines = text.splitlines()
    assert len(lines) == len(phrases), text
    for line, phrase in zip(lines, phrases, strict=True):
        assert phrase in line


@pytest.mark.parametrize(
    ("to", "argument"), [("data.db", "data.db"), ("-a.db", "./-a.db")]
)
def test_clean_replay_is_written_with_a_bumped_revision(member, capsys, to, argument):
    assert not member.task(to=to)
    info = verify_snapshot(Path(to))
    assert info.revision == info.compact_revision == NOW_REVISION
    assert b"<replay>" in Path(to).read_bytes()
    assert files() == sorted([to, "data", "data/snap"])
    out, err = capsys.readouterr()
    assert not err
    assert out.startswith(f"{to}: revision 5, 1 key")
    assert "by etcd 3.5.30\n" in out
    assert "last entry: term 2, index 9" in out
    assert shlex.split(out.splitlines()[-1]) == [
        "/opt/etcd 3.5/etcdutl",
        *("snapshot", "restore", argument, "--data-dir=restored"),
    ]


def test_work_is_done_next_to_the_output_file(member):
    Path("large").mkdir()
    member.task(to="large/new.db")
    assert member.work.parent.samefile("large")


@pytest.mark.parametrize("ahead", [-1, 0])
def test_clock_behind_the_data_gets_a_warning(member, capsys, ahead):
    member.revision = NOW_REVISION + ahead
    member.task()
    is_behind = ahead >= 0
    assert verify_snapshot(OUTPUT).revision == NOW_REVISION + BUMP * is_behind
    assert ("clock is behind" in capsys.readouterr().err) == is_behind


@pytest.mark.parametrize(
    ("arguments", "problem"),
    [
        ({"to": "data/snap/new.db"}, "is inside the data directory"),
        ({"to": "link/new.db"}, "is inside the data directory"),
        ({"to": "link"}, "already exists"),
        ({"revision": "0"}, "must be a revision number"),
        ({"revision": "-4"}, "must be a revision number"),
        ({"revision": ""}, "must be a revision number"),
        ({"revision": "4", "allow_damage": True}, "cannot be combined"),
    ],
)
def test_invalid_arguments_write_nothing(member, arguments, problem):
    Path("link").symlink_to("data/snap")
    before = files()
    with pytest.raises(UsageError, match=problem):
        member.task(**arguments)
    assert files() == before


def test_empty_data_argument_is_rejected(member):
    with pytest.raises(UsageError, match=r"^--data is empty"):
        rebuild_snapshot.rebuild_snapshot(member.run, DataDirFlags(""), "new.db", None)


@pytest.mark.parametrize(
    ("state", "error", "problem"),
    [
        ({"refusal": "data-differs"}, Refused, "the replay failed"),
        ({"base_revision": 6}, Refused, r"base.db \(revision 6\) is newer"),
        ({"bump_error": -1}, EtcdFailed, "bumped the revision to"),
    ],
)
def test_unusable_result_is_not_written(member, state, error, problem):
    with pytest.raises(error, match=problem):
        member.has(state).task()
    assert files() == ["data", "data/snap"]


@pytest.mark.parametrize(("revision", "base"), [(None, 5), ("4", 6)])
def test_base_may_equal_the_result_or_follow_the_requested_revision(
    member, revision, base
):
    assert not member.has({"base_revision": base}).task(revision)
    assert OUTPUT.exists()


MISSING = "may be missing writes"
UNCONFIRMED = "is unconfirmed"
ADD_FLAG = "add --allow-damage"


@pytest.mark.parametrize(
    ("state", "attention", "warnings"),
    [
        ({}, "", []),
        ({"wal": {"is_torn": True}}, "", ["only partly written"]),
        (DAMAGED_TAIL, MISSING, ["after revision 5 may be lost: the last file is"]),
        (
            {"source": {"newer_snapshot": "1.snap.db is newer"}},
            MISSING,
            ["may be lost: 1.snap.db is newer"],
        ),
        (GAP, MISSING, ["has a gap after entry 9", ADD_FLAG]),
        (DATABASE_AHEAD, MISSING, ["6 to at least 8 are lost: the WAL ends", ADD_FLAG]),
        (DATABASE_AHEAD | DAMAGED_TAIL, MISSING, ["are lost: the last file", ADD_FLAG]),
        # A starting point with checksums is trusted, but writes may still be missing.
        (CONTRADICTED, MISSING, [ADD_FLAG]),
        (HIDDEN_KEY, MISSING, [ADD_FLAG]),
        (FROM_DATABASE, UNCONFIRMED, ["against; pass a snapshot as --base to check"]),
        (
            FROM_DATABASE | CONTRADICTED,
            UNCONFIRMED,
            ["unconfirmed: a put is missing; keep the data directory", ADD_FLAG],
        ),
        (
            FROM_DATABASE | {"result": {"disagreement": "two results"}},
            UNCONFIRMED,
            ["two results", "starting points disagree"],
        ),
        (
            {"comparison": {"different": 1, "first_different": 4}},
            "",
            ["differs from the result in 1 record, starting at revision 4"],
        ),
    ],
)
def test_doubtful_result_is_written_but_needs_attention(
    member, capsys, state, attention, warnings
):
    assert member.has(state).task() == attention
    assert b"<replay>" in OUTPUT.read_bytes()
    out, err = capsys.readouterr()
    assert_mentions(err, warnings)
    is_unconfirmed = attention == UNCONFIRMED
    assert ("3.5.30 (unconfirmed)\n" in out) == is_unconfirmed
    assert ("\nconfirmed" in out) != is_unconfirmed
    if is_unconfirmed or "lost" in err or "partly" in err:
        assert "nothing is lost" not in out


@pytest.mark.parametrize(
    ("state", "evidence"),
    [
        ({}, "confirmed by checksums only"),
        ({"comparison": {"equal": 2}}, "confirmed by 2 matching records"),
        ({"result": {"confirming_start": StartPoint(None)}}, "confirmed: replaying"),
        (FROM_DATABASE | {"result": {"is_in_step": True}}, "confirmed against the WAL"),
    ],
)
def test_confirmed_result_names_its_evidence(member, capsys, state, evidence):
    assert not member.has(state).task()
    out = capsys.readouterr().out
    assert evidence in out
    assert "nothing is lost from the WAL" in out


def test_snapshot_file_needs_no_wal(member, capsys):
    assert not member.has(SNAPSHOT_FILE).task()
    out, err = capsys.readouterr()
    assert not err
    assert "SHA-256 matches" in out
    assert "WAL" not in out
    assert "last entry" not in out


@pytest.mark.parametrize(
    ("state", "attention"), [(GAP | DATABASE_AHEAD, ""), (FROM_DATABASE, UNCONFIRMED)]
)
def test_requested_revision_excuses_only_later_writes(member, capsys, state, attention):
    assert member.has(state).task("4") == attention
    out, err = capsys.readouterr()
    assert out.startswith("new.db: revision 4,")
    assert "after revision 4 are omitted, as requested" in out
    assert "last entry" not in out
    assert bool(err) == bool(attention)


@pytest.mark.parametrize(
    ("state", "origin"),
    [
        ({}, "replay"),
        (FROM_DATABASE | DAMAGED_TAIL, "replay"),  # a salvage could add nothing
        (GAP, "salvage with replay"),
        (DATABASE_AHEAD, "salvage with replay"),
        (CONTRADICTED, "salvage with base.db"),
        (HIDDEN_KEY, "salvage with base.db"),
        ({"refusal": "no-earlier-backup"}, "salvage with base.db"),
        ({"refusal": "data-differs"}, "salvage"),
    ],
)
def test_allow_damage_salvages_with_the_best_trusted_data(
    member, capsys, state, origin
):
    assert not member.has(state, {"base_revision": 2}).task(allow_damage=True)
    assert f"<{origin}>".encode() in OUTPUT.read_bytes()
    out, err = capsys.readouterr()
    assert out.startswith("new.db: ")
    assert ("(incomplete)" in out) == ("a lease is lost" in err) == (origin != "replay")
    assert ("the replay failed" in err) == ("refusal" in state)


@pytest.mark.parametrize(
    ("wal", "allow_damage", "position"),
    [
        (GAP["wal"] | {"terms": {2: 1, 3: 12}}, False, "term 2, index 9"),
        (GAP["wal"] | {"terms": {2: 1, 3: 12}}, True, "term 3, index 13"),
        ({"terms": {}}, False, "term unknown, index 9"),
    ],
)
def test_position_is_the_last_entry_that_the_result_includes(
    member, capsys, wal, allow_damage, position
):
    member.has({"wal": wal}).task(allow_damage=allow_damage)
    assert f"last entry: {position}\n" in capsys.readouterr().out


UNCOMMITTED = {"result": {"committed": 3}}
HAD_OTHERS = "the cluster had other members"


@pytest.mark.parametrize(
    ("state", "warnings"),
    [
        (UNCOMMITTED, []),
        (THREE_MEMBERS, [HAD_OTHERS]),
        (THREE_MEMBERS | UNCOMMITTED, ["after revision 3 were committed", HAD_OTHERS]),
        (THREE_MEMBERS | UNCOMMITTED | {"comparison": {"last_equal": 5}}, [HAD_OTHERS]),
        ({"wal": {"last_member_change": 4}}, ["the cluster may have had other"]),
        ({"alarms": (NOSPACE,)}, ["a NOSPACE alarm"]),
        ({"alarms": (NOSPACE, CORRUPT)}, ["a NOSPACE alarm", "a CORRUPT alarm"]),
    ],
)
def test_other_members_and_alarms_only_get_a_warning(member, capsys, state, warnings):
    assert not member.has(state).task()
    assert_mentions(capsys.readouterr().err, warnings)
