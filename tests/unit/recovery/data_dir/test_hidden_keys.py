"""Which leaked pages suggest that a tree has lost its oldest keys."""

from pathlib import Path

import pytest

from etcdops.formats.etcd_files.bbolt import Database
from etcdops.formats.etcd_files.bbolt_writer import Item
from etcdops.recovery.data_dir.hidden_keys import find_hidden_keys
from etcdops.recovery.replay.etcd_requests import root_request
from tests.unit.recovery.data_dir.synthetic import (
    NOOP,
    record,
    scan,
    write_commits,
    write_snapshot,
)

OLD = [b"/old/%02d" % number for number in range(20)]
VALUE = b"x" * 1500  # two records fit in a leaf
COMPACTED = 100


def puts(keys: list[bytes], first: int, lease: int = 0) -> list[Item]:
    return [record(first + n, VALUE, key, lease) for n, key in enumerate(keys)]


def hidden(
    work: Path,
    leaked: list[Item],
    request: bytes = NOOP,
    new: int = 50,
    **other: list[Item],
) -> list[bytes]:
    """Search a file whose tree has ``new`` keys. Other buckets act as free pages."""
    tree = puts([b"/new/%d" % number for number in range(new)], 200)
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
        (b"/old/0", b"", OLD),
        (b"/old/00", b"/old/09", OLD[9:]),
        (b"/old/00", b"/old/10", []),  # half of the branch is explained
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


def test_keys_of_every_leaked_branch_are_hidden(tmp_path: Path) -> None:
    assert hidden(tmp_path, puts(OLD[:10], 2), other=puts(OLD[10:], 12)) == OLD


@pytest.mark.parametrize(
    ("new", "deleted", "is_hidden"),
    [(3, 0, True), (4, 0, False), (1, 1, True), (1, 2, False), (0, 0, False)],
)
def test_leaves_without_a_branch_must_have_most_keys(tmp_path, new, deleted, is_hidden):
    request = root_request("delete", (1, OLD[0]), (2, OLD[deleted]))
    found = hidden(tmp_path, puts(OLD[:2], 2), request, new, other=puts(OLD[2:4], 4))
    assert found == (OLD[deleted:4] if is_hidden else [])


def test_tree_of_the_given_commit_is_checked(tmp_path: Path) -> None:
    path = tmp_path / "db"
    write_commits(path, latest=(puts(OLD, 2), 2), previous=(puts([b"/new"], 200), 1))
    wal = scan(tmp_path, [NOOP])
    with Database(path) as db:
        found = [find_hidden_keys(path, commit, wal) for commit in db.commits()]
    assert found == [[], OLD]


def test_leaf_that_reaches_into_the_tree_is_ignored(tmp_path: Path) -> None:
    assert hidden(tmp_path, [*puts(OLD[:19], 2), *puts(OLD[19:], 300)]) == OLD[:18]
