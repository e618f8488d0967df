"""Which entries go into a batch, where it ends, and which release applies it."""

from collections.abc import Iterator, Mapping, Sequence

import pytest

from etcdops.errors import OpsError
from etcdops.formats.etcd_files.protobuf import message
from etcdops.formats.etcd_files.wal_entries import Request, WalEntry
from etcdops.recovery.replay import batching
from etcdops.recovery.replay.batching import (
    AuthTracker,
    Batcher,
    EntryBuffer,
    ReleaseTracker,
)
from etcdops.recovery.replay.etcd_requests import FIELD_NUMBERS, root_request
from etcdops.recovery.replay.replay_input import ReplayInput
from tests.support.builders.cluster_state import config
from tests.support.builders.runs import build_run
from tests.unit.recovery.data_dir.synthetic import NOOP, compact, grant, put

RELEASE = "3.5.10"
A, B, C = map(put, (b"a", b"b", b"c"))
LOGIN = root_request("log in", (1, b"ann"))


def cluster_version(version: bytes) -> bytes:
    return message((FIELD_NUMBERS["cluster version"], message((1, version))))


def tracker(recorded: Mapping[int, str]) -> ReleaseTracker:
    replay_input = ReplayInput(None, RELEASE, lambda first: iter(()), (), recorded)
    return ReleaseTracker(build_run(config=config("3.6.5")), replay_input)


def batcher_of(
    requests: Sequence[bytes], releases: ReleaseTracker, auth: AuthTracker | None = None
) -> Batcher:
    entries = (WalEntry(index, 1, data) for index, data in enumerate(requests, 1))
    buffer = EntryBuffer(entries)
    buffer.fill()
    return Batcher(buffer, releases, auth or AuthTracker(0, RELEASE), 1)


# The requests, the limits or recorded releases, the batch, and the next entry.
BATCHES = {
    "end of the buffer": ([A, B], {}, [A, B], 3),
    "last entry": ([A, B, C], {"last": 2}, [A, B], 3),
    "writes": ([A, grant(1), B, C], {"writes": 2}, [A, grant(1), B], 4),
    "no effect": ([NOOP, LOGIN, A], {}, [A], 4),
    "compaction": ([A, compact(2), B], {}, [A, compact(2)], 3),
    "other release": ([A, B, C], {"recorded": {1: RELEASE, 3: "3.5.11"}}, [A, B], 3),
    "same cluster version": ([A, cluster_version(b"3.5.0"), B], {}, [A, B], 4),
    "new cluster version": ([A, cluster_version(b"3.6.0"), B], {}, [A], 3),
}


@pytest.mark.parametrize(
    ("requests", "given", "expected", "next_entry"), BATCHES.values(), ids=BATCHES
)
def test_batch_has_every_change_up_to_its_first_limit(
    requests: list[bytes], given: dict, expected: list[bytes], next_entry: int
) -> None:
    batcher = batcher_of(requests, tracker(given.get("recorded", {})))
    batch = batcher.take(given.get("last", 99), given.get("writes", 99))
    assert [logged.data for logged in batch] == expected
    assert all(logged.request.content in logged.data for logged in batch)
    assert batcher.next_entry == next_entry


@pytest.mark.parametrize(
    ("version", "recorded", "expected"),
    [
        (b"3.6.0", {1: "3.6.1", 9: "3.5.9", 12: "3.6.2", 40: "3.6.3"}, "3.6.2"),
        (b"3.6.0", {}, "3.6.5"),
        (b"3.4.0", {}, "3.4.23"),
        (b"3.5.0", {12: "3.5.11"}, RELEASE),
        (b"3.0.0", {}, RELEASE),
    ],
    ids=["nearest", "config.yaml", "newest", "unchanged", "unsupported"],
)
def test_cluster_version_selects_a_release(
    version: bytes, recorded: dict[int, str], expected: str
) -> None:
    releases = tracker({})
    batcher = batcher_of([*[NOOP] * 9, cluster_version(version)], releases)
    batcher.take(9, 99)
    releases.recorded = recorded
    batcher.take(10, 99)
    assert releases.current == expected


def test_recorded_release_applies_from_its_entry_onward() -> None:
    releases = tracker({2: "3.5.11"})
    seen = []
    for entry in (1, 2, 3):
        releases.advance_to(entry)
        seen.append(releases.current)
    assert seen == [RELEASE, "3.5.11", "3.5.11"]


@pytest.mark.parametrize(
    ("release", "requests", "expected"),
    [
        (RELEASE, [], 0),
        (RELEASE, [("put", 5), ("put", 4)], 5),
        (RELEASE, [("put", 5), ("put", 6)], 5),
        (RELEASE, [("user add", 5), ("put", 6), ("put", 7)], 6),
        ("3.5.0", [("put", 6), ("put", 7)], 6),
    ],
)
def test_auth_revision_counts_only_if_the_changes_so_far_can_explain_it(
    release: str, requests: list[tuple[str, int]], expected: int
) -> None:
    auth = AuthTracker(5, release)
    for kind, revision in requests:
        auth.observe(Request(kind, "ann", 1, b"", revision))
    assert auth.highest_seen == expected


def test_buffer_reads_ahead_only_up_to_its_size(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    size = len(A) + batching.ENTRY_OVERHEAD_BYTES
    monkeypatch.setattr(batching, "BATCH_BYTES", 30 * size)
    buffer = EntryBuffer(WalEntry(index, 1, A) for index in range(99))
    for first in (0, 20):
        buffer.fill()
        assert [entry.index for entry in buffer.entries] == [*range(first, first + 30)]
        assert [buffer.pop().index for _ in range(20)] == [*range(first, first + 20)]


def test_buffer_stops_at_a_pause_and_defers_an_error() -> None:
    error = OpsError("damaged")

    def source() -> Iterator[WalEntry | None]:
        yield from (WalEntry(1, 1, A), None, WalEntry(2, 1, B))
        raise error

    buffer = EntryBuffer(source())
    buffer.fill()
    assert (len(buffer.entries), buffer.is_paused, buffer.read_error) == (1, True, None)
    buffer.is_paused = False
    buffer.fill()
    assert (len(buffer.entries), buffer.read_error) == (2, error)
