"""A snapshot taken back to an earlier revision."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import chain
from pathlib import Path
from typing import Any

import pytest

from etcdops.etcd_files.cut_at_revision import _Pages, cut
from etcdops.etcd_files.read_keys import read_changes
from etcdops.etcd_files.verify import verify_snapshot
from tests.unit import snapshots

SIZE = 1024


@pytest.mark.parametrize("name", snapshots.NAMES)
def test_it_is_as_it_was_after_that_revision(name: str, tmp_path: Path) -> None:
    source = snapshots.put(tmp_path / "source.db", snapshots.content(name))
    info = verify_snapshot(source)
    changes = list(read_changes(source))
    revisions = range(max(1, info.compact_revision or 1), info.revision + 1)
    for revision in revisions[:: max(1, len(revisions) // 4)]:
        target = tmp_path / f"{revision}.db"
        cut(source, target, revision)
        cut_info = verify_snapshot(target)
        assert list(read_changes(target)) == [
            change for change in changes if change.changed <= revision
        ]
        assert (cut_info.revision, cut_info.members) == (revision, info.members)
    assert source.read_bytes() == snapshots.content(name)


def content(pages: _Pages, number: int) -> tuple[int, list[bytes]]:
    """How deep a tree is, and the keys in it."""
    page = pages._read(number * SIZE)
    if page.is_leaf:
        return 0, page.keys
    assert len(page.children) > 1, (
        "bbolt panics when it removes keys below a branch with a single child"
    )
    depths, keys = zip(*(content(pages, child) for child in page.children), strict=True)
    assert page.keys == [child_keys[0] for child_keys in keys]
    (depth,) = set(depths)
    return depth + 1, [*chain(*keys)]


def threes(items: Sequence[Any]) -> list[Any]:
    return [items[at : at + 3] for at in range(0, len(items), 3)]


def test_every_branch_keeps_two_children(tmp_path: Path) -> None:
    keys = [number.to_bytes(8) for number in range(3**5)]
    for left in range(len(keys) + 1):
        with (tmp_path / "pages").open("w+b", buffering=0) as file:
            pages = _Pages(file.fileno(), SIZE, 1)
            level = [
                pages._write_leaf([(key, b"x") for key in leaf])
                for leaf in threes(keys)
            ]
            while len(level) > 1:
                level = [pages._write_branch(part) for part in threes(level)]
            file.seek(0)
            file.write(level[0][1].to_bytes(8, "little"))  # the header of the bucket
            pages.cut_bucket(0, left.to_bytes(8))
            file.seek(0)
            assert (
                content(pages, int.from_bytes(file.read(8), "little"))[1] == keys[:left]
            )
