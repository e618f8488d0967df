"""Which segments go into a bundle, and when they are deleted."""

import gzip
from dataclasses import replace

import pytest

from etcdops.errors import OpsError
from etcdops.recovery.store.archive.bundles import (
    BUNDLE_SIZE,
    already_bundled_segments,
    bundle_segments,
    plan_bundles,
    read_ahead,
    read_archive_file,
    segments_in,
)
from etcdops.recovery.store.archive.file_names import parse_listing, ranges_of
from etcdops.recovery.store.archive.segments import MAX_SIZE
from tests.support.builders.wal_archives import file

FIRST, SECOND, PRESENT = file(1, 2, 2), file(3, 4, 1.5), file(5, 6, 0)
BOTH = file(1, 4, 1.5, kind="tar")


class Memory(dict):
    """An in-memory store that maps each path to its content."""

    def files(self, directory):
        return {path.removeprefix(f"{directory}/"): len(self[path]) for path in self}

    def read(self, path):
        if path not in self:
            raise OpsError(f"{path}: is gone")
        return [self[path][:3], self[path][3:]]

    put = dict.__setitem__
    batch_size = 32
    cache = property(lambda _: {})

    def prefetch(self, files):
        return {}

    def delete(self, *paths):
        for path in paths:
            del self[path]

    def ranges(self):
        return ranges_of(parse_listing(self.files("log")), [])


@pytest.fixture
def store() -> Memory:
    return Memory({FIRST.path: b"first", SECOND.path: b"second", PRESENT.path: b"now"})


def refuse(*_):
    raise OpsError("refused")


def test_a_bundle_replaces_its_segments(store):
    bundle_segments(store, *store.ranges())
    assert {*store} == {BOTH.path, PRESENT.path}
    inside = dict(segments_in(BOTH, store[BOTH.path]))
    assert inside == {FIRST.name: b"first", SECOND.name: b"second"}


def test_each_hour_gets_its_own_bundle(store):
    store.update({file(7, 8, -0.5).path: b"a", file(9, 9, -1).path: b"b"})
    bundle_segments(store, *store.ranges())
    assert [one.kind for one in store.ranges()[0].files] == ["tar", "tar", "gz"]


def test_no_segment_is_deleted_if_its_bundle_cannot_be_stored(store):
    del store[PRESENT.path]
    (wal,) = ranges_of([FIRST, SECOND, PRESENT], [])
    store.put = refuse
    with pytest.raises(OpsError, match="refused"):
        bundle_segments(store, wal)
    assert {*store} == {FIRST.path, SECOND.path}


def test_bundling_tolerates_a_concurrent_run(store):
    for _ in ("before the bundle is made", "beside the bundle"):
        store[FIRST.path] = b"first"
        listed = store.ranges()
        bundle_segments(store, *listed)
        bundle_segments(store, *listed)
        assert {*store} == {BOTH.path, PRESENT.path}


def test_a_later_run_deletes_only_what_is_in_the_bundle(store):
    bundle_segments(store, *store.ranges())
    other = file(2, 3, 1.7)
    store.update({FIRST.path: b"first", SECOND.path: b"differs", other.path: b"other"})
    store.put = refuse
    bundle_segments(store, *store.ranges())
    assert {*store} == {BOTH.path, SECOND.path, other.path, PRESENT.path}


def test_already_bundled_segments_are_found():
    (wal,) = ranges_of([FIRST, SECOND, BOTH, file(5, 4, 1.2), file(1, 1, 3)], [])
    assert already_bundled_segments(wal) == [(BOTH, [FIRST, SECOND])]


HALVES = [file(n, n, 2, size=BUNDLE_SIZE // 2) for n in (1, 2, 3, 4)]
GROUPS = {
    "a single segment": ([FIRST, file(3, 4, 1)], []),
    "the current hour": ([file(3, 4, 0)], []),
    "size limit": (HALVES, [[1, 2], [3, 4]]),
    "not across a bundle": ([FIRST, file(3, 3, 2, kind="tar"), file(4, 4, 2)], []),
    "one within another": ([file(1, 3, 2), file(2, 2, 2), file(4, 4, 2)], [[1, 2, 4]]),
}


@pytest.mark.parametrize(("files", "firsts"), GROUPS.values(), ids=GROUPS)
def test_segments_are_grouped_by_hour_and_size(files, firsts):
    (wal,) = ranges_of([*files, PRESENT], [])
    assert [[one.first for one in group] for group in plan_bundles(wal)] == firsts


def test_a_file_that_is_too_large_is_not_read(store):
    reader = read_ahead(store, [])
    assert read_archive_file(reader, replace(FIRST, size=MAX_SIZE)) == b"first"
    with pytest.raises(OpsError, match="is damaged: it is too large"):
        read_archive_file(reader, replace(FIRST, size=MAX_SIZE + 1))


def test_only_a_plain_tar_file_is_a_bundle(store):
    """A compressed tar file could expand to any size."""
    bundle_segments(store, *store.ranges())
    for content in (b"", store[BOTH.path][:514], gzip.compress(store[BOTH.path])):
        with pytest.raises(OpsError, match=f"{BOTH.name}: is damaged: "):
            list(segments_in(BOTH, content))


def test_the_segments_of_a_damaged_bundle_stay(store):
    store[BOTH.path] = b"damaged"
    with pytest.raises(OpsError, match=f"{BOTH.name}: is damaged"):
        bundle_segments(store, *store.ranges())
    assert len(store) == 4


def test_every_bundle_is_stored_before_a_deletion_can_be_refused(store):
    """A locked bucket refuses deletions, which must not stop the bundling."""
    store.update({file(7, 8, -0.5).path: b"a", file(9, 9, -1).path: b"b"})
    store.delete = refuse
    with pytest.raises(OpsError, match="refused"):
        bundle_segments(store, *store.ranges())
    assert len([path for path in store if path.endswith(".tar")]) == 2


def test_leftover_segments_are_deleted_before_newly_bundled_ones(store):
    """The object locks of the older segments expire first."""
    bundle_segments(store, *store.ranges())
    store[FIRST.path] = b"first"
    store.update({file(7, 8, -0.5).path: b"a", file(9, 9, -1).path: b"b"})
    delete = store.delete
    store.delete = lambda *paths: refuse() if PRESENT.path in paths else delete(*paths)
    with pytest.raises(OpsError, match="refused"):
        bundle_segments(store, *store.ranges())
    assert FIRST.path not in store
