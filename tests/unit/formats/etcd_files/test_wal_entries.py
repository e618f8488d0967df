"""Reading requests from the WALs of real members (tests/golden/wal)."""

import io
from itertools import pairwise

import pytest

from etcdops.errors import DamagedData
from etcdops.formats.etcd_files import wal, wal_entries
from etcdops.formats.etcd_files.crc32c import crc32c
from etcdops.formats.etcd_files.protobuf import message
from etcdops.formats.etcd_files.wal_entries import WalEntry, parse_request, read_entries
from tests.support.builders.host_wals import committed, put
from tests.support.recordings.wal_files import CLIENTS, NAMES, read, requests, said


@pytest.mark.parametrize("name", NAMES)
def test_entries_are_read_once_and_in_order(name: str) -> None:
    entries = read(name)
    indexes = [entry.index for entry in entries]
    gaps = [index for before, index in pairwise(indexes) if index != before + 1]
    assert indexes[-1] == said(name)["index"]
    # A member that was down for a long time received a snapshot instead of entries.
    assert len(gaps) == (name == "snapshot")


def test_entry_replaced_by_a_new_leader_is_skipped() -> None:
    values = [request.content for request in requests("overwritten")]
    # All members logged key0 to key2. An isolated leader then logged key0 to key4, but
    # never replicated them.
    assert sum(b"\x04key0" in value for value in values) == 1
    assert not any(b"\x04key4" in value for value in values)
    assert any(b"after" in value for value in values)


@pytest.mark.parametrize("name", CLIENTS)
def test_requests_have_their_client_and_kind(name: str) -> None:
    """The WAL also contains requests that were rejected or changed nothing."""
    kinds = {"del": "delete", "lease": "lease revoke"}
    expected = [
        (user, kinds.get(word := words.split()[0], word))
        for user, words, _ in said(name)["requests"]
    ]
    found = [
        (request.client, request.kind)
        for request in requests(name)
        if request.client and request.kind not in ("lease grant", "auth disable")
    ]
    assert found == expected


@pytest.mark.parametrize("name", CLIENTS)
def test_requests_identify_the_receiving_member(name: str) -> None:
    members = {request.member for request in requests(name) if request.client}
    assert len(members) == 1
    assert members != {0}


@pytest.mark.parametrize("name", NAMES)
def test_read_ahead_size_does_not_affect_the_entries(name: str, monkeypatch) -> None:
    entries = read(name)
    monkeypatch.setattr(wal_entries, "READ_AHEAD", 300)
    assert read(name) == entries


@pytest.mark.parametrize("kind", [wal.ENTRY, wal.STATE])
def test_undecodable_record_leaves_a_gap(kind: int) -> None:
    log = b""
    checksum = 0
    for type_, content in (*committed(1, 1), put(2), (kind, b"\xff"), *committed(4, 4)):
        checksum = crc32c(checksum, content)
        log += wal.encode_record(type_, content, checksum)
    assert [entry.index for entry in read_entries(io.BytesIO(log))] == [1, 4]


def test_undecodable_request_is_reported_as_damage() -> None:
    with pytest.raises(DamagedData, match="entry 7 of the WAL is damaged"):
        parse_request(WalEntry(7, 1, b"\x22\x7fshort"))


@pytest.mark.parametrize(
    ("fields", "kind"),
    [
        ([(1, 5), (2, b"PUT"), (3, b"/0/version"), (4, b"3.4.0")], "members"),
        ([(77, b"new"), (100, message((1, 5)))], "77"),
    ],
)
def test_v2_and_unknown_requests_are_parsed(fields, kind: str) -> None:
    assert parse_request(WalEntry(7, 1, message(*fields))).kind == kind


def test_client_wals_cover_every_minor_version() -> None:
    minors = {name.removeprefix("clients-") for name in CLIENTS}
    assert minors == {"3.4", "3.5", "3.6", "3.7"}
