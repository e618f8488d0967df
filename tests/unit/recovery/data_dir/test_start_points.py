"""Which starting points a data directory offers, and how far each is trusted."""

import os
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops.errors import Refused
from etcdops.formats.etcd.releases import BUMP, LATEST_PATCHES
from etcdops.formats.etcd_files.bbolt import Database
from etcdops.formats.etcd_files.bbolt_writer import PAGE_SIZE
from etcdops.formats.etcd_files.wal import WalBeginning
from etcdops.recovery.data_dir import start_points
from etcdops.recovery.data_dir.files import MemberFiles
from etcdops.recovery.data_dir.start_points import (
    LATEST,
    PREVIOUS,
    StartPoint,
    StartPoints,
    find_start_points,
    newest_release,
)
from etcdops.recovery.data_dir.wal_scan import ScannedWal
from etcdops.recovery.replay.etcd_requests import root_request
from etcdops.recovery.snapshots.snapshot import Snapshot
from tests.support.builders.runs import build_run
from tests.unit.recovery.data_dir.starts import start_at
from tests.unit.recovery.data_dir.synthetic import (
    GAP,
    NOOP,
    PADDING,
    compact,
    delete,
    encode,
    entry,
    grant,
    history,
    put,
    record,
    scan,
    write_commits,
    write_snapshot,
)

pytestmark = pytest.mark.usefixtures("no_system_tmp")

A, B, C = put(b"a"), put(b"b"), put(b"c")
BASE, EMPTY = "base.db", "empty"
CREATED = WalBeginning(has_first_entry=True, is_empty=True)
RESTORED = WalBeginning(has_first_entry=True)
ROTATED = WalBeginning()
LARGE = b"large " * 2000
INVALID = record(2, b"a")[0], b"garbage"
OLD_KEYS = tuple(b"/old/%02d" % number for number in range(20))
# Two of these records fit in a leaf, so they need a branch page.
OLD_RECORDS = [record(n, b"x" * 1500, key) for n, key in enumerate(OLD_KEYS, 2)]


class Member:
    """A data directory without a database, until a test adds one."""

    def __init__(self, work: Path) -> None:
        self.work = work
        self.database: Path | None = None
        self.warnings: list[str] = []

    def wal(self, requests, beginning: WalBeginning = ROTATED) -> ScannedWal:
        return replace(scan(self.work, requests), beginning=beginning)

    def add_database(self, records, entry: int, **contents: Any) -> Path:
        """Write a database whose two commits are identical."""
        self.database = self.work / "db"
        write_snapshot(self.database, records, entry=entry, **contents)
        return self.database

    def base(self, values: bytes, entry: int, **contents: Any) -> Snapshot:
        return write_snapshot(
            self.work / BASE, history(values), entry=entry, **contents
        )

    def find(self, wal: ScannedWal, base=None, **options: bool) -> StartPoints:
        run = build_run(ui=SimpleNamespace(warn=self.warnings.append))
        locator: Any = SimpleNamespace(run=run, work=self.work, find="etcd {}".format)
        files = MemberFiles(self.database, [*wal.files])
        return find_start_points(files, wal, base, locator, **options)


@pytest.fixture
def member(tmp_path: Path) -> Member:
    return Member(tmp_path)


@pytest.fixture
def restores(monkeypatch, tmp_path: Path) -> list[tuple[str, int]]:
    """The etcd and the revision bump of each repeated restore, which is simulated."""
    calls = []

    def restore_again(site: str, snapshot: Snapshot, name: str, bump: int) -> Snapshot:
        calls.append((site, bump))
        compacted = bump and snapshot.info.revision + bump
        restored = write_snapshot(tmp_path / name, entry=1, compacted=compacted)
        return replace(restored, name=f"restored {snapshot.name}")

    monkeypatch.setattr(start_points, "restore_again", restore_again)
    return calls


def names(found: StartPoints) -> list[str]:
    """Return the name of each starting point, followed by '?' if it is unverified."""
    return [
        (start.snapshot.name if start.snapshot else EMPTY)
        + "?" * bool(start.unverified_assumption)
        for start in found.usable
    ]


def overwrite(path: Path, page: int, content: bytes = bytes(PAGE_SIZE)) -> None:
    with path.open("r+b") as file:
        file.seek(page * PAGE_SIZE)
        file.write(content)


def page_of(path: Path, content: bytes) -> int:
    return path.read_bytes().index(content) // PAGE_SIZE


@pytest.mark.parametrize(
    ("requests", "beginning", "has_database", "is_forced", "expected"),
    [
        ([A, B], CREATED, True, False, [LATEST, PREVIOUS, EMPTY]),
        ([A, B], CREATED, True, True, [LATEST]),
        ([A, B], CREATED, False, False, [EMPTY]),
        ([A, B], CREATED, False, True, [EMPTY]),
        ([A, B], RESTORED, True, False, [LATEST, PREVIOUS]),
        ([A, B], RESTORED, False, False, []),
        ([GAP, B], CREATED, True, False, [LATEST, PREVIOUS]),
        ([GAP, GAP, C], ROTATED, True, False, []),
        ([GAP, GAP, C], ROTATED, True, True, []),
    ],
)
def test_start_is_usable_only_if_the_wal_continues_from_it(
    member, requests, beginning, has_database, is_forced, expected
) -> None:
    if has_database:
        member.add_database(history(b"a"), entry=1)
    wal = member.wal(requests, beginning)
    found = member.find(wal, is_forced=is_forced)
    assert names(found) == expected
    assert found.refusal.kind == "no-earlier-backup"
    assert (str(wal) in found.refusal.message) == (has_database and not expected)


@pytest.mark.parametrize(
    ("latest", "previous", "expected"),
    [
        pytest.param((b"ab", 4), (b"a", 3), [LATEST, PREVIOUS], id="consecutive"),
        pytest.param((b"ab", 4), (b"a", 1), [LATEST], id="previous is too old"),
        pytest.param((b"ab", 2), (b"ab", 5), [LATEST], id="restored"),
        pytest.param((b"ab", 2), (b"ab", 4), [LATEST, PREVIOUS], id="within the WAL"),
        pytest.param((b"ab", 6), (b"ab", 5), [LATEST, PREVIOUS], id="beyond the WAL"),
        pytest.param((b"a", 2), (b"ab", 5), [LATEST, PREVIOUS], id="latest is stale"),
        pytest.param(None, (b"a", 3), [PREVIOUS], id="latest is damaged"),
        pytest.param((b"ab", 4), None, [LATEST], id="previous is damaged"),
        pytest.param((b"", 0), (b"", 0), [], id="recreated"),
        pytest.param((b"", 2), (b"", 2), [LATEST, PREVIOUS], id="no keys yet"),
    ],
)
def test_each_commit_is_judged_separately(member, latest, previous, expected) -> None:
    """A commit is given as its values and its entry. The WAL has entries 3 and 4."""
    commits = [
        (history(commit[0]), commit[1]) if commit else ([INVALID], 3)
        for commit in (latest, previous)
    ]
    member.database = member.work / "db"
    write_commits(member.database, *commits)
    found = member.find(member.wal([GAP, GAP, A, B]))
    assert names(found) == expected
    for start in found.usable:
        values, index = latest if start.snapshot.name == LATEST else previous
        assert (start.revision, start.entry, start.doubt) == (
            len(values) + 1,
            index,
            "",
        )
        assert start.snapshot.path.is_file()
    assert len({start.snapshot.path for start in found.usable}) == len(expected)


def test_suspect_value_casts_doubt_only_on_its_own_commit(member) -> None:
    member.database = member.work / "db"
    write_commits(member.database, (history(b"a"), 1), ([record(2, bytes(99))], 1))
    found = member.find(member.wal([A]))
    assert [bool(start.doubt) for start in found.usable] == [False, True]


def test_empty_cluster_is_at_revision_1_before_the_first_entry() -> None:
    assert (StartPoint(None).revision, StartPoint(None).entry) == (1, 0)


def test_empty_database_is_not_trusted_without_a_wal(member) -> None:
    member.add_database([], entry=0)
    assert names(member.find(ScannedWal([]))) == []
    assert not list(member.work.glob("commit-*"))
    member.add_database(history(b"a"), entry=0)
    assert names(member.find(ScannedWal([]))) == [LATEST, PREVIOUS]


@pytest.mark.parametrize(("pages", "expected"), [([0], [LATEST]), ([0, 1], [])])
def test_commit_needs_its_meta_page(member, pages, expected) -> None:
    database = member.add_database(history(b"a"), entry=1)
    for page in pages:
        overwrite(database, page)
    assert names(member.find(member.wal([A]))) == expected
    assert bool(member.warnings) == (not expected)
    assert all("meta pages are damaged" in warning for warning in member.warnings)


@pytest.mark.parametrize(("is_forced", "expected"), [(False, []), (True, [LATEST])])
def test_invalid_record_rules_out_a_commit_unless_forced(member, is_forced, expected):
    first, second, third = history(b"abc")
    member.add_database([first, (second[0], third[1]), third], entry=3)
    assert names(member.find(member.wal([A, B, C]), is_forced=is_forced)) == expected


@pytest.mark.parametrize(
    ("requests", "is_zeroed", "is_forced", "doubts"),
    [
        pytest.param([NOOP], False, False, [False, False], id="intact"),
        pytest.param([NOOP], True, False, [], id="lost page"),
        pytest.param([NOOP], True, True, [True], id="lost page, forced"),
        pytest.param([compact(2)], False, False, [True, True], id="just compacted"),
        pytest.param(
            [put(LARGE), compact(2)], False, False, [False, False], id="in WAL"
        ),
    ],
)
def test_suspect_value_casts_doubt_on_a_commit_or_rules_it_out(
    member, requests, is_zeroed, is_forced, doubts
) -> None:
    database = member.add_database([record(2, LARGE)], entry=len(requests))
    if is_zeroed:
        overwrite(database, page_of(database, LARGE) + 1)
    found = member.find(member.wal(requests), is_forced=is_forced)
    assert [bool(start.doubt) for start in found.usable] == doubts


def test_commit_from_before_a_restart_is_in_doubt(member) -> None:
    file = member.work / "0.wal"
    file.write_bytes(encode(entry(1, A), entry(2, B), entry(3, term=2)) + PADDING)
    member.add_database(history(b"a"), entry=1)
    found = member.find(ScannedWal.read([file]))
    assert [bool(start.doubt) for start in found.usable] == [True, True, False]


@pytest.mark.parametrize(
    ("version", "expected"),
    [
        ("3.4.0", [EMPTY, f"{LATEST}?", f"{PREVIOUS}?"]),
        ("3.5.0", [LATEST, PREVIOUS, EMPTY]),
    ],
)
def test_start_that_skips_entries_is_unverified_and_goes_last(
    member, version, expected
) -> None:
    member.add_database(history(b"a"), entry=1, leases=[7], version=version)
    found = member.find(member.wal([A, put(b"b", lease=7), grant(7)], CREATED))
    assert names(found) == expected


def test_start_that_skips_a_single_entry_is_unverified(member) -> None:
    member.add_database(history(b"a"), entry=1, version="3.4.0")
    disarm = root_request("alarm", (1, 2), (2, 1), (3, 1))
    assert names(member.find(member.wal([A, disarm]), is_forced=True)) == [f"{LATEST}?"]


# The base has the values `a` and `b`.
@pytest.mark.parametrize(
    ("requests", "beginning", "index", "expected"),
    [
        pytest.param([A, B, C], ROTATED, 2, [BASE], id="last write found"),
        pytest.param([A, B, delete(b"x")], ROTATED, 3, [BASE], id="no later effect"),
        pytest.param([A, B, C], CREATED, 2, [BASE, EMPTY], id="before empty cluster"),
        pytest.param([A, B, C], RESTORED, 2, [BASE], id="taken after the restore"),
        pytest.param([GAP, GAP, C], ROTATED, 2, [f"{BASE}?"], id="just before the WAL"),
        pytest.param([GAP, NOOP], ROTATED, 2, [f"{BASE}?"], id="at the end of the WAL"),
        pytest.param([NOOP, NOOP], CREATED, 2, [EMPTY, f"{BASE}?"], id="goes last"),
        pytest.param([GAP, GAP, GAP, C], ROTATED, 2, [], id="too old"),
        pytest.param([A, C], RESTORED, 2, [f"restored {BASE}?"], id="index repeats"),
        pytest.param(
            [NOOP, C], RESTORED, 1, [f"restored {BASE}?"], id="before any put"
        ),
        pytest.param(
            [NOOP, C], RESTORED, 9, [f"restored {BASE}?"], id="index was reset"
        ),
        pytest.param([A, B, A, B], RESTORED, 4, [f"{BASE}?"], id="puts repeat"),
        pytest.param([NOOP, NOOP], RESTORED, 2, [f"restored {BASE}?"], id="no puts"),
        pytest.param([C, GAP, C], RESTORED, 2, [f"{BASE}?"], id="after a gap"),
    ],
)
def test_base_is_located_in_the_wal(
    member, restores, requests, beginning, index, expected
) -> None:
    found = member.find(member.wal(requests, beginning), member.base(b"ab", index))
    assert names(found) == expected
    assert (found.refusal.kind == "log-does-not-reach") == (not expected)
    for start in found.usable:
        if start.snapshot:
            assert start.entry == (1 if restores else index)


@pytest.mark.parametrize(
    ("requests", "member_ids", "in_wal", "is_refused"),
    [
        pytest.param([A, C], [], set(), True, id="other last write"),
        pytest.param([A, B], [b"abc0002"], {1}, True, id="other members"),
        pytest.param(
            [A, B], [b"abc0002", b"abd8011"], {0x8011}, False, id="one shared"
        ),
        pytest.param([A, B], [], {1}, False, id="none in the base"),
        pytest.param([A, B], [b"abc0002"], set(), False, id="none in the WAL"),
    ],
)
def test_base_from_a_different_cluster_is_refused(
    member, requests, member_ids, in_wal, is_refused
) -> None:
    wal = replace(member.wal(requests, CREATED), members=in_wal)
    base = member.base(b"ab", 2, members=[(id_, b"{}") for id_ in member_ids])
    if is_refused:
        with pytest.raises(Refused) as caught:
            member.find(wal, base)
        assert caught.value.kind == "snapshot-of-other-cluster"
    else:
        assert names(member.find(wal, base)) == [BASE, EMPTY]


@pytest.mark.parametrize(
    ("beginning", "has_database", "is_ignored"),
    [(ROTATED, True, True), (CREATED, False, True), (ROTATED, False, False)],
)
def test_unreachable_base_is_ignored_only_if_there_is_another_start(
    member, beginning, has_database, is_ignored
) -> None:
    if has_database:
        member.add_database(history(b"a"), entry=1)
    wal = member.wal([A, GAP, GAP, C], beginning)
    found = member.find(wal, member.base(b"ab", 2))
    assert bool(found.usable) == is_ignored
    assert any("--base" in warning for warning in member.warnings) == is_ignored


@pytest.mark.parametrize("beginning", [ROTATED, CREATED, RESTORED])
@pytest.mark.parametrize("values", [None, b"a", b"ab"])
def test_base_that_is_newer_than_the_directory_is_refused(member, beginning, values):
    if values:
        member.add_database(history(values), entry=len(values))
    with pytest.raises(Refused, match="is newer than the data directory") as caught:
        member.find(member.wal([A, B], beginning), member.base(b"ab", 3))
    assert caught.value.kind == "log-does-not-reach"
    assert caught.value.hint.startswith(f"restore {BASE}")


@pytest.mark.parametrize(
    ("requests", "values", "index"),
    [
        pytest.param([GAP, GAP, C], b"abc", 3, id="later revision in the database"),
        pytest.param([GAP, GAP, compact(4)], None, 0, id="later revision in the WAL"),
        pytest.param([], b"ab", 9, id="same entry in the database"),
    ],
)
def test_base_beyond_the_wal_is_not_always_newer(member, requests, values, index):
    if values:
        member.add_database(history(values), entry=index)
    refusal = member.find(member.wal(requests), member.base(b"ab", 9)).refusal
    assert f"does not continue from {BASE}" in refusal.message
    assert not refusal.message.endswith("; ")
    assert "would lose writes" in refusal.hint
    assert ("up to revision" in refusal.message) == (values == b"abc")


def test_unreachable_base_is_refused_even_if_all_files_are_damaged(member) -> None:
    member.database = member.work / "db"
    member.database.write_bytes(b"garbage")
    wal = replace(member.wal([GAP, GAP, C]), tail_problem="cut")
    refusal = member.find(wal, member.base(b"ab", 1)).refusal
    assert BASE in refusal.message
    assert refusal.message.endswith("cut")


@pytest.mark.parametrize(
    ("pages", "why"), [(0, "the file is empty"), (3, "the file is too short")]
)
def test_truncated_database_is_reported_as_such(member, pages, why) -> None:
    os.truncate(member.add_database(history(b"a"), entry=1), pages * PAGE_SIZE)
    assert not member.find(member.wal([A])).usable
    assert member.warnings and all(why in warning for warning in member.warnings)


def test_damaged_database_of_the_right_size_is_not_reported_as_truncated(member):
    database = member.add_database([], entry=0)
    with Database(database) as db:
        size = db.meta.size
    os.truncate(database, size)
    assert not member.find(member.wal([A])).usable
    assert member.warnings and all("recreated" in text for text in member.warnings)


def test_previous_commit_is_not_missed_if_the_latest_is_usable(member) -> None:
    member.database = member.work / "db"
    write_commits(member.database, (history(b"a"), 1), ([INVALID], 1))
    assert (names(member.find(member.wal([A]))), member.warnings) == ([LATEST], [])


@pytest.mark.parametrize(
    ("records", "is_raw", "doubt"),
    [
        (history(b"ab"), True, ""),
        ([record(2, bytes(99)), record(3, b"b")], True, "zero bytes"),
        ([record(2, bytes(99)), record(3, b"b")], False, ""),
        ([record(3, b"b")], True, "missing changes"),
    ],
)
def test_base_without_a_checksum_is_checked_for_damage(member, records, is_raw, doubt):
    base = write_snapshot(member.work / BASE, records, entry=2)
    base = replace(base, info=replace(base.info, raw=is_raw))
    (start,) = member.find(member.wal([GAP, B]), base).usable
    assert doubt in start.doubt and bool(start.doubt) == bool(doubt)


def test_each_commit_has_its_own_hidden_keys(member, monkeypatch) -> None:
    # These commits record no compaction, so a late first revision would be a gap.
    monkeypatch.setattr(start_points.commits, "require_readable", lambda *_: None)
    member.database = member.work / "db"
    write_commits(member.database, (OLD_RECORDS, 1), ([record(200, b"a")], 1))
    found = member.find(member.wal([NOOP]))
    assert [start.hidden_keys for start in found.usable] == [(), OLD_KEYS]


@pytest.mark.parametrize(("is_raw", "hidden"), [(True, OLD_KEYS), (False, ())])
def test_base_without_a_checksum_is_checked_for_hidden_keys(member, is_raw, hidden):
    base = write_snapshot(
        member.work / BASE, [record(200, b"b")], entry=2, leaked=OLD_RECORDS
    )
    base = replace(base, info=replace(base.info, raw=is_raw))
    (start,) = member.find(member.wal([GAP, B]), base).usable
    assert start.hidden_keys == hidden


def test_term_is_0_if_the_database_does_not_record_it(member) -> None:
    assert StartPoint(member.base(b"a", 1, version="3.4.0")).term == 0


def test_term_is_read_from_the_database(member) -> None:
    snapshot = member.base(b"a", 1, meta=[(b"term", (7).to_bytes(8))])
    assert (StartPoint(snapshot).term, StartPoint(None).term) == (7, 0)


@pytest.mark.parametrize(
    ("referenced", "in_database", "bump", "is_usable"),
    [
        (1, 0, 0, True),
        (BUMP + 3, 0, BUMP, True),
        (1, BUMP + 3, BUMP, True),
        (500, 0, 0, False),
    ],
)
def test_restore_is_repeated_with_the_bump_that_the_revisions_suggest(
    member, restores, referenced, in_database, bump, is_usable
) -> None:
    if in_database:
        member.add_database([record(in_database, b"c")], entry=1)
    wal = member.wal([NOOP, compact(referenced)], RESTORED)
    found = member.find(wal, member.base(b"ab", 9, version="3.5.0"))
    assert restores == [("etcd 3.5.35", bump)]
    assert (f"restored {BASE}?" in names(found)) == is_usable
    assert (found.refusal.kind == "log-does-not-reach") != is_usable
    if is_usable:
        how = f"with --bump-revision={BUMP}" if bump else "without --bump-revision"
        assert f" {how};" in found.usable[-1].assumption_warning


@pytest.mark.parametrize(
    ("name", "is_raw", "expected"),
    [
        (BASE, False, True),
        (BASE, True, False),
        (LATEST, False, False),
        (PREVIOUS, False, False),
    ],
)
def test_only_a_real_snapshot_has_checksums(name, is_raw, expected) -> None:
    assert start_at(name, 5, 8, raw=is_raw).has_checksums is expected


@pytest.mark.parametrize(
    ("own", "versions", "expected"),
    [
        ("3.5.0", {9: "3.6"}, "3.5.35"),
        ("", {2: "3.4", 8: "3.5", 9: "3.6", 12: "3.7"}, "3.6.16"),
        ("", {2: "3.4", 8: "3.5"}, "3.5.35"),
        ("3.0.0", {9: "3.0", 10: "3.4"}, "3.4.23"),
    ],
)
def test_replay_starts_with_the_release_closest_to_the_start(own, versions, expected):
    start = start_at(BASE, 5, 8, cluster_version=own)
    assert start.release(ScannedWal([], versions=versions)) == expected


def test_replay_uses_the_newest_release_if_nothing_records_one() -> None:
    start = start_at(BASE, 5, 8, cluster_version="")
    assert start.release(ScannedWal([], versions={})) == [*LATEST_PATCHES.values()][-1]


@pytest.mark.parametrize(("version", "expected"), [("3.99", "3.99.0"), ("3.0", "")])
def test_unknown_minor_version_has_no_known_patch_release(version, expected) -> None:
    assert newest_release(version) == expected


@pytest.mark.parametrize("members", [{1}, {1, 2}])
def test_replay_input_describes_the_cluster(members) -> None:
    wal = ScannedWal([], versions={2: "3.0", 5: "3.5", 9: "3.6"}, members=members)
    found = StartPoint(None).replay_input(wal)
    assert (found.release, found.releases) == ("3.5.35", {5: "3.5.35", 9: "3.6.16"})
    assert found.has_one_member == (members == {1})
