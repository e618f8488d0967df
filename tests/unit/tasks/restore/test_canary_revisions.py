"""The canary's writes do not count as lost, and every other write does."""

import base64
import json
from itertools import islice
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from etcdops.errors import HostError
from etcdops.formats.etcd_files import wal
from etcdops.formats.etcd_files.canary_writes import MAX_REVISIONS
from etcdops.formats.etcd_files.protobuf import message
from etcdops.formats.etcd_files.wal import Position
from etcdops.recovery.data_dir.key_comparison import KeyComparison
from etcdops.recovery.data_dir.wal_scan import ScannedWal
from etcdops.recovery.lost_writes import rollback
from etcdops.recovery.plan.coverage import NO_DAMAGE
from etcdops.recovery.plan.omitted_writes import omitted_write_reasons
from etcdops.remote.cluster.cluster_etcdctl import LONG_RUNNING
from etcdops.tasks.restore import canary_revisions
from etcdops.tasks.restore.canary_revisions import CanaryRevisions, WatchOutput
from etcdops.tasks.restore.candidates import Candidate, Trace
from etcdops.tasks.restore.choice import DataEvidence, choose
from etcdops.tasks.restore.member_copy import MemberCopy
from tests.support.builders import host_wals
from tests.support.builders.wal_archives import ID, catalog
from tests.unit.recovery.plan.situations import ARCHIVE, BACKUPS

KEY = b"/etcdops/canary/0123456789abcdef"
LEASE = 7


def put(key: bytes, lease: int = LEASE) -> bytes:
    return message((4, message((1, key), (2, b"1"), (3, lease))))


def delete(key: bytes, end: bytes = b"") -> bytes:
    return message((5, message((1, key), (2, end))))


def revoke(lease: int) -> bytes:
    return message((9, message((1, lease))))


REAL = put(b"/orders/1")
CANARY = [put(KEY), put(KEY), delete(KEY), revoke(LEASE)]
MISSING = None
# The entries that follow the backup, the revisions that they add, and whether they
# count as lost.
CASES = {
    "canary": (CANARY, 3, False),
    "canary whose lease expired": ([put(KEY), revoke(LEASE)], 2, False),
    "write before": ([REAL, *CANARY], 4, True),
    "write between": ([put(KEY), REAL, put(KEY)], 3, True),
    "write after, not yet in the database": ([*CANARY, REAL], 3, True),
    "another lease expired": ([*CANARY, revoke(LEASE + 1)], 4, True),
    "similar key": ([put(KEY + b"/mine")], 1, True),
    "no lease": ([put(KEY, 0)], 1, True),
    "range deletion": ([put(KEY), delete(KEY, b"\0")], 2, True),
    "transaction": ([put(KEY), message((6, message((1, KEY))))], 2, True),
    "gap before": ([MISSING, *CANARY], 4, True),
    "database ahead of its WAL": (CANARY, 5, True),
}


def is_loss(
    directory: Path, requests: list[bytes | None], revisions: int, first: int = 10
) -> bool:
    """Return whether a member has more than a backup at entry 10 and revision 5."""
    records = [
        (wal.ENTRY, message((1, 0), (2, 1), (3, index), (4, request)))
        for index, request in enumerate([REAL, *requests], 10)
        if request and index >= first
    ]
    file = directory / f"{0:016x}-{0:016x}.wal"
    commit = host_wals.commit(10 + len(requests))
    file.write_bytes(host_wals.encode([*records, commit]) + bytes(1 << 20))
    copy = MemberCopy(Mock(), "etcd01", directory, wal=ScannedWal.read([file]))
    assert not copy.wal.tail_problem
    snapshot = SimpleNamespace(info=SimpleNamespace(revision=5))
    backup = Candidate("backup", snapshot, Position(0, 10), "backup", "", 5)
    traces = [Trace("database", "etcd01", revision=5 + revisions), *copy.traces]
    evidence = DataEvidence([backup], traces, lambda *_: KeyComparison(), backup)
    return bool(choose(evidence).losses)


@pytest.mark.parametrize(("requests", "revisions", "counts"), CASES.values(), ids=CASES)
def test_only_the_canary_is_discounted_in_a_wal(
    tmp_path: Path, requests: list[bytes | None], revisions: int, counts: bool
) -> None:
    assert is_loss(tmp_path, requests, revisions) == counts


@pytest.mark.parametrize(("first", "counts"), [(11, False), (12, True)])
def test_wal_must_go_back_to_the_backup(
    tmp_path: Path, first: int, counts: bool
) -> None:
    assert is_loss(tmp_path, [put(KEY), *CANARY], 4, first) == counts


def response(*changes: tuple[int, bytes]) -> str:
    events = [
        {"kv": {"key": base64.b64encode(key).decode(), "mod_revision": revision}}
        for revision, key in changes
    ]
    return json.dumps({"Events": events})


def test_watched_revision_is_discounted_only_if_it_changes_nothing_else() -> None:
    output = WatchOutput(last=6)
    output.read(response((2, KEY), (3, b"/a"), (4, KEY), (4, b"/a")))
    output.read(response((5, KEY))[:-5])
    for line in ("{}", '{"Events": null}'):
        output.read(line)
    output.read(response((6, KEY), (7, KEY)))
    assert output.canary_revisions == {2, 6}
    assert not [*output.wait()]


@pytest.mark.parametrize(
    ("revisions", "ends"), [([4, 5], False), ([5, 6], True), ([3, 4, 5], True)]
)
def test_watch_ends_at_the_last_revision_or_after_too_much_output(
    monkeypatch, revisions: list[int], ends: bool
) -> None:
    monkeypatch.setattr(canary_revisions, "MAX_BYTES", 2 * len(response((2, KEY))))
    output = WatchOutput(last=6)
    for revision in revisions:
        output.read(response((revision, KEY)))
    assert next(output.wait(), None) == (None if ends else b"")


def test_watch_ends_after_its_time_limit(monkeypatch) -> None:
    monkeypatch.setattr(canary_revisions, "MAX_SECONDS", 0.01)
    assert not [*islice(WatchOutput(last=6).wait(), 1)]


LAST = MAX_REVISIONS + 10


@pytest.mark.parametrize(
    ("revision", "state", "expected"),
    [
        (LAST - 3, {}, {LAST - 2, LAST}),
        (LAST - 2, {}, {LAST}),
        (LAST - 1, {}, {LAST}),
        (LAST, {}, set()),
        (10, {}, {LAST - 2, LAST}),
        (9, {}, set()),
        (LAST - 3, {"with_quorum": []}, set()),
        (LAST - 3, {"split": True}, set()),
        (LAST - 3, {"cluster_ids": {0xC1, 0xC2}}, set()),
        (LAST - 3, {"with_quorum": ["etcd03"]}, set()),  # its host is down
    ],
)
def test_history_is_watched_only_near_the_end_of_one_serving_cluster(
    monkeypatch, revision: int, state: dict, expected: set[int]
) -> None:
    history = {LAST - 2: KEY, LAST - 1: b"/orders/1", LAST: KEY, LAST + 1: KEY}
    repository = Mock()

    def watch(run, name, args, stdin, script, *, relay, timeout) -> None:
        *words, first, output = args
        assert (words, output) == (["watch", "", "--prefix"], "--write-out=json")
        assert (run, script) == (repository.run, LONG_RUNNING)
        assert timeout > canary_revisions.MAX_SECONDS
        if name != "etcd02":
            raise HostError("down")
        start = int(first.removeprefix("--rev="))
        assert start <= LAST  # otherwise it would wait for a write
        for change in history.items():
            if change[0] >= start:
                relay[0](f"{response(change)}\n".encode())
        assert not [*stdin]

    monkeypatch.setattr(canary_revisions, "run_etcdctl", watch)
    healthy = {"with_quorum": ["etcd02"], "split": None, "cluster_ids": {0xC1}}
    old = SimpleNamespace(revision=LAST, **healthy | state)
    assert CanaryRevisions(repository, old).after(revision) == expected


@pytest.mark.parametrize(
    ("timeline", "has_rolled_back", "omitted"),
    [(0xC1, False, 1), (0xC1, True, 3), (0xC2, False, 3)],
)
def test_stored_writes_are_discounted_only_with_the_same_history(
    monkeypatch, timeline: int, has_rolled_back: bool, omitted: int
) -> None:
    """The store ends at revision 40."""
    repository = Mock()
    canary = CanaryRevisions(repository, SimpleNamespace(cluster_ids={timeline}))
    canary.after = {37: {38, 40, 41}}.get

    def query_members(run, also):
        assert (run, also) == (repository.run, rollback.PROBES)
        return "views"

    def find(*args):
        return Mock() if has_rolled_back and args == (repository, "views") else None

    monkeypatch.setattr(canary_revisions, "query_members", query_members)
    monkeypatch.setattr(rollback, "find", find)
    store = catalog(ARCHIVE, BACKUPS)
    (reason,) = omitted_write_reasons(store, ID, 37, NO_DAMAGE, canary.in_store)
    assert reason.message.startswith(f"this omits {omitted} stored write")
