"""The binary format of a segment, and what counts as damage."""

import gzip
import json
from dataclasses import replace
from datetime import UTC

import pytest

from etcdops.errors import OpsError
from etcdops.formats.etcd_files.wal_entries import WalEntry
from etcdops.recovery.store.archive import segments
from etcdops.recovery.store.archive.file_names import ArchiveFile
from etcdops.recovery.store.archive.segments import Segment, unpack
from etcdops.recovery.store.revision_times import RevisionTime
from etcdops.recovery.store.witnesses import AuthWitness, Witness
from tests.support.builders.wal_archives import ID, end_at, piece
from tests.support.recordings.snapshots import NOW

ENTRIES = [WalEntry(7, 2, b""), WalEntry(8, 3, b"a\nb")]
SEGMENT = Segment(ID, end_at(8, 0), ENTRIES, [RevisionTime(NOW, 5, 8)])
HEAD = b'{"format": 1, "times": ["2026-11-22T20:00:00Z 5 8"]}\n'
CONTENT = HEAD + bytes.fromhex(
    "0000000000000007 0000000000000002 00000000"
    "0000000000000008 0000000000000003 00000003 610a62"
)
PACKED = gzip.compress(CONTENT)


def error_of(packed: bytes) -> OpsError:
    with pytest.raises(OpsError) as caught:
        unpack("a.gz", packed)
    return caught.value


def test_segment_round_trips_through_its_binary_format():
    assert SEGMENT.first == 7
    assert gzip.decompress(SEGMENT.compressed()) == CONTENT
    assert unpack("a.gz", PACKED) == ((SEGMENT.times, "", None, None), ENTRIES)


def test_header_records_the_release_and_the_hash():
    hashed = Witness(NOW, 5, 8, is_exact=True, hash=77, compacted=3)
    packed = replace(SEGMENT, entries=[], release="3.6.14", hashed=hashed).compressed()
    assert json.loads(gzip.decompress(packed)) == json.loads(HEAD) | {
        "etcd": "3.6.14",
        "hashkv": {
            "time": "2026-11-22T20:00:00Z",
            "revision": 5,
            "entry": 8,
            "compact_revision": 3,
            "hash": 77,
        },
    }
    head, _ = unpack("a.gz", packed)
    assert head == (SEGMENT.times, "3.6.14", hashed, None)
    assert head.hashed.time.tzinfo is UTC


def test_header_records_the_auth_revision():
    packed = replace(SEGMENT, entries=[], auth=AuthWitness(8, 3)).compressed()
    assert json.loads(gzip.decompress(packed))["auth"] == {"entry": 8, "revision": 3}
    assert unpack("a.gz", packed)[0].auth == (8, 3)


def test_invalid_release_is_ignored():
    head, _ = unpack("a.gz", replace(SEGMENT, release="3.6.14/..").compressed())
    assert head.release == ""


DAMAGE = {
    "empty": (b"", "is empty"),
    "not gzip": (CONTENT, "is damaged"),
    "truncated": (PACKED[:-1], "is damaged"),
    "wrong checksum": (PACKED[:-8] + bytes(4) + PACKED[-4:], "is damaged"),
    "not JSON": (gzip.compress(b"?\n"), "is damaged"),
    "not an object": (gzip.compress(b"[]\n"), "is damaged"),
    "no times": (gzip.compress(b'{"format": 1}\n'), "is damaged"),
    "half an index": (gzip.compress(HEAD + bytes(4)), "is damaged"),
    "half the data": (gzip.compress(CONTENT[:-1]), "is damaged: entry 8 is truncated"),
}


@pytest.mark.parametrize(("packed", "words"), DAMAGE.values(), ids=DAMAGE)
def test_damage_is_found(packed, words):
    assert error_of(packed).message.startswith(f"a.gz: {words}")


def test_newer_format_is_refused():
    error = error_of(gzip.compress(b'{"format": 2}\n'))
    assert (error.message, error.hint) == (
        "a.gz: has unsupported format 2",
        "use a newer etcdops",
    )


def test_segment_larger_than_one_read_is_unpacked_completely():
    entries = [WalEntry(7, 2, bytes(segments.READ_SIZE)), WalEntry(8, 2, b"last")]
    assert unpack("a.gz", replace(SEGMENT, entries=entries).compressed())[1] == entries


def test_decompression_stops_at_the_size_limit(monkeypatch):
    monkeypatch.setattr(segments, "MIB", 10)
    monkeypatch.setattr(segments, "MAX_SIZE", len(CONTENT))
    assert unpack("a.gz", PACKED)[1] == ENTRIES
    # Reading to the end would report truncation instead.
    large = gzip.compress(CONTENT + bytes(1 << 20))[:-1]
    assert error_of(large).message == "a.gz: is damaged: it is too large for a segment"


@pytest.mark.parametrize(
    "other", [{"size": 0}, {"cluster_id": "ff"}, {"first": 3}, {"end": piece(2, 5).end}]
)
def test_segment_matches_only_its_own_file(other):
    segment = piece(2, 4)
    file = ArchiveFile(segment.cluster_id, 2, segment.end, "gz", size=80)
    assert segment.is_stored_as(file)
    assert not segment.is_stored_as(replace(file, **other))


def test_malformed_times_cause_no_traceback():
    assert "is damaged" in str(error_of(gzip.compress(b'{"format": 1, "times": [5]}')))
    too_early = b'{"format": 1, "times": ["0001-01-01T00:00:00+10:00 5"]}'
    assert unpack("a.gz", gzip.compress(too_early))[0].times == []
