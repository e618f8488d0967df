"""The log with which a restored member repeats what was written after a backup."""

from __future__ import annotations

import io
from pathlib import Path

import pytest

from etcdops.errors import OpsError
from etcdops.etcd_files import wal
from etcdops.etcd_files.crc32c import crc32c
from etcdops.etcd_files.log_entries import LogEntry, parse_request, read_entries
from etcdops.etcd_files.protobuf import varint
from etcdops.etcd_files.replay_log import write_log
from tests.unit.wal_files import CLIENTS, ZEROS, log, of, read

FIRST = 15  # an entry in the middle


def written(path: Path) -> list[LogEntry]:
    """The entries in a log, of which each checksum is right."""
    data, checksum = path.read_bytes(), 0
    for _, content, after, _ in wal.records(io.BytesIO(data)):
        checksum = crc32c(checksum, content)
        assert after == checksum
    return list(read_entries(io.BytesIO(data)))


def entry(index: int, data: bytes = b"") -> LogEntry:
    return LogEntry(index, 2, data)


@pytest.mark.parametrize("name", CLIENTS)
def test_the_requests_follow_each_other_without_compactions(
    name: str, tmp_path: Path
) -> None:
    entries = read(name)
    last = write_log(entries, FIRST, entries[-1].index, tmp_path / "log")
    new = written(tmp_path / "log")
    assert [entry.index for entry in new] == list(range(2, last + 1))
    assert of((tmp_path / "log").read_bytes()).committed == last
    for old, copied in zip(entries[FIRST - entries[0].index :], new, strict=True):
        request = parse_request(old)
        left_out = request is None or request.kind in ("compact", "member attributes")
        assert copied.data == (b"" if left_out else old.data)
    kinds = {request.kind for entry in new if (request := parse_request(entry))}
    assert {"put", "txn", "delete", "lease revoke", "log in"} <= kinds


def test_a_damaged_entry_is_refused_only_if_it_is_needed(tmp_path: Path) -> None:
    """It must not get a right checksum in the new log."""
    txn = next(
        entry
        for entry in read(CLIENTS[0])
        if (request := parse_request(entry)) and request.kind == "txn"
    )
    damaged = bytearray(log(CLIENTS[0]) + ZEROS)
    damaged[damaged.index(txn.data) + len(txn.data) // 2] ^= 1
    entries = list(read_entries(io.BytesIO(damaged)))
    last = entries[-1].index
    with pytest.raises(OpsError, match=f"no entry {txn.index}, or a damaged one"):
        write_log(entries, txn.index, last, tmp_path / "with")
    write_log(entries, txn.index + 1, last, tmp_path / "after")
    assert len(written(tmp_path / "after")) == last - txn.index


def test_a_gap_is_refused(tmp_path: Path) -> None:
    entries = read("snapshot")
    with pytest.raises(OpsError, match="has no entry"):
        write_log(entries, 1, entries[-1].index, tmp_path / "log")


def test_entries_that_end_too_early_are_refused(tmp_path: Path) -> None:
    with pytest.raises(OpsError, match="has no entry 13"):
        write_log([entry(11), entry(12)], 11, 14, tmp_path / "log")


def test_an_unknown_kind_of_request_is_refused(tmp_path: Path) -> None:
    unknown = varint(1400 << 3 | 2) + b"\x00"
    with pytest.raises(OpsError, match="unknown kind 1400"):
        write_log([entry(11, unknown)], 11, 11, tmp_path / "log")
