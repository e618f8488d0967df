"""Writes a new snapshot: a bbolt file with full pages, and its SHA-256.

bbolt.py describes the format. The same content always gives the same bytes.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import pairwise
from math import ceil
from pathlib import Path
from struct import pack
from typing import BinaryIO

from etcdops.atomic_file import create_private, file_errors
from etcdops.etcd_files.bbolt import (
    BRANCH,
    BUCKET,
    BUCKET_HEADER,
    ELEMENT,
    HEADER,
    LEAF,
    META,
    NO_FREELIST,
    PAGE,
    Meta,
)

PAGE_SIZE = 4096
CHILDREN = 120  # of a branch: so many revisions fit into one page

Item = tuple[bytes, bytes]
Child = tuple[bytes, int]  # the first key of a page, and its number


def write_snapshot(target: Path, buckets: Mapping[bytes, Iterable[Item]]) -> None:
    """Write the new file ``target``. The keys of each bucket must be in order."""
    with file_errors(target):
        with create_private(target) as file:
            file.write(bytes(2 * PAGE_SIZE))  # the metas
            headers = [
                (name, BUCKET_HEADER.pack(_write_tree(file, buckets[name]), 0))
                for name in sorted(buckets)
            ]
            _, root = _write_leaf(file, headers, BUCKET)
            pages = file.tell() // PAGE_SIZE
            for number in (0, 1):
                meta = Meta(PAGE_SIZE, root, NO_FREELIST, pages, transaction=number)
                file.seek(number * PAGE_SIZE)
                file.write(PAGE.pack(number, META, 0, 0) + meta.encode())
        with target.open("r+b") as file:
            file.write(hashlib.file_digest(file, "sha256").digest())


def _write_tree(file: BinaryIO, items: Iterable[Item]) -> int:
    """Write the pages of a bucket, and return the number of its root."""
    pages = [_write_leaf(file, leaf) for leaf in _leaves(items)]
    while len(pages) > 1:
        # Equal parts: bbolt panics when it removes keys below a single child.
        count = ceil(len(pages) / CHILDREN)
        limits = [len(pages) * part // count for part in range(count + 1)]
        pages = [_write_branch(file, pages[at:end]) for at, end in pairwise(limits)]
    _, root = pages[0]
    return root


def _leaves(items: Iterable[Item]) -> Iterator[list[Item]]:
    """As many items as fit into a page, or a larger one alone. An empty bucket has one
    empty leaf."""
    leaf: list[Item] = []
    room = PAGE_SIZE - HEADER
    for key, value in items:
        size = ELEMENT + len(key) + len(value)
        if leaf and size > room:
            yield leaf
            leaf = []
            room = PAGE_SIZE - HEADER
        leaf.append((key, value))
        # a large item has the rest of its last page left
        room = (room - size) % PAGE_SIZE
    yield leaf


def _write_leaf(file: BinaryIO, items: Sequence[Item], flags: int = 0) -> Child:
    elements = content = b""
    for key, value in items:
        # a position counts from its element
        position = len(items) * ELEMENT - len(elements) + len(content)
        elements += pack("<IIII", flags, position, len(key), len(value))
        content += key + value
    first_key = items[0][0] if items else b""
    return first_key, _write_page(file, LEAF, len(items), elements + content)


def _write_branch(file: BinaryIO, children: Sequence[Child]) -> Child:
    elements = content = b""
    for key, number in children:
        position = len(children) * ELEMENT - len(elements) + len(content)
        elements += pack("<IIQ", position, len(key), number)
        content += key
    first_key, _ = children[0]
    return first_key, _write_page(file, BRANCH, len(children), elements + content)


def _write_page(file: BinaryIO, kind: int, count: int, body: bytes) -> int:
    """Write a page with so many elements, and return its number."""
    number = file.tell() // PAGE_SIZE
    pages = ceil((HEADER + len(body)) / PAGE_SIZE)
    page = PAGE.pack(number, kind, count, pages - 1) + body
    file.write(page.ljust(pages * PAGE_SIZE, b"\0"))
    return number
