"""Reading intact, incomplete and damaged WALs of real members (tests/golden/wal)."""

import hashlib
import io
import struct

import pytest

from etcdops.formats.etcd_files import wal
from etcdops.formats.etcd_files.crc32c import crc32c
from etcdops.formats.etcd_files.protobuf import read_fields, varint
from etcdops.formats.etcd_files.wal import Position
from tests.support.recordings.wal_files import NAMES, ZEROS, log, of, said


def read(records: list[bytes]) -> wal.Wal:
    return wal.read(io.BytesIO(b"".join(records)))


def frames(data: bytes) -> list[bytes]:
    """Split a WAL into records, each including its 8-byte length prefix."""
    records, at = [], 0
    while at < len(data):
        frame = struct.unpack_from("<Q", data, at)[0]
        length = 8 + (frame & ((1 << 56) - 1)) + ((frame >> 56) & 7)
        records.append(data[at : at + length].ljust(length, b"\0"))
        at += length
    return records


def entries(data: bytes) -> list[tuple[int, int]]:
    """Return the term and index of each entry, in WAL order."""
    positions = []
    for kind, content, *_ in wal.records(io.BytesIO(b"".join(frames(data)))):
        if kind == wal.ENTRY:
            fields = read_fields(content)[0]
            positions.append((fields[2], fields[3]))
    return positions


def record(content: bytes, crc: int) -> bytes:
    """Return a framed entry record for ``content``, as etcd would write it."""
    data = b"\x08\x02\x10" + varint(crc) + b"\x1a" + varint(len(content)) + content
    padding = -len(data) % 8
    flag = (0x80 | padding) << 56 if padding else 0
    return struct.pack("<Q", len(data) | flag) + data + bytes(padding)


def entry(term: int, index: int, value: bytes) -> bytes:
    size = len(value)
    return (
        bytes(
            [
                0x08,
                0,
                0x10,
                term,
                0x18,
                index,
                0x22,
                size & 0x7F | 0x80,
                size >> 7 & 0x7F | 0x80,
                size >> 14,
            ]
        )
        + value
    )


def test_recorded_wals_cover_every_minor_version() -> None:
    assert {
        "3.4.23",
        "3.5.30",
        "3.6.16",
        "3.7.3",
        "segments",
        "overwritten",
        "snapshot",
    } <= set(NAMES)


@pytest.mark.parametrize("name", NAMES)
def test_position_agrees_with_the_member(name: str) -> None:
    position = of(log(name) + ZEROS)
    assert (position.term, position.index) == (said(name)["term"], said(name)["index"])
    assert said(name)["index"] - 1 <= position.committed <= said(name)["index"]


@pytest.mark.parametrize("name", ["3.4.23", "3.7.3", "segments"])
def test_member_and_cluster_ids_match_etcds(name: str) -> None:
    """etcd derives an initial member's ID from its peer URL and the cluster token."""
    parsed = read(frames(log(name)))
    assert (
        parsed.member_id.to_bytes(8, "big")
        == hashlib.sha1(b"http://127.0.0.1:23891etcd-cluster").digest()[:8]
    )
    assert parsed.cluster_id == 0xAD776DAD6A9EE2EB


def test_all_segments_are_read() -> None:
    assert said("segments")["segments"] == 2
    first = next(
        i
        for i, frame in enumerate(frames(log("segments"))[1:], 1)
        if frame[8:10] == b"\x08\x04"
    )
    assert (
        of(b"".join(frames(log("segments"))[:first])).index < said("segments")["index"]
    )


def test_replaced_entries_do_not_count() -> None:
    """A new leader can replace the last entries with fewer entries of a higher term."""
    written = entries(log("overwritten"))
    (at,) = (i for i in range(1, len(written)) if written[i][1] <= written[i - 1][1])
    assert written[at][0] > written[at - 1][0]
    assert of(log("overwritten")) > of(b"".join(frames(log("overwritten"))[:-1]))


def test_a_snapshot_replaces_missing_entries() -> None:
    data = log("snapshot")
    written = entries(data)
    (at,) = (i for i in range(1, len(written)) if written[i][1] > written[i - 1][1] + 1)
    last = [i for i, frame in enumerate(frames(data)) if frame[8:10] == b"\x08\x05"][-1]
    assert (
        written[at - 1][1]
        < of(b"".join(frames(data)[: last + 1])).index
        < written[at][1] + 1
    )


def test_empty_wal_has_the_initial_position() -> None:
    assert of(b"") == of(ZEROS) == Position()


@pytest.mark.parametrize("name", ["3.4.23", "3.7.3"])
def test_an_incomplete_last_record_is_ignored(name: str) -> None:
    data = b"".join(frames(log(name)))
    last = next(
        i
        for i in range(len(frames(data)) - 1, 0, -1)
        if frames(data)[i][8:10] == b"\x08\x02"
    )
    start = len(b"".join(frames(data)[:last]))
    end = start + len(frames(data)[last])
    for cut in range(start, end, 7):
        position = of(data[:cut])
        assert position.index == said(name)["index"] - 1, cut
    assert of(data[:end]).index == said(name)["index"]


def test_a_record_with_a_missing_sector_is_ignored() -> None:
    data = b"".join(frames(log("3.6.16")))
    before = wal._parse_record(frames(data)[-1][8:])[2]
    content = entry(3, 30, b"x" * 2000)
    whole = record(content, crc32c(before, content))
    assert of(data + whole + ZEROS).index == 30
    for start, end in ((1024, 1536), (2000, len(whole)), (8, 300)):
        torn = bytearray(whole)
        torn[start:end] = bytes(end - start)
        assert read([data, bytes(torn), ZEROS]) == read([data]), start
    again = entry(3, 31, b"y")
    later = record(again, crc32c(crc32c(before, content), again))
    assert of(data + whole + later + ZEROS).index == 31
    assert of(data + bytes(torn) + later + ZEROS).index == 29


@pytest.mark.parametrize("name", ["3.4.23", "3.7.3"])
def test_changed_byte_is_damage_rather_than_the_end_of_the_wal(name: str) -> None:
    """This includes the last record, because a torn write would leave zeros."""
    records = frames(log(name))
    whole = read(records)
    for at, frame in enumerate(records):
        _, content, _ = wal._parse_record(frame[8:])
        if len(content) < 4 or not content[-1]:
            continue
        changed = bytearray(frame)
        changed[frame.rindex(content) + len(content) // 2] ^= 0x10
        parsed = read([*records[:at], bytes(changed), *records[at + 1 :]])
        assert (parsed.is_damaged, parsed.end) == (True, whole.end), at


def test_wal_may_start_with_a_later_file() -> None:
    """etcd deletes the oldest WAL files."""
    records = frames(log("segments"))
    second = [at for at, frame in enumerate(records) if frame[8:10] == b"\x08\x04"][1]
    parsed = read(records[second:])
    assert (parsed.is_damaged, parsed.crc) == (False, read(records).crc)


def test_all_zero_value_is_not_damage() -> None:
    data = b"".join(frames(log("3.6.16")))
    before = wal._parse_record(frames(data)[-1][8:])[2]
    content = entry(3, 30, bytes(2000))
    assert of(data + record(content, crc32c(before, content)) + ZEROS).index == 30


@pytest.mark.parametrize(
    ("less", "more"),
    [
        (Position(2, 900, 900), Position(3, 10, 5)),
        (Position(3, 10, 10), Position(3, 11, 5)),
        (Position(3, 11, 5), Position(3, 11, 6)),
    ],
)
def test_positions_compare_as_in_raft(less: Position, more: Position) -> None:
    assert less < more


def test_crc32c() -> None:
    # The standard CRC-32C check value; see also RFC 3720, B.4.
    assert crc32c(0, b"123456789") == 0xE3069283
    assert crc32c(crc32c(0, b"1234"), b"56789") == 0xE3069283


@pytest.mark.parametrize("name", NAMES)
def test_every_record_of_a_real_log_has_the_right_checksum(name: str) -> None:
    records = frames(log(name))
    parsed = read(records)
    assert (parsed.is_damaged, parsed.end) == (False, sum(map(len, records)))


@pytest.mark.parametrize("name", [name for name in NAMES if name != "segments"])
def test_commit_record_is_the_same_as_etcds(name: str) -> None:
    """The record is compared with the hard state records in real WALs."""
    records = frames(log(name))
    states = [i for i, record in enumerate(records) if record[8:10] == b"\x08\x03"]
    compared = 0
    for at in states:
        before = read(records[:at])
        after = read(records[: at + 1])
        same = (before.term, before.vote, before.position.index) == (
            after.term,
            after.vote,
            after.position.committed,
        )
        if same and before.position.committed < before.position.index:
            compared += 1
            assert before.commit_record() == records[at]
    assert compared


def test_no_commit_record_if_everything_is_committed() -> None:
    agreed = next(
        parsed
        for count in range(len(frames(log("3.6.16"))), 0, -1)
        if (
            parsed := wal.read(io.BytesIO(b"".join(frames(log("3.6.16"))[:count])))
        ).position.index
        == parsed.position.committed
    )
    assert agreed.commit_record() == b""


def test_commit_record_commits_all_entries() -> None:
    torn = b"".join(frames(log("3.6.16")))[:-5]
    parsed = wal.read(io.BytesIO(torn))
    data = torn[: parsed.end] + parsed.commit_record() + ZEROS
    assert of(data).committed == of(data).index


@pytest.mark.parametrize("kind", [wal.ENTRY, wal.STATE])
@pytest.mark.parametrize("name", NAMES)
def test_changed_record_type_is_damage(name, kind):
    """The checksum does not cover the record type."""
    records = list(wal.records(io.BytesIO(log(name) + ZEROS)))
    assert wal.DAMAGED not in [record[0] for record in records]
    own = [content for other, content, _, _ in records if other == kind]
    for content in (*own[:5], own[-1]):
        for other in {*range(8)} - {kind}:
            changed = wal.encode_record(other, content, crc32c(0, content))
            assert wal.read(io.BytesIO(changed + ZEROS)).is_damaged
