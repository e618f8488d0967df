"""What a data directory reveals about other members and later writes."""

from pathlib import Path

import pytest

from etcdops.recovery.data_dir.source import DataDirFlags, DataDirSource, open_source
from tests.support.builders.runs import build_run
from tests.unit.recovery.data_dir.synthetic import (
    PADDING,
    WalRecord,
    encode,
    entry,
    history,
    put,
    write_snapshot,
)

CREATED = [entry(1), entry(2, term=2)]
ROTATED = [entry(5, put(b"a"), term=2)]


def opened(data: Path, records: list[WalRecord], members: int) -> DataDirSource:
    """Open a directory whose database, if it has ``members``, is at entry 5."""
    for name in ("snap", "wal"):
        (data / name).mkdir(exist_ok=True)
    (data / f"wal/{0:016x}-{0:016x}.wal").write_bytes(encode(*records) + PADDING)
    if members:
        recorded = [(b"%d" % number, b"{}") for number in range(1, members + 1)]
        write_snapshot(data / "snap/db", history(b"a"), entry=5, members=recorded)
    run = build_run()
    with open_source(run, DataDirFlags(str(data)), data) as source:
        return source


@pytest.mark.parametrize(
    ("records", "members", "expected"),
    [
        pytest.param(ROTATED, 1, 1, id="one recorded"),
        pytest.param(ROTATED, 3, 3, id="three recorded"),
        pytest.param(ROTATED, 0, 0, id="no database"),
        pytest.param([*ROTATED, entry(6, term=2)], 1, 0, id="changed later"),
        pytest.param([entry(4, term=2), entry(5, term=2)], 1, 1, id="changed earlier"),
        pytest.param(CREATED, 0, 1, id="created alone"),
        pytest.param([entry(1), entry(4, term=2)], 0, 0, id="created, with a gap"),
        pytest.param([entry(1), entry(2), entry(3, term=2)], 0, 0, id="created as two"),
    ],
)
def test_cluster_size_comes_from_the_recorded_members(
    tmp_path: Path, records, members, expected
) -> None:
    assert opened(tmp_path, records, members).member_count == expected


@pytest.mark.parametrize(
    ("index", "members", "is_named"), [(0x1A, 3, True), (6, 3, False), (6, 0, True)]
)
def test_snapshot_from_the_leader_is_named_unless_a_replay_reaches_it(
    tmp_path: Path, capsys, index, members, is_named
) -> None:
    name = f"snap/{index:016x}.snap.db"
    (tmp_path / "snap").mkdir()
    (tmp_path / name).touch()
    source = opened(tmp_path, [*ROTATED, entry(6, term=3)], members)
    assert (name in source.newer_snapshot) == is_named
    assert (name in capsys.readouterr().err) == is_named
