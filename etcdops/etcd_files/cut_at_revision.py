"""Takes a copy of a snapshot back to an earlier revision.

etcd's bucket `key` has every revision since the last compaction, in order. So the state
at a revision is the same file without the right edge of this bucket: a few pages lose
their last elements, and no data is moved.

Leases have no history: a key may have a lease that has ended since. Without its lease
the key would stay for ever, and PostgreSQL, for example, would never elect a new
primary. So such a lease is added again.
"""

from __future__ import annotations

import hashlib
import os
from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from dataclasses import replace
from itertools import pairwise
from math import ceil
from operator import itemgetter
from pathlib import Path
from struct import pack, unpack
from typing import TypeVar

from etcdops.atomic_file import create_private, file_errors, read_chunks
from etcdops.etcd_files.bbolt import (
    BRANCH,
    BUCKET_HEADER,
    ELEMENT,
    HEADER,
    LEAF,
    NO_FREELIST,
    PAGE,
    Database,
    Meta,
    Page,
    parse_page,
)
from etcdops.etcd_files.protobuf import message
from etcdops.etcd_files.read_keys import read_changes

# that a lease lives which is added again, unless its application renews it
LEASE_SECONDS = 30
ITEMS_IN_PAGE = 1000  # of a new bucket; bbolt divides the page when it changes it
COUNT_AT = 10  # where the header of a page has its number of elements
T = TypeVar("T")
Child = tuple[bytes, int]  # the first key of a page, and its number


def cut(source: Path, target: Path, revision: int) -> None:
    """Write the verified snapshot ``source`` to the new file ``target``, as it was
    right after ``revision``.

    ``revision`` must not be older than the last compaction, even if that has not
    finished yet.
    """
    with Database(source) as db:
        meta = db.meta
        leases = dict(db.bucket(b"lease"))
    ended = _leases_in_use(source, revision) - leases.keys()
    for id_ in ended:
        # a leasepb.Lease
        leases[id_] = message((1, int.from_bytes(id_)), (2, LEASE_SECONDS))
    with file_errors(target):
        with create_private(target) as copy:
            copy.writelines(read_chunks(source))
            copy.truncate(meta.size)  # without the SHA-256 at its end
        with target.open("r+b", buffering=0) as file:
            pages = _Pages(file.fileno(), meta.page_size, meta.pages)
            header = pages.find_bucket(b"key", meta.root)
            pages.cut_bucket(header, (revision + 1).to_bytes(8))
            if ended:
                header = pages.find_bucket(b"lease", meta.root)
                pages.fill_bucket(header, sorted(leases.items()))
            pages.write_metas(meta)
            file.seek(0)
            digest = hashlib.file_digest(file, "sha256").digest()
            file.write(digest)


def _leases_in_use(path: Path, revision: int) -> set[bytes]:
    """The ids of the leases that keys had at ``revision``."""
    by_key: dict[bytes, int] = {}
    for change in read_changes(path):
        if change.changed > revision:
            break
        if change.lease:
            by_key[change.key] = change.lease
        else:
            by_key.pop(change.key, None)
    return {id_.to_bytes(8) for id_ in by_key.values()}


class _Pages:
    """The pages of a database that is being changed. A place is an offset in the file.

    Branches are written anew: bbolt panics when it removes keys below a branch with a
    single child, so none may be left.
    """

    def __init__(self, file: int, size: int, end: int) -> None:
        self._end = end  # the number of the next new page
        self._file = file
        self._size = size

    def find_bucket(self, name: bytes, number: int) -> int:
        """The place of a bucket's header, which begins with the number of its root
        page."""
        place = number * self._size
        page = self._read(place)
        at = max(0, bisect_right(page.keys, name) - 1)
        if not page.is_leaf:
            return self.find_bucket(name, page.children[at])
        assert page.keys[at] == name, "etcd makes its buckets when it first starts"
        return place + page.value_starts[at]

    def cut_bucket(self, header: int, end: bytes) -> None:
        """Drop the keys of a bucket from ``end`` on."""
        (root,) = unpack("<Q", os.pread(self._file, 8, header))
        if not root:  # the bucket is so small that its only page follows the header
            self._cut_leaf(header + BUCKET_HEADER.size, end)
            return
        leaves = self._leaves(root)
        count = bisect_left(leaves, end, key=itemgetter(0))
        del leaves[max(count, 1) :]  # an empty bucket is an empty leaf
        _, last = leaves[-1]
        self._cut_leaf(last * self._size, end)
        self._write_tree(header, leaves)

    def fill_bucket(self, header: int, items: Sequence[tuple[bytes, bytes]]) -> None:
        """Give a bucket new content, in new pages."""
        leaves = [self._write_leaf(part) for part in _parts(items)]
        self._write_tree(header, leaves)

    def write_metas(self, old: Meta) -> None:
        """Write both metas, for the pages that there are now.

        The pages that were cut off are on no list. bbolt finds them if the file says
        that it has no list.
        """
        first = replace(old, freelist=NO_FREELIST, pages=self._end)
        # as in any snapshot, the second meta is that of the transaction before
        second = replace(first, transaction=old.transaction - 1)
        os.pwrite(self._file, first.encode(), HEADER)
        os.pwrite(self._file, second.encode(), self._size + HEADER)

    def _leaves(self, number: int) -> list[Child]:
        """The leaves below a page."""
        page = self._read(number * self._size)
        if page.is_leaf:
            return [(b"", number)]
        below = self._read(page.children[0] * self._size)
        if below.is_leaf:
            return list(zip(page.keys, page.children, strict=True))
        return [leaf for child in page.children for leaf in self._leaves(child)]

    def _cut_leaf(self, place: int, end: bytes) -> None:
        count = bisect_left(self._read(place).keys, end)
        os.pwrite(self._file, pack("<H", count), place + COUNT_AT)

    def _write_tree(self, header: int, pages: Sequence[Child]) -> None:
        """Write the branches above these pages, and the root to the bucket's header."""
        while len(pages) > 1:
            pages = [self._write_branch(part) for part in _parts(pages)]
        _, root = pages[0]
        os.pwrite(self._file, pack("<Q", root), header)

    def _read(self, place: int) -> Page:
        def read(start: int, end: int) -> bytes:
            return os.pread(self._file, end - start, place + start)

        *_, overflow = PAGE.unpack(read(0, HEADER))
        return parse_page(read, (1 + overflow) * self._size)

    def _write_leaf(self, items: Sequence[tuple[bytes, bytes]]) -> Child:
        elements = content = b""
        for key, value in items:
            # a position counts from its element
            position = len(items) * ELEMENT - len(elements) + len(content)
            elements += pack("<IIII", 0, position, len(key), len(value))
            content += key + value
        first_key, _ = items[0]
        return first_key, self._append(LEAF, len(items), elements + content)

    def _write_branch(self, children: Sequence[Child]) -> Child:
        elements = content = b""
        for key, number in children:
            position = len(children) * ELEMENT - len(elements) + len(content)
            elements += pack("<IIQ", position, len(key), number)
            content += key
        first_key, _ = children[0]
        return first_key, self._append(BRANCH, len(children), elements + content)

    def _append(self, kind: int, count: int, body: bytes) -> int:
        """Write a new page with so many elements, and return its number."""
        number = self._end
        pages = ceil((HEADER + len(body)) / self._size)
        self._end += pages
        data = PAGE.pack(number, kind, count, pages - 1) + body
        data = data.ljust(pages * self._size, b"\0")
        os.pwrite(self._file, data, number * self._size)
        return number


def _parts(items: Sequence[T]) -> list[Sequence[T]]:
    """``items`` in parts of about the same size, one for each page."""
    count = ceil(len(items) / ITEMS_IN_PAGE)
    limits = [len(items) * part // count for part in range(count + 1)]
    return [items[start:end] for start, end in pairwise(limits)]
