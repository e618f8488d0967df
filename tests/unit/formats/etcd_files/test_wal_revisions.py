"""Matching each revision to the WAL requests that could have written it."""

from pathlib import Path

import pytest

from etcdops.formats.etcd_files import wal_revisions
from etcdops.formats.etcd_files.protobuf import message
from etcdops.formats.etcd_files.verify import verify_snapshot
from etcdops.formats.etcd_files.wal_entries import Request, last_entry_in, parse_request
from etcdops.formats.etcd_files.wal_revisions import find_revisions
from tests.support.recordings.wal_files import CLIENTS, read, said, snapshot


def requests_between(before: Path, after: Path, name: str) -> list[Request]:
    """Return the requests that were applied between two snapshots."""
    entries = range(last_entry_in(before) + 1, last_entry_in(after) + 1)
    return [
        request
        for entry in read(name)
        if entry.index in entries and (request := parse_request(entry))
    ]


@pytest.mark.parametrize("name", CLIENTS)
def test_each_revision_is_matched_to_its_request(name: str, tmp_path: Path) -> None:
    before = snapshot(tmp_path, f"{name}-before")
    after = snapshot(tmp_path, f"{name}-after")
    requests = requests_between(before, after, name)
    found = find_revisions(requests, after, verify_snapshot(before).revision)
    expected = {}
    revision = verify_snapshot(before).revision
    for client, _, reached in said(name)["requests"]:
        if reached > revision:
            revision = reached
            expected[revision] = [client]
    assert list(expected) == list(range(3, 11))
    assert {
        revision: [request.client for request in requests]
        for revision, requests in found.items()
    } == expected


def written(directory: Path) -> tuple[Path, int, list[Request]]:
    """Return a snapshot, a revision in it, and the requests behind later revisions."""
    name = CLIENTS[0]
    after = snapshot(directory, f"{name}-after")
    revision = verify_snapshot(snapshot(directory, f"{name}-before")).revision
    requests = requests_between(directory / f"{name}-before.db", after, name)
    found = find_revisions(requests, after, revision)
    return after, revision, [found[number][0] for number in sorted(found)]


def clients(found: dict[int, list[Request]]) -> list[str]:
    """Return the clients that could have written each revision, oldest first."""
    return [
        " ".join(request.client for request in found[revision])
        for revision in sorted(found)
    ]


def by(client: str, requests: list[Request]) -> list[Request]:
    return [request._replace(client=client) for request in requests]


def test_ambiguous_revision_lists_all_candidate_requests(tmp_path: Path) -> None:
    """A rejected sequence of requests is indistinguishable from an accepted one.

    Here an unauthorized client sends several different requests, and another client
    sends the same ones.
    """
    after, revision, requests = written(tmp_path)
    first = requests[:3]
    rest = by("c", requests[3:])
    log = [*by("a", first), *by("b", first), *rest]
    assert clients(find_revisions(log, after, revision)) == ["a b"] * 3 + ["c"] * 5
    log = [*by("a", first), *by("b", first), *by("a", first), *rest]
    assert clients(find_revisions(log, after, revision)) == ["a b a"] * 3 + ["c"] * 5


def test_request_that_etcd_must_have_rejected_is_excluded(tmp_path: Path) -> None:
    """The request does not match the change made at the next revision."""
    after, revision, requests = written(tmp_path)
    refused = requests[0]._replace(client="a", content=b"\x0a\x04/a/2\x12\x03one")
    log = [refused, *by("b", requests), refused]
    assert clients(find_revisions(log, after, revision)) == ["b"] * 8


def operation(kind: int, *fields: tuple[int, int | bytes]) -> bytes:
    """Return an encoded RequestOp for a TxnRequest."""
    return message((kind, message(*fields)))


def test_many_nested_transactions_are_matched() -> None:
    """Each nested transaction may or may not write: too many combinations to try."""
    names = [b"/%d" % number for number in range(100)]
    puts = [operation(wal_revisions.PUT, (1, name), (2, b"x")) for name in names]
    inner = [(2, operation(wal_revisions.TXN, (2, put))) for put in puts]
    request = Request("txn", "a", 1, message(*inner))
    keys = wal_revisions._Keys()
    written = dict.fromkeys(names, (b"x", 0))
    assert keys.would_write(request, written)
    assert not keys.would_write(request, {**written, b"/other": (b"x", 0)})
    assert not keys.would_write(request, {**written, names[0]: (b"y", 0)})


def test_incomplete_wal_matches_no_revisions(tmp_path: Path) -> None:
    after, revision, requests = written(tmp_path)
    assert find_revisions(requests[1:], after, revision) == {}
    assert find_revisions(requests[:-1], after, revision) == {}


def test_revision_with_too_many_candidates_is_unattributed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(wal_revisions, "MAX_COMPARED", 10)
    after, revision, requests = written(tmp_path)
    log = [requests[0]] * 12 + requests[1:]
    assert clients(find_revisions(log, after, revision))[0] == ""


@pytest.mark.parametrize(
    ("kind", "content"),
    [
        ("txn", message((2, 7))),
        ("txn", message((2, message((2, 7))))),
        ("delete", message((1, 7), (2, b"z"))),
        ("delete", message((1, b"a"), (2, 7))),
    ],
)
def test_damaged_request_matches_no_revision(
    kind: str, content: bytes, tmp_path: Path
) -> None:
    """The request has an integer where a key or an operation belongs."""
    after, revision, _ = written(tmp_path)
    assert find_revisions([Request(kind, "", 0, content)], after, revision) == {}
