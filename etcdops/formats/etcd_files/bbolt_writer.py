"""Write a new bbolt file from sorted keys and values. bbolt.py describes the format."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import BinaryIO

from etcdops.atomic_file import file_errors
from etcdops.formats.etcd_files import bbolt

PAGE_SIZE = 4096
MAX_CHILDREN = 64  # per branch; this many etcd keys fit in one page

Item = tuple[bytes, bytes]  # key and value
Child = tuple[bytes, int]  # first key and page number


def write_database(path: Path, buckets: Mapping[bytes, Iterable[Item]]) -> None:
    """Write a database without a freelist. Each bucket must be sorted by key."""
    with file_errors(path), path.open("wb") as file:
        file.seek(2 * PAGE_SIZE)
        roots = [
            (name, bbolt.BUCKET_HEADER.pack(_write_tree(file, buckets[name]), 0))
            for name in sorted(buckets)
        ]
        root = _write_leaf(file, roots, bbolt.BUCKET)
        pages = file.tell() // PAGE_SIZE
        meta = bbolt.Meta(PAGE_SIZE, root, bbolt.NO_FREELIST, pages, transaction=1)
        file.seek(0)
        file.write(meta.pages_without_freelist())


def _write_tree(file: BinaryIO, items: Iterable[Item]) -> int:
    """Write the pages of one bucket, and return the number of its root page."""
    level = [(leaf[0][0], _write_leaf(file, leaf)) for leaf in _fill_leaves(items)]
    if not level:
        return _write_leaf(file, [])
    while len(level) > 1:
        # Split evenly, because bbolt requires at least two children in each branch.
        count = -(-len(level) // MAX_CHILDREN)
        branches = [
            level[n * len(level) // count : (n + 1) * len(level) // count]
            for n in range(count)
        ]
        level = [(branch[0][0], _write_branch(file, branch)) for branch in branches]
    return level[0][1]


def _fill_leaves(items: Iterable[Item]) -> Iterator[list[Item]]:
    leaf: list[Item] = []
    used = bbolt.HEADER
    for key, value in items:
        size = bbolt.ELEMENT + len(key) + len(value)
        if leaf and used + size > PAGE_SIZE:
            yield leaf
            leaf = []
            used = bbolt.HEADER
        leaf.append((key, value))
        used += size
    if leaf:
        yield leaf


def _write_leaf(file: BinaryIO, items: Sequence[Item], flags: int = 0) -> int:
    elements = data = b""
    for key, value in items:
        position = len(items) * bbolt.ELEMENT - len(elements) + len(data)
        elements += bbolt.LEAF_ELEMENT.pack(flags, position, len(key), len(value))
        data += key + value
    return _write_page(file, bbolt.LEAF, len(items), elements + data)


def _write_branch(file: BinaryIO, children: Sequence[Child]) -> int:
    elements = data = b""
    for key, page in children:
        position = len(children) * bbolt.ELEMENT - len(elements) + len(data)
        elements += bbolt.BRANCH_ELEMENT.pack(position, len(key), page)
        data += key
    return _write_page(file, bbolt.BRANCH, len(children), elements + data)


def _write_page(file: BinaryIO, kind: int, count: int, body: bytes) -> int:
    number = file.tell() // PAGE_SIZE
    overflow = (bbolt.HEADER + len(body) - 1) // PAGE_SIZE
    page = bbolt.PAGE.pack(number, kind, count, overflow) + body
    file.write(page.ljust((1 + overflow) * PAGE_SIZE, b"\0"))
    return number
