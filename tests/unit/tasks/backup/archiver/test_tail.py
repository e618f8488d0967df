"""Which entries of a member's WAL become segments, with the WAL in memory."""

from dataclasses import dataclass
from datetime import timedelta
from typing import Any

import pytest

from etcdops.errors import HostError
from etcdops.recovery.store.archive.file_names import ArchiveFile, WalPosition
from etcdops.recovery.store.archive.segments import Segment
from etcdops.recovery.store.revision_times import RevisionTime
from etcdops.recovery.store.witnesses import AuthWitness, Witness
from etcdops.tasks.backup.archiver import tail
from etcdops.tasks.backup.archiver.remote_wal import MemberSample
from etcdops.tasks.backup.archiver.tail import MissingEntry, WalDiverged, WalTail
from tests.support.builders.cluster_state import VERSION, status
from tests.support.builders.host_wals import (
    CLUSTER,
    Record,
    commit,
    committed,
    encode,
    put,
)
from tests.support.fakes.clock import FakeClock
from tests.support.recordings.snapshots import NOW

pytestmark = pytest.mark.usefixtures("clock")

LATER = NOW + timedelta(hours=1)
BETWEEN = RevisionTime(NOW + timedelta(minutes=30), 2, 2)  # recorded by the host


@dataclass
class MemoryWal:
    """A ``RemoteWal`` with one readable file, from entry ``first`` to ``last``."""

    records: list[Record]
    first: int = 0
    last: int = 99
    cluster: int = CLUSTER
    name: str = "etcd02"

    def file_with(self, entry: int) -> int | None:
        return int(entry > self.last) if entry >= self.first else None

    def read(self, file: int, offset: int, size: int) -> tuple[bytes, bool]:
        assert file == 0
        return encode(self.records, self.cluster)[offset : offset + size], False

    def hash_after(self, sample: MemberSample) -> Witness:
        return Witness(None, sample.revision, hash=77)

    def recorded_times(self, cluster_id: str) -> list[RevisionTime]:
        return [BETWEEN]


def tail_of(records: list[Record], after: int = 1, **known: Any) -> WalTail:
    return WalTail(MemoryWal(records, **known), "c1", WalPosition(after, NOW, 1))


def sample(applied: int, term: int = 1, **known: Any) -> MemberSample:
    own = status(applied=applied, term=term, revision=applied, **known)
    return MemberSample(LATER, applied, own, AuthWitness(applied, 3))


def indexes(segment: Segment) -> list[int]:
    return [entry.index for entry in segment.entries]


def fill(reader: WalTail, before: int, progress: MemberSample) -> list[Segment]:
    later = ArchiveFile("c1", before, WalPosition(before, LATER, before), "gz")
    return [*reader.segments_before(later, progress)]


@pytest.mark.parametrize(
    ("records", "applied", "expected"),
    [
        (committed(1, 3), 3, [2, 3]),
        (committed(1, 1), 1, []),
        ([*committed(1, 1), put(2), put(3), put(4)], 3, [2, 3]),
        ([*committed(1, 1), put(2), put(3)], 3, [2, 3]),
    ],
    ids=["committed", "idle", "one is not applied", "the commit is not written"],
)
def test_segment_ends_at_the_applied_entry(
    records: list[Record], applied: int, expected: list[int]
) -> None:
    progress = sample(applied)
    segment = tail_of(records).next_segment(progress)
    assert indexes(segment) == expected
    end = segment.end
    assert (end.entry, end.time, end.revision) == (applied, LATER, applied)
    assert segment.times[-1] == progress.record
    hashed = Witness(None, applied, hash=77)
    assert segment == Segment(
        "c1", end, segment.entries, segment.times, VERSION, hashed, progress.auth
    )


def test_partial_segment_does_not_claim_the_time_of_the_sample(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    records = [record for index in range(1, 7) for record in committed(index, index)]
    size = len(tail_of(records).next_segment(sample(6)).entries[0].data)
    monkeypatch.setattr(tail, "READ_SIZE", 32)  # one record at a time
    monkeypatch.setattr(tail, "SEGMENT_SIZE", 2 * size)
    reader = tail_of(records)
    segments = [reader.next_segment(sample(6)) for _ in range(3)]
    assert [*map(indexes, segments)] == [[2, 3], [4, 5], [6]]
    assert [segment.end.time for segment in segments] == [NOW, NOW, LATER]
    assert [segment.cluster_id for segment in segments] == ["c1"] * 3
    assert [*map(bool, (segment.times for segment in segments))] == [False, False, True]

    segments = fill(tail_of(records), 5, sample(4))
    assert [*map(indexes, segments)] == [[2, 3], [4]]
    assert [segment.times for segment in segments] == [[], [BETWEEN]]


def test_gap_is_filled_without_overlapping_the_next_file() -> None:
    (segment,) = fill(tail_of(committed(1, 6)), 4, sample(6))
    assert (segment.cluster_id, indexes(segment), segment.end.entry) == (
        "c1",
        [2, 3],
        3,
    )


@pytest.mark.parametrize("progress", [sample(2), sample(6, cluster_id=0xC2)])
def test_gap_is_not_filled_from_a_lagging_member_or_another_cluster(
    progress: MemberSample,
) -> None:
    with pytest.raises(MissingEntry, match="entry 3 "):
        fill(tail_of(committed(1, 6)), 4, progress)


def test_wal_may_begin_right_after_the_archive() -> None:
    reader = tail_of(committed(2, 2), first=2, last=2)
    assert indexes(reader.next_segment(sample(2))) == [2]


def test_first_entry_is_read_once() -> None:
    reader = tail_of(committed(1, 1), after=0)
    assert [indexes(reader.next_segment(sample(1))) for _ in range(2)] == [[1], []]


UNUSABLE = {
    "purged": (committed(3, 4), {"first": 3}, sample(4), MissingEntry, "entry 2 "),
    "hole": (committed(3, 4), {}, sample(4), MissingEntry, "entry 2 "),
    "restored": (committed(1, 4), {}, sample(4, cluster_id=2), MissingEntry, "now"),
    "foreign": (committed(1, 4), {"cluster": 2}, sample(4), HostError, "different"),
    "short": (committed(1, 3), {}, sample(4), HostError, "ends before entry 4"),
    "old term": ([put(1), put(2)], {}, sample(2, 2), HostError, "ends before entry 2"),
}


@pytest.mark.parametrize(
    ("records", "known", "progress", "error", "words"), UNUSABLE.values(), ids=UNUSABLE
)
def test_unusable_wal_is_an_error_of_its_member(
    records: list[Record], known: Any, progress: MemberSample, error: Any, words: str
) -> None:
    """The archiver tries another member only if the error names this one."""
    with pytest.raises(error, match=words) as caught:
        tail_of(records, **known).next_segment(progress)
    assert caught.value.host == "etcd02"


def test_tail_waits_briefly_for_an_applied_entry_to_be_written(
    clock: FakeClock,
) -> None:
    records = committed(1, 2)
    sleeps = []

    def on_sleep(seconds: float) -> None:
        sleeps.append(seconds)
        if len(sleeps) == tail.MAX_ATTEMPTS_AT_END - 1:
            records.append(put(3))

    clock.on_sleep = on_sleep
    assert indexes(tail_of(records).next_segment(sample(3))) == [2, 3]
    assert set(sleeps) == {tail.RETRY_INTERVAL}


@pytest.mark.parametrize(
    ("records", "applied"),
    [
        (committed(1, 2), 2),
        ([put(1), put(2), put(3, 2), commit(3)], 3),
        ([put(1), put(2), put(3, 2), put(4, 2), commit(4)], 4),
    ],
    ids=["behind", "same index", "ahead"],
)
def test_member_without_the_last_archived_entry_has_diverged(
    records: list[Record], applied: int
) -> None:
    end = tail_of(committed(1, 3)).next_segment(sample(3)).end
    same = WalTail(MemoryWal(committed(1, 4)), "c1", end)
    assert indexes(same.next_segment(sample(4))) == [4]
    with pytest.raises(WalDiverged, match="up to revision 3") as caught:
        WalTail(MemoryWal(records), "c1", end).next_segment(sample(applied, 2))
    assert caught.value.hint == WalDiverged(end, "etcd02").hint
