"""The WAL archive in every store: segments, bundles, and damage."""

from dataclasses import dataclass
from pathlib import Path

import pytest

from etcdops.config.settings import Config
from etcdops.recovery.store.archive.bundles import bundle_segments
from etcdops.recovery.store.archive.file_names import ArchiveFile, ranges_of
from etcdops.recovery.store.archive.wal_archive import (
    ArchiveReader,
    add_segment,
    archive_files,
)
from tests.stores.store_location import StoreLocation
from tests.support.builders.age_keys import age
from tests.support.builders.wal_archives import HOUR, base, piece
from tests.support.recordings.snapshots import NOW, config

# The first entry, last entry and age in hours of each segment.
PIECES = [(1, 2, 2.9), (3, 4, 2.5), (4, 5, 2.4), (6, 5, 1.5), (6, 7, 1.4), (8, 9, 0)]


@dataclass
class Log:
    place: StoreLocation
    config: Config

    @property
    def files(self) -> list[ArchiveFile]:
        return archive_files(self.place.store)

    def reader(self) -> ArchiveReader:
        return ArchiveReader(self.config, self.place.store, self.files, set())

    def bundle(self) -> None:
        (stretch,) = ranges_of(self.files, [base(0, 3)])
        bundle_segments(self.place.store, stretch)


@pytest.fixture
def log(place: StoreLocation, tmp_path: Path, request: pytest.FixtureRequest) -> Log:
    backup = {"continuous": {"keep": "7d"}}
    if "age" in request.node.callspec.id:
        backup["age"] = age(tmp_path).model_dump()
    (place.directory / "log").mkdir(parents=True)
    log = Log(place, config(tmp_path, **backup))
    for numbers in PIECES:
        add_segment(log.config, place.store, piece(*numbers))
    return log


def indexes(reader: ArchiveReader, first: int = 1) -> set[int]:
    entries = list(reader.entries_from(first))
    assert all(entry.data == b"%d" % entry.index for entry in entries)
    return {entry.index for entry in entries}


def test_bundles_contain_all_entries_of_their_segments(log: Log) -> None:
    assert {file.kind for file in log.files} == {
        "gz.age" if log.config.backup.age else "gz"
    }
    from_before = log.reader()
    log.bundle()
    assert [(file.first, file.end.entry, file.kind == "tar") for file in log.files] == [
        (1, 5, True),
        (6, 7, True),
        (8, 9, False),
    ]
    for reader in (from_before, log.reader()):
        assert indexes(reader) == set(range(1, 10))
        assert reader.errors == []
    reader = log.reader()
    reader.read_times_around(NOW - 2.7 * HOUR)
    assert {moment.entry for moment in reader.times} == {2, 4, 5}
    assert indexes(reader, 8) == {8, 9}


@pytest.mark.parametrize("is_bundled", [False, True])
def test_damage_affects_only_one_segment(log: Log, is_bundled: bool) -> None:
    damaged = log.files[0]
    path = log.place.directory / damaged.path
    content = bytearray(path.read_bytes())
    content[-10] ^= 1
    path.write_bytes(content)
    if is_bundled:
        log.bundle()
    reader = log.reader()
    assert indexes(reader) == set(range(3, 10))
    assert [damaged.name in error.message for error in reader.errors] == [True]
