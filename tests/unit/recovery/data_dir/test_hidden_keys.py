"""Which leaked pages suggest that a tree has lost its oldest keys."""

from pathlib import Path

import pytest

from etcdops.formats.etcd_files.bbolt import Database
from etcdops.formats.etcd_files.bbolt_writer import Item
from etcdops.recovery.data_dir.hidden_keys import find_hidden_keys
from etcdops.recovery.replay.etcd_requests import root_request
from tests.unit.recovery.data_dir.synthetic import NOOP, record, scan, write_snapshot

OLD = [b"/old/%02d" % number for number in range(20)]
VALUE = b"x" * 1500  # two records fit in a leaf
COMPACTED = 100


def puts(keys: list[bytes], first: int, lease: int = 0) -> list[Item]:
    return [record(first + n, VALUE, key, lease) for n, key in enumerate(keys)]


def hidden(
    work: Path, leaked: list[Item], request: bytes = NOOP, **other: list[Item]
) -> list[bytes]:
    """Search a file whose tree has 50 newer keys. Other buckets act as free pages."""
    tree = puts([b"/new/%d" % number for number in range(50)], 200)
    path = work / "db"
    write_snapshot(path, tree, compacted=COMPACTED, leases=[7], leaked=leaked, **other)
    with Database(path) as db:
        return find_hidden_keys(path, db.meta, scan(work, [request]))


@pytest.mark.parametrize(("lease", "expected"), [(0, OLD), (7, OLD), (8, [])])
def test_leaked_keys_are_hidden_unless_their_lease_is_gone(tmp_path, lease, expected):
    assert hidden(tmp_path, puts(OLD, 2, lease)) == expected


@pytest.mark.parametrize(
    ("first", "end", "expected"),
    [
        (b"/old/", b"/old0", []),
        (b"/o", b"\0", []),
        (b"/old/00", b"", OLD[1:]),
        (b"/other/", b"/other0", OLD),
    ],
)
def test_deletion_in_the_wal_explains_its_keys(tmp_path, first, end, expected):
    request = root_request("delete", (1, first), (2, end))
    assert hidden(tmp_path, puts(OLD, 2), request) == expected


@pytest.mark.parametrize(
    ("revision", "expected"), [(COMPACTED, []), (COMPACTED + 1, OLD[1:])]
)
def test_one_compacted_deletion_shows_that_a_branch_is_free(
    tmp_path, revision, expected
):
    deletion = [record(revision, None, OLD[0])]
    assert hidden(tmp_path, puts(OLD, 2), free=deletion) == expected


def test_free_pages_after_the_first_record_are_ignored(tmp_path: Path) -> None:
    assert hidden(tmp_path, puts(OLD, 300)) == []
