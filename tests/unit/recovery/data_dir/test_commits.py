"""Signs of a lost write inside a large value, which the tree itself cannot show."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops.formats.etcd_files import bbolt
from etcdops.formats.etcd_files.bbolt_writer import PAGE_SIZE, write_database
from etcdops.formats.etcd_files.wal_entries import WalEntry
from etcdops.formats.etcd_state.keys import MvccRecord, encode_revision
from etcdops.recovery.data_dir import commits
from etcdops.recovery.data_dir.wal_scan import ScannedWal
from etcdops.recovery.replay.etcd_requests import root_request

LARGE = b"large " * 2000
TAR = b"name" + bytes(10_000)
FOREIGN = b"other " * 600


def database(path: Path, value: bytes, *, has_copy: bool = False) -> Path:
    """Write a database whose only value occupies pages 2 to 4.

    With ``has_copy``, a second bucket simulates a copy of the value in free pages.
    """
    record = MvccRecord(key=b"/k", created=2, changed=2, version=1, value=value)
    items = [(encode_revision(2), record.SerializeToString())]
    write_database(path, {b"key": items, b"unused": items if has_copy else []})
    return path


def verdict(path: Path, page: bytes = b"", **options: bool) -> tuple[str, bool] | None:
    with path.open("r+b") as file:
        file.seek(3 * PAGE_SIZE)
        file.write(page)
    with bbolt.Database(path) as db:
        suspects = commits.unverified_values(path, db.meta, ScannedWal([]), **options)
    return commits.describe(suspects) if suspects else None


@pytest.mark.parametrize(
    ("value", "page", "evidence", "is_damaged"),
    [
        (LARGE, bytes(PAGE_SIZE), "a run of zero bytes", True),
        (TAR, b"", "a run of zero bytes", False),
        (LARGE, bbolt.PAGE.pack(3, bbolt.LEAF, 1, 0), "a page header", True),
        (LARGE, FOREIGN, "another copy", False),
    ],
    ids=["zeroed page", "tar file", "former leaf", "former value"],
)
def test_suspect_value_is_reported_with_its_evidence(
    tmp_path: Path, value, page, evidence, is_damaged
) -> None:
    text, found = verdict(database(tmp_path / "db", value, has_copy=True), page)
    assert text.startswith("the value of /k at revision 2 ")
    assert evidence in text
    assert found == is_damaged


def test_an_intact_value_is_not_suspect(tmp_path: Path) -> None:
    assert verdict(database(tmp_path / "db", LARGE, has_copy=True)) is None


def test_a_large_value_cannot_be_confirmed_after_a_compaction(tmp_path: Path) -> None:
    text, is_damaged = verdict(
        database(tmp_path / "db", LARGE), FOREIGN, after_compaction=True
    )
    assert "a compaction may have just rewritten it" in text
    assert not is_damaged


@pytest.mark.parametrize(("entry", "expected"), [(0, True), (1, False), (2, False)])
def test_writes_that_a_restart_has_applied_are_detected(entry, expected) -> None:
    put = root_request("put", (1, b"/k"))
    entries = [WalEntry(1, 1, put), WalEntry(2, 2, b""), WalEntry(3, 2, put)]
    wal: Any = SimpleNamespace(entries_from=lambda first: entries[first - 1 :])
    assert commits.is_before_restart(entry, wal) == expected
