"""Read and check bbolt files, the format of etcd's database.

The format is defined in go.etcd.io/bbolt (internal/common: page.go, inode.go, meta.go).
A file consists of fixed-size pages. The first two are meta pages; the valid one with
the higher transaction ID is current, and points to the B+ trees. A branch page holds
keys and child pages, and a leaf page holds keys and values. A page that needs more
space continues in the overflow pages that follow it.

The file may be damaged anywhere, so every length is checked before it is used. Pages
are read instead of memory-mapped, so that a bad disk raises an error instead of killing
the process, and memory use stays low for large files.
"""

import os
import struct
from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import islice
from operator import lt
from pathlib import Path
from typing import Any, NoReturn, Self

from etcdops.atomic_file import file_errors
from etcdops.errors import DamagedData, OpsError
from etcdops.formats.etcd_files.file_damage import DamagedFile

# Page flags
BRANCH = 0x01
LEAF = 0x02
META = 0x04
FREELIST = 0x10
BUCKET = 0x01  # leaf element flag: the value is a bucket
MAX_KEY = 32768  # bbolt's maximum key size, in bytes

# The page header: ID, flags, number of elements, number of overflow pages.
PAGE = struct.Struct("<QHHI")
HEADER = PAGE.size
BRANCH_ELEMENT = struct.Struct("<IIQ")  # position, key size, page
LEAF_ELEMENT = struct.Struct("<IIII")  # flags, position, key size, value size
ELEMENT = LEAF_ELEMENT.size

MAGIC = 0xED0CDAED
VERSION = 2
# Marks a file without a freelist. bbolt rebuilds the list when it opens the file.
NO_FREELIST = 0xFFFFFFFFFFFFFFFF
PAGE_SIZES = [1024 << power for power in range(7)]

# Magic number, version, page size, flags, root page, root bucket sequence, freelist
# page, number of pages, transaction ID, and a checksum of the preceding fields.
_META = struct.Struct("<IIIIQQQQQQ")
# The root page (0 for an inline bucket) and the sequence.
BUCKET_HEADER = struct.Struct("<QQ")


@dataclass(slots=True)
class Page:
    """The elements of a page. Values are read on demand."""

    is_leaf: bool
    keys: list[bytes]
    children: list[int]
    # Each item is a key, and the start and end of its value within the page.
    values: list[tuple[bytes, int, int]]
    buckets: list[tuple[bytes, int, int]]
    read: Callable[[int, int], bytes]
    offset: int  # of the page within the file
    # Whether any element is out of bounds. Such elements are read as empty.
    has_bad_elements: bool = False


@dataclass(frozen=True)
class Meta:
    """The contents of a meta page, which describes one commit of the database."""

    page_size: int
    root: int
    freelist: int
    pages: int  # the number of pages, including free ones
    transaction: int

    @property
    def size(self) -> int:
        """The size of the database in bytes; the file may be longer."""
        return self.pages * self.page_size

    def pages_without_freelist(self) -> bytes:
        """Return both meta pages for a file whose freelist bbolt rebuilds itself."""
        head = MAGIC, VERSION, self.page_size, 0, self.root, 0
        data = _META.pack(*head, NO_FREELIST, self.pages, self.transaction, 0)[:-8]
        data += fnv64a(data).to_bytes(8, "little")
        pages = (PAGE.pack(number, META, 0, 0) + data for number in (0, 1))
        return b"".join(page.ljust(self.page_size, b"\0") for page in pages)


class NotADatabase(DamagedFile):
    """A file that is not a bbolt database, or is completely unreadable."""


class Database:
    """A read-only bbolt file. Methods raise ``DamagedFile`` on damage."""

    def __init__(self, path: Path) -> None:
        self.path = path
        with file_errors(path, "read"):
            self._file = path.open("rb", buffering=0)
            self._size = os.fstat(self._file.fileno()).st_size

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._file.close()

    def check(self) -> None:
        """Check the structure of the entire database.

        Every page must be either free or used exactly once. A used page must have the
        right type and sorted keys.
        """
        used = bytearray(self.meta.pages)
        used[0] = used[1] = 1
        free = self._freelist(used)
        self._check_tree(self.meta.root, used)
        for page in free:
            if used[page]:
                self._raise_damaged(page)
            used[page] = 1
        if self.meta.freelist != NO_FREELIST and (lost := used.find(0)) >= 0:
            self._raise_damaged(lost)

    def bucket(self, name: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yield the keys and values of a bucket in order, reading one page at a time.

        Yield nothing if the bucket does not exist.
        """
        for leaf in self._bucket_leaves(name):
            for key, start, end in leaf.values:
                yield key, leaf.read(start, end)

    def last_key(self, name: bytes) -> bytes | None:
        leaf = next(self._bucket_leaves(name, backwards=True), None)
        return leaf.keys[-1] if leaf and leaf.keys else None

    def value_offset(self, name: bytes, key: bytes) -> int:
        """Return the file offset of the value of ``key`` in the bucket ``name``."""
        for leaf in self._bucket_leaves(name):
            for other, start, _ in leaf.values:
                if other == key:
                    return leaf.offset + start
        raise DamagedFile(
            f"has no {key.decode()}", path=self.path, hint=DamagedData.HINT
        )

    def truncation_headers(self, name: bytes, end: bytes) -> list[tuple[int, bytes]]:
        """Return the page headers, with offsets, that truncate a bucket before ``end``.

        bbolt can read the result, but it must be defragmented before any key is
        deleted, because a branch may be left with only one child.
        """
        headers = []
        used = bytearray(self.meta.pages)
        page = self._root_of(name)
        while page:
            count = bisect_left(page.keys, end)
            below = page.children[:count]
            id_, _, _, overflow = PAGE.unpack(page.read(0, HEADER))
            header = PAGE.pack(id_, BRANCH if below else LEAF, count, overflow)
            headers.append((page.offset, header))
            page = self._tree_page(below[-1], used) if below else None
        return headers

    def buckets(self) -> list[bytes]:
        return [key for leaf in self._leaves([self.meta.root]) for key in leaf.keys]

    @cached_property
    def meta(self) -> Meta:
        newest = self._newest_meta()
        size = self._size
        if newest.size > size:
            what = (
                f"the database needs {newest.size} bytes, but the file has only {size}"
            )
            raise DamagedFile(
                f"is truncated: {what}",
                path=self.path,
                hint="copy it again, or use another backup",
            )
        return newest

    def commits(self) -> list[Meta]:
        """Return the valid meta pages, the latest commit first.

        A commit never overwrites a page of the previous commit, so that one is still
        intact if the latest was only partly written.
        """
        metas = filter(None, map(self._read_meta, (0, *PAGE_SIZES)))
        return sorted(metas, key=lambda meta: -meta.transaction)

    def _newest_meta(self) -> Meta:
        metas = self.commits()
        if not metas:
            hint = (
                "pass a file written by the backup task or by etcdctl snapshot save;"
                " if it is compressed, decompress it first"
            )
            raise NotADatabase("is not an etcd database", path=self.path, hint=hint)
        return metas[0]

    def _read_meta(self, offset: int) -> Meta | None:
        data = self._read(offset + HEADER, _META.size)
        if len(data) < _META.size:
            return None
        magic, version, size, _, root, _, freelist, pages, transaction, checksum = (
            _META.unpack(data)
        )
        is_valid = (
            (magic, version, checksum) == (MAGIC, VERSION, fnv64a(data[:-8]))
            and size in PAGE_SIZES
            and offset in (0, size)
            and root < pages
            and pages > 3
        )
        return Meta(size, root, freelist, pages, transaction) if is_valid else None

    def _read(self, offset: int, length: int) -> bytes:
        try:
            return os.pread(self._file.fileno(), length, offset)
        except OSError as error:
            raise OpsError(
                f"{self.path}: cannot be read: {error.strerror or error}"
            ) from None

    def _freelist(self, used: bytearray) -> Sequence[int]:
        page = self.meta.freelist
        if page == NO_FREELIST:
            return ()
        _, overflow = self._page(page, used, FREELIST)
        data = self._read(
            page * self.meta.page_size, (1 + overflow) * self.meta.page_size
        )
        count = PAGE.unpack_from(data)[2]
        free: Sequence[int] = struct.unpack_from(
            f"<{(len(data) - HEADER) // 8}Q", data, HEADER
        )
        if count == 0xFFFF:  # an oversized count is stored after the header
            count, *free = free
        free = free[:count]
        if len(free) < count or not _is_strictly_increasing(
            [1, *free, self.meta.pages]
        ):
            self._raise_damaged(page)
        return free

    def _check_tree(self, root: int, used: bytearray) -> None:
        # The pages to check, each with its inclusive lower and exclusive upper key
        # bound.
        pending: list[tuple[int, bytes, bytes | None]] = [(root, b"", None)]
        roots = {root}
        while pending:
            number, low, high = pending.pop()
            page = self._tree_page(number, used)
            keys = page.keys
            if not keys:
                if number not in roots or not page.is_leaf:
                    self._raise_damaged(number)
                continue
            if (
                keys[0] < low
                or (high is not None and keys[-1] >= high)
                or not _is_strictly_increasing(keys)
            ):
                self._raise_damaged(number)
            if not page.is_leaf:
                pending.extend(zip(page.children, keys, (*keys[1:], high), strict=True))
            for _, start, end in page.buckets:
                bucket = self._open_bucket(page.read(start, end), number)
                if isinstance(bucket, int):
                    roots.add(bucket)
                    pending.append((bucket, b"", None))
                elif not _is_strictly_increasing(bucket.keys):
                    self._raise_damaged(number)

    def _root_of(self, name: bytes) -> Page | None:
        for leaf in self._leaves([self.meta.root]):
            for key, start, end in leaf.buckets:
                if key == name:
                    bucket = self._open_bucket(leaf.read(start, end))
                    if isinstance(bucket, int):
                        return self._tree_page(bucket, bytearray(self.meta.pages))
                    offset = leaf.offset + start + BUCKET_HEADER.size
                    return replace(bucket, offset=offset)
        return None

    def _bucket_leaves(self, name: bytes, *, backwards: bool = False) -> Iterator[Page]:
        root = self._root_of(name)
        if root and root.is_leaf:
            yield root
        elif root:
            yield from self._leaves(root.children, backwards=backwards)

    def _leaves(self, pages: list[int], *, backwards: bool = False) -> Iterator[Page]:
        pending = list(pages if backwards else reversed(pages))
        used = bytearray(self.meta.pages)
        while pending:
            page = self._tree_page(pending.pop(), used)
            if page.is_leaf:
                yield page
            else:
                pending.extend(page.children if backwards else reversed(page.children))

    def _open_bucket(self, value: bytes, page: int = 0) -> int | Page:
        """Return a bucket's root page number, or the page itself if it is inline."""
        if len(value) < BUCKET_HEADER.size:
            self._raise_damaged(page)
        root: int = BUCKET_HEADER.unpack_from(value)[0]
        if root:
            return root
        data = value[BUCKET_HEADER.size :]
        inline = self._parse(page, lambda start, end: data[start:end], len(data))
        # An inline bucket is a single leaf without nested buckets.
        if not inline.is_leaf or inline.buckets:
            self._raise_damaged(page)
        return inline

    def _page(self, page: int, used: bytearray, *kinds: int) -> tuple[bytes, int]:
        """Return a page's content and its number of overflow pages.

        Mark all of these pages as ``used``. Raise ``DamagedFile`` if one already is, or
        if the header is invalid.
        """
        meta = self.meta
        if not 1 < page < meta.pages:
            self._raise_damaged(page)
        data = self._read(page * meta.page_size, meta.page_size)
        number, flags, _, overflow = PAGE.unpack_from(data)
        end = page + overflow + 1
        is_used = 1 in used[page:end]
        if number != page or flags not in kinds or end > meta.pages or is_used:
            self._raise_damaged(page)
        used[page:end] = b"\1" * (overflow + 1)
        return data, overflow

    def _tree_page(self, page: int, used: bytearray) -> Page:
        data, overflow = self._page(page, used, BRANCH, LEAF)
        offset = page * self.meta.page_size
        size = len(data)

        # Overflow pages usually hold one large value, so read them only on demand.
        def read(start: int, end: int) -> bytes:
            return (
                data[start:end]
                if end <= size
                else self._read(offset + start, end - start)
            )

        return self._parse(page, read, (1 + overflow) * self.meta.page_size, offset)

    def _parse(
        self, page: int, read: Callable[[int, int], bytes], length: int, offset: int = 0
    ) -> Page:
        try:
            parsed = parse_page(read, length, offset)
        except ValueError, struct.error:
            self._raise_damaged(page)
        if parsed.has_bad_elements:
            self._on_bad_elements(page)
        return parsed

    def _on_bad_elements(self, page: int) -> None:
        self._raise_damaged(page)

    def _raise_damaged(self, page: int) -> NoReturn:
        raise DamagedFile(
            f"is damaged: page {page} is invalid",
            path=self.path,
            hint=DamagedData.HINT,
        )


def parse_page(read: Callable[[int, int], bytes], length: int, offset: int = 0) -> Page:
    """Parse a page of ``length`` bytes, using ``read(start, end)`` to read it.

    Raise ``ValueError`` if the header is damaged.
    """
    _, flags, count, _ = PAGE.unpack(read(0, HEADER))
    body = HEADER + ELEMENT * count
    if body > length:
        raise ValueError("the elements do not fit in the page")
    page = Page(flags == LEAF, [], [], [], [], read, offset)
    element_format = LEAF_ELEMENT if page.is_leaf else BRANCH_ELEMENT
    element = HEADER  # positions are relative to their element
    for numbers in element_format.iter_unpack(read(HEADER, body)):
        if page.is_leaf:
            flags, position, key_size, value_size = numbers
        else:
            position, key_size, child = numbers
            value_size = 0
        start = element + position
        key_end = start + key_size
        end = key_end + value_size
        if start < body or end > length or key_size > MAX_KEY:
            page.has_bad_elements = True
            start = key_end = end = 0
        key = read(start, key_end)
        page.keys.append(key)
        if not page.is_leaf:
            page.children.append(child)
        elif flags & BUCKET:
            page.buckets.append((key, key_end, end))
        else:
            page.values.append((key, key_end, end))
        element += ELEMENT
    return page


def _is_strictly_increasing(keys: Sequence[Any]) -> bool:
    return all(map(lt, keys, islice(keys, 1, None), strict=False))


def fnv64a(data: bytes) -> int:
    """Return the 64-bit FNV-1a hash, which is the checksum of a meta page."""
    value = 0xCBF29CE484222325
    for byte in data:
        value = (value ^ byte) * 0x100000001B3 & 0xFFFFFFFFFFFFFFFF
    return value
