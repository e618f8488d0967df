"""Which leases a restore or recovery ends, and what becomes of their keys."""

import gzip
import shutil
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import MagicMock, Mock

import pytest

from etcdops import host_scripts
from etcdops.errors import DamagedData, DiskFull, HostError, Reason
from etcdops.formats.etcd.restore_state import RestoreState
from etcdops.formats.etcd_files import wal
from etcdops.formats.etcd_files.bbolt import Database
from etcdops.formats.etcd_files.bbolt_writer import write_database
from etcdops.formats.etcd_files.crc32c import crc32c
from etcdops.formats.etcd_files.protobuf import message, read_fields
from etcdops.formats.etcd_files.read_keys import read_changes
from etcdops.formats.etcd_files.verify import seal, verify_snapshot
from etcdops.formats.etcd_files.wal_entries import last_entry_in
from etcdops.formats.etcd_state.keys import encode_revision
from etcdops.formats.etcd_state.leases import holdings_in, renumber
from etcdops.host_results import HostResults
from etcdops.paths import ROOT
from etcdops.recovery.replay.etcd_requests import root_request
from etcdops.recovery.snapshots import create
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.remote.runs.run import Run
from etcdops.tasks.restore import interrupted, leases, wal_tail
from etcdops.tasks.restore.application_cutover import ApplicationCutover
from etcdops.tasks.restore.leases import LeaseCutover
from etcdops.tasks.restore.old_cluster import OldCluster
from tests.support.builders.cluster_state import NAMES, config, fresh, serving
from tests.support.fakes.fleet import FakeFleet

Change = tuple[bytes, int, int]  # the key, its creation revision or 0, and its lease
HOLDER, IDLE, SERVICE = IDS = 1, 8, (1 << 64) - 9  # the last is negative in etcd
BACKUP: list[Change] = [(b"/lock/7", 2, HOLDER), (b"/up", 3, SERVICE), (b"/a", 4, 0)]
ENTRY = 10  # the last one in every snapshot
TTL = 30


def snapshot(path: Path, changes: list[Change], ids: Iterable[int] = IDS) -> Snapshot:
    records = []
    for revision, (key, created, lease) in enumerate(changes, 2):
        fields = (2, created), (3, revision), (4, 1), (5, b"v"), (6, lease)
        record = message((1, key), *(pair for pair in fields if created and pair[1]))
        records.append((encode_revision(revision) + b"t" * (not created), record))
    buckets = {
        b"key": records,
        b"lease": [(n.to_bytes(8), message((1, n), (2, TTL), (3, 1))) for n in ids],
        b"meta": [(b"consistent_index", ENTRY.to_bytes(8))],
        b"members": [],
    }
    write_database(path, buckets)
    return Snapshot(path.name, path, seal(path), None)


def cluster(host: Callable[[str], Any] = serving, **view: Any) -> OldCluster:
    facts = HostResults({name: host(name) for name in NAMES})
    return OldCluster(
        facts.map(lambda fact: replace(fact, view=replace(fact.view, **view)))
    )


def restart_hints(run: Run) -> list[str]:
    return [item.hint for item in run.left_to_do if item.message == leases.SHARED_LOCKS]


@dataclass
class Log:
    """A member's WAL, which starts with the last entry in the snapshot."""

    data: bytes = b""
    crc: int = 0
    index: int = ENTRY - 1

    def add(self, request: bytes = b"") -> None:
        self.index += 1
        self.append(wal.ENTRY, message((2, 1), (3, self.index), (4, request)))

    def append(self, kind: int, content: bytes) -> None:
        self.crc = crc32c(self.crc, content)
        self.data += wal.encode_record(kind, content, self.crc)


@dataclass
class Restore:
    """A restore of ``BACKUP`` onto members whose data and WALs the test supplies."""

    run: Run
    backup: Snapshot
    current: list[Change] = field(default_factory=lambda: [*BACKUP])
    current_ids: Iterable[int] = IDS
    logs: dict[str, Log] = field(default_factory=lambda: {n: Log() for n in NAMES})

    def plan(self, old: OldCluster | None = None, other: bool = False) -> LeaseCutover:
        path = self.backup.path
        return LeaseCutover.for_restore(
            self.run,
            path.parent,
            holdings_in(path),
            old or cluster(),
            had_other_data=other,
        )

    def surviving(self, cutover: LeaseCutover) -> set[int]:
        """Return the leases that clients can still renew in the staged data."""
        return holdings_in(cutover.apply(self.backup).path).keys() & IDS


@pytest.fixture
def run(tmp_path: Path) -> Run:
    fleet = FakeFleet(lambda name: SimpleNamespace(name=name, run=Mock()))
    run = Run(tmp_path / "config.yaml", MagicMock(), _fleet=fleet)
    run.config = config()
    return run


@pytest.fixture
def restore(run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Restore:
    restore = Restore(run, snapshot(tmp_path / "backup.db", BACKUP))
    for log in restore.logs.values():
        log.add(put(b"/in-the-snapshot", IDLE))

    def take_snapshot(run: Run, views: object, path: Path) -> None:
        assert run is restore.run and views
        snapshot(path, restore.current, restore.current_ids)

    def fetch_file(host: Any, script: Any, path: Path, progress: Any) -> None:
        name, entry, skipped = script.args
        assert (name, entry) == (host_scripts.WAL_TAIL, str(ENTRY + 1))
        progress(host.name, 0, 0)
        path.write_bytes(restore.logs[host.name].data[int(skipped) :])

    monkeypatch.setattr(create, "snapshot_cluster", take_snapshot)
    monkeypatch.setattr(wal_tail, "fetch_file", fetch_file)
    return restore


def put(key: bytes, lease: int = 0) -> bytes:
    return root_request("put", (1, key), (3, lease))


def delete(key: bytes, end: bytes = b"") -> bytes:
    return root_request("delete", (1, key), (2, end))


LATER_CHANGES: dict[str, tuple[list[Change], set[int]]] = {
    "nothing": ([], set()),
    "other keys": ([(b"/a", 4, 0), (b"/b", 6, 0)], set()),
    "a new value": ([(b"/up", 3, SERVICE)], set()),
    "locked and unlocked": ([(b"/lock/8", 5, IDLE), (b"/lock/8", 0, 0)], set()),
    "locked": ([(b"/lock/8", 5, IDLE)], {IDLE}),
    "a second key": ([(b"/job", 5, SERVICE)], {SERVICE}),
    "unlocked": ([(b"/lock/7", 0, 0)], {HOLDER}),
    "locked again": ([(b"/lock/7", 0, 0), (b"/lock/7", 6, HOLDER)], {HOLDER}),
    "taken over": ([(b"/lock/7", 2, IDLE)], {HOLDER, IDLE}),
    "detached": ([(b"/up", 3, 0)], {SERVICE}),
}


@pytest.mark.parametrize("case", LATER_CHANGES)
def test_only_leases_with_other_keys_are_ended(restore: Restore, case: str) -> None:
    changes, ended = LATER_CHANGES[case]
    restore.current += changes
    assert restore.surviving(restore.plan()) == {*IDS} - ended
    assert not restart_hints(restore.run)


def test_lease_that_an_earlier_restore_ended_does_not_return(restore: Restore) -> None:
    restore.current_ids = HOLDER, SERVICE
    assert restore.surviving(restore.plan()) == {HOLDER, SERVICE}


NESTED_PUT = message((4, message((3, message((2, message((1, b"/k"), (3, IDLE))))))))
LAST_REQUESTS: dict[str, tuple[bytes, set[int]]] = {
    "an election": (b"", set()),
    "another key": (put(b"/b"), set()),
    "another lease": (put(b"/b", 99), set()),
    "a new value": (put(b"/up", SERVICE), set()),
    "--ignore-lease": (root_request("put", (1, b"/up"), (6, 1)), set()),
    "a neighboring range": (delete(b"/lock/", b"/lock/7"), set()),
    "locked": (put(b"/lock/8", IDLE), {IDLE}),
    "locked in a transaction": (root_request("txn", (2, NESTED_PUT)), {IDLE}),
    "taken over": (put(b"/lock/7", IDLE), {HOLDER, IDLE}),
    "unlocked": (delete(b"/lock/7"), {HOLDER}),
    "a range from its key": (delete(b"/lock/7", b"/lock0"), {HOLDER}),
    "another key deleted": (delete(b"/a"), set()),
    "an unreadable request": (message((4, b"\xff")), {*IDS}),
    "an unknown field": (root_request("txn", (2, message((4, b"\x48\1")))), {*IDS}),
    "a prefix": (delete(b"/lock/", b"/lock0"), {HOLDER}),
    "all later keys": (delete(b"/m", b"\0"), {SERVICE}),
    "expired": (root_request("lease revoke", (1, HOLDER)), {HOLDER}),
    "revoked": (root_request("lease revoke", (1, SERVICE)), {SERVICE}),
    "another lease revoked": (root_request("lease revoke", (1, 99)), set()),
}


@pytest.mark.parametrize("member", NAMES[:2])
@pytest.mark.parametrize("case", LAST_REQUESTS)
def test_request_just_before_the_stop_counts(
    restore: Restore, case: str, member: str
) -> None:
    request, ended = LAST_REQUESTS[case]
    cutover = restore.plan()
    restore.logs[member].add(put(b"/earlier"))
    assert not cutover.catch_up()
    restore.logs[member].add(request)
    assert cutover.catch_up() == bool(ended)
    assert restore.surviving(cutover) == {*IDS} - ended


@pytest.mark.parametrize(
    ("kind", "content", "ended"),
    [
        (wal.SNAPSHOT, message((1, ENTRY), (2, 1)), set()),
        (wal.SNAPSHOT, message((1, ENTRY + 1), (2, 1)), {*IDS}),
        (wal.STATE, message((1, ENTRY + 2), (3, ENTRY + 2)), set()),
        (
            wal.ENTRY,
            message((1, 1), (2, 1), (3, ENTRY + 1), (4, delete(b"/up"))),
            set(),
        ),
    ],
    ids=["own snapshot", "the leader's snapshot", "commit", "change of members"],
)
def test_other_records_matter_only_if_they_skip_entries(
    restore: Restore, kind: int, content: bytes, ended: set[int]
) -> None:
    cutover = restore.plan()
    restore.logs[NAMES[1]].append(kind, content)
    cutover.catch_up()
    assert cutover.ended == ended


@pytest.mark.parametrize("fault", ["gap", "damage", "other files", "no response"])
def test_all_leases_are_ended_if_a_wal_cannot_be_followed(
    restore: Restore, monkeypatch: pytest.MonkeyPatch, fault: str
) -> None:
    cutover = restore.plan()
    assert not cutover.catch_up()
    log = restore.logs[NAMES[1]]
    log.index += fault == "gap"
    log.crc += fault == "damage"
    log.add(put(b"/b", 99))
    if fault == "other files":
        log.data = bytes(4096)
    if fault == "no response":
        monkeypatch.setattr(wal_tail, "fetch_file", Mock(side_effect=HostError("down")))
    assert cutover.catch_up()
    assert restore.surviving(cutover) == set()


@pytest.mark.parametrize(
    "old",
    [cluster(healthy=False), cluster(status=None), cluster(fresh)],
    ids=["no quorum", "no member responds", "new hosts"],
)
def test_all_leases_are_ended_without_a_serving_cluster(
    restore: Restore, old: OldCluster
) -> None:
    assert restore.surviving(restore.plan(old)) == set()


def test_all_leases_are_ended_without_a_comparison(
    restore: Restore, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert restore.surviving(restore.plan(other=True)) == set()
    monkeypatch.setattr(create, "snapshot_cluster", Mock(side_effect=DiskFull("full")))
    assert restore.surviving(restore.plan()) == set()


@pytest.mark.parametrize(
    ("empty", "is_complete", "kept"),
    [(0, True, IDS), (1, True, IDS), (2, True, ()), (0, False, ())],
)
def test_recovery_keeps_leases_only_if_no_write_can_be_lost(
    restore: Restore, empty: int, is_complete: bool, kept: Iterable[int]
) -> None:
    old = cluster(lambda name: (fresh if name in NAMES[:empty] else serving)(name))
    path = restore.backup.path
    cutover = LeaseCutover.for_recovery(
        restore.run, path.parent, holdings_in(path), old, is_complete=is_complete
    )
    assert not cutover.catch_up()
    assert restore.surviving(cutover) == {*kept}


def test_keys_of_ended_leases_are_unchanged_and_get_a_full_ttl(
    restore: Restore,
) -> None:
    ended = restore.plan(other=True).apply(restore.backup)
    assert verify_snapshot(ended.path) == ended.info
    before, after = (
        [change._replace(lease=bool(change.lease)) for change in read_changes(path)]
        for path in (restore.backup.path, ended.path)
    )
    assert after == before
    held = sorted(sorted(keys.items()) for keys in holdings_in(ended.path).values())
    assert held == [[], [(b"/lock/7", 2)], [(b"/up", 3)]]
    assert last_entry_in(ended.path) == ENTRY
    with Database(ended.path) as db:
        for id_, record in db.bucket(b"lease"):
            assert len(id_) == 8
            assert read_fields(record)[0] == {1: int.from_bytes(id_), 2: TTL}


def test_leases_of_ignored_keys_are_left_alone(tmp_path: Path) -> None:
    changes = [
        (b"/registry/masterleases/a", 2, 1),
        (b"/registry/masterleases/a", 2, 2),  # each renewal uses a new lease
        (b"/registry/b", 4, 3),
        (b"/lock", 5, 3),
    ]
    path = snapshot(tmp_path / "a.db", changes, [1, 2, 3, 4]).path
    assert holdings_in(path, (b"/registry/",)).keys() == {3, 4}


def test_kubernetes_keys_keep_their_leases(run: Run, tmp_path: Path) -> None:
    path = tmp_path / "kubernetes.db"
    path.write_bytes(
        gzip.decompress((ROOT / "tests/golden/kubernetes.db.gz").read_bytes())
    )
    data = Snapshot("k", path, verify_snapshot(path), None)
    restored = ApplicationCutover.plan(run, cluster(fresh), data).leases
    ended = LeaseCutover(run, tmp_path, restored).apply(data)
    assert any(holdings_in(path).values())
    assert list(read_changes(ended.path)) == list(read_changes(path))


def test_restart_is_requested_if_the_leases_cannot_be_ended(
    restore: Restore, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(shutil, "disk_usage", lambda _: Mock(free=0))
    restore.run.left_to_do.append(Reason("something else"))
    for _ in range(2):
        assert restore.surviving(restore.plan(other=True)) == {*IDS}
    assert restart_hints(restore.run) == [leases.RESTART_LOCK_HOLDERS]


@pytest.mark.parametrize("blocked_by", ["ID", ""])
def test_undo_asks_for_a_restart_only_if_the_restored_data_has_served(
    run: Run, monkeypatch: pytest.MonkeyPatch, blocked_by: str
) -> None:
    monkeypatch.setattr(interrupted, "_undo", lambda *_: (list(NAMES), None))
    state = RestoreState(swapped=("ID",), blocked_by=blocked_by)
    interrupted._undo_and_report(run, cluster(restore=state))
    assert bool(restart_hints(run)) == (not blocked_by)


def test_undecodable_record_is_damage_in_the_snapshot(tmp_path: Path) -> None:
    with Database(snapshot(tmp_path / "a.db", BACKUP).path) as db:
        buckets = {name: [*db.bucket(name)] for name in db.buckets()}
    path = tmp_path / "damaged.db"
    write_database(path, buckets | {b"key": [(encode_revision(2), b"\xff")]})
    with pytest.raises(DamagedData, match=path.name):
        holdings_in(path)
    with pytest.raises(DamagedData, match=path.name):
        renumber(path, [HOLDER], tmp_path / "b.db")
