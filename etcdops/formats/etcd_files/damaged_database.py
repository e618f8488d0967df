"""Read what remains of a damaged database, and report what is missing.

bbolt has no checksums for its data pages. A record therefore counts as readable if etcd
could have written it at that position, and a changed byte inside a value goes
unnoticed.
"""

from bisect import bisect_left
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import chain, pairwise, repeat
from pathlib import Path
from typing import NamedTuple

from etcdops.errors import DamagedData
from etcdops.formats.etcd_files.bbolt import (
    BRANCH,
    ELEMENT,
    HEADER,
    LEAF,
    NO_FREELIST,
    PAGE,
    PAGE_SIZES,
    Database,
    Meta,
    NotADatabase,
    Page,
    parse_page,
)
from etcdops.formats.etcd_files.protobuf import message, read_fields
from etcdops.formats.etcd_files.verify import SnapshotInfo, compaction
from etcdops.formats.etcd_files.wal import SECTOR

# A record's key consists of its revision, "_", and its sequence number within that
# revision. The key of a deletion (a tombstone) has an additional "t".
REVISION_KEY_SIZE = 17
# A placeholder for an unreadable page. bbolt never stores an empty key.
BAD_PAGE = Page(True, [b""], [], [(b"", 0, 0)], [], lambda start, end: b"", 0)
NO_PAGE = replace(BAD_PAGE, keys=[], values=[])
NO_END = b"\xff"  # sorts after the key of every record
# The shortest run of zeros at the end of a record that may be part of a lost sector
TRAILING_ZEROS = bytes(16)
NEARBY_LEAVES = 100  # more than the copies of one leaf that free pages usually hold

ZEROED = "contains a run of zero bytes, which suggests a lost write"
OUTDATED = "contains a page header, which suggests a lost write"
DIFFERENT = "differs from another copy in the file, which suggests a lost write"
REWRITTEN = "cannot be verified, and a compaction may have just rewritten it"


class Suspect(NamedTuple):
    """A record whose value may be damaged, and the evidence for that.

    ``is_damaged`` is set if a correct value is very unlikely to look like this one.
    """

    revision_key: bytes
    evidence: str
    is_damaged: bool

    def describe(self, key: str) -> str:
        """Return a clause that states why the value of ``key`` is suspect."""
        revision = int.from_bytes(self.revision_key[:8])
        return f"the value of {key} at revision {revision} {self.evidence}"


class DamagedDatabase(Database):
    """A database reader that skips unreadable parts instead of raising an error.

    It reads the latest commit, unless ``commit`` selects a different one.

    Attributes:
        is_scanned: Whether damage to the tree forced a scan of all pages for keys.
    """

    is_scanned = False

    def __init__(self, path: Path, commit: Meta | None = None) -> None:
        super().__init__(path)
        self._commit = commit

    @cached_property
    def meta(self) -> Meta:
        """The selected commit, limited to the pages that a truncated file still has."""
        metas = self.commits() or self._guess_meta()
        meta = self._commit or (metas[0] if metas else self._newest_meta())
        return replace(meta, pages=min(meta.pages, self._size // meta.page_size))

    def to_end_of_file(self, commit: Meta) -> Meta:
        """Extend a commit to the end of the file.

        After a failed start, a meta page may no longer cover all pages with data.
        """
        return replace(commit, pages=self._size // commit.page_size)

    def _guess_meta(self) -> list[Meta]:
        """Infer the page size from page headers, for a file without meta pages."""
        for size in PAGE_SIZES:
            pages = self._size // size
            for number in range(2, min(pages, 1000)):
                header = PAGE.unpack(self._read(number * size, HEADER))
                if header[:2] == (number, LEAF):
                    return [Meta(size, 0, NO_FREELIST, pages, 0)]
        return []

    def root_pages(self) -> Iterator[Meta]:
        """Yield a commit for each page that lists etcd's buckets, even a free page."""
        for number in range(2, self.meta.pages):
            names = {name for name, _, _ in self._leaf(number).buckets}
            if {b"key", b"meta"} <= names:
                yield replace(self.meta, root=number)

    def intact_bucket(self, name: bytes) -> dict[bytes, bytes] | None:
        """Return a bucket other than `key`, or None if any part of it is damaged."""
        items = list(super().bucket(name))
        is_intact = all(_is_valid_item(name, key, value) for key, value in items)
        return dict(items) if is_intact else None

    def scan(self, after: int, before: int | None) -> Iterator[tuple[bytes, bytes]]:
        """Yield the records between two revisions from all leaves, even free ones.

        The range includes both revisions, because a transaction can span leaves.
        """
        first = after.to_bytes(8)
        end = (before + 1).to_bytes(8) if before else NO_END
        # A leaf that starts before the range may extend into it.
        leaves = self._all_leaves
        earlier = leaves[max(bisect_left(leaves, first) - NEARBY_LEAVES, 0) :][:1]
        for page in self._scan_leaves(min([first, *earlier]), end):
            for revision_key, start, stop in page.values:
                if revision_key >= first:
                    yield revision_key, page.read(start, stop)

    def leaves_before(
        self, end: bytes
    ) -> Iterator[tuple[int, list[tuple[bytes, bytes]]]]:
        """Yield the number and records of each leaf that ends before the key ``end``.

        This includes free pages.
        """
        leaves = self._all_leaves
        for packed in leaves[: bisect_left(leaves, end)]:
            number = int.from_bytes(packed[-8:])
            leaf = self._leaf(number)
            if leaf.keys[-1] < end:
                records = _valid_records(leaf)
                yield number, [(key, leaf.read(*span)) for key, *span in records]

    def branches_before(self, end: bytes) -> Iterator[list[int]]:
        """Yield the leaves of each branch whose children start before the key ``end``.

        This includes free branches, unless most of their leaves have been reused.
        """
        used = bytearray(self.meta.pages)
        for number in range(2, self.meta.pages):
            if self._header(number)[:2] != (number, BRANCH):
                continue
            branch = self._tree_page(number, used)
            if not branch.children or branch.keys[-1] >= end:
                continue
            intact = [
                child
                for child, first in zip(branch.children, branch.keys, strict=True)
                if self._leaf(child).keys[:1] == [first]
            ]
            if len(intact) > len(branch.children) / 2:
                yield intact

    def suspects(self, *, after_compaction: bool = False) -> Iterator[Suspect]:
        """Yield the records that show signs of a lost write inside their value.

        A large value continues in overflow pages, which have no header, so the
        structure of the tree cannot reveal that one of them is stale. If
        ``after_compaction`` is set, every large value is a suspect, because a
        compaction rewrites old leaves.
        """
        size = self.meta.page_size
        for leaf in self._bucket_leaves(b"key"):
            for revision_key, start, end in leaf.values:
                record = leaf.read(start, end)
                offset = leaf.offset + start
                is_large = end > size
                pages = range(-(-offset // size), (leaf.offset + end - 1) // size + 1)
                if is_large and any(map(self._has_tree_header, pages)):
                    yield Suspect(revision_key, OUTDATED, True)
                elif seems_zeroed(record):
                    yield Suspect(
                        revision_key, ZEROED, _has_zeroed_sector(record, offset)
                    )
                elif is_large and self._hashes.get(revision_key, hash(record)) != hash(
                    record
                ):
                    yield Suspect(revision_key, DIFFERENT, False)
                elif is_large and after_compaction:
                    yield Suspect(revision_key, REWRITTEN, False)

    def _has_tree_header(self, page: int) -> bool:
        return self._header(page)[:2] in ((page, BRANCH), (page, LEAF))

    def large_records(self) -> Iterator[tuple[bytes, bytes]]:
        """Yield the records of all leaves that span several pages, even free ones."""
        for number in range(2, self.meta.pages):
            if self._header(number)[3]:
                leaf = self._leaf(number)
                for revision_key, start, end in _valid_records(leaf):
                    yield revision_key, leaf.read(start, end)

    @cached_property
    def _hashes(self) -> dict[bytes, int | None]:
        """The hash of each large record; None if the copies of that record differ."""
        hashes: dict[bytes, int | None] = {}
        for revision_key, record in self.large_records():
            if hashes.setdefault(revision_key, hash(record)) != hash(record):
                hashes[revision_key] = None
        return hashes

    def bucket(self, name: bytes) -> Iterator[tuple[bytes, bytes]]:
        if name == b"key":
            return filter(None, self.history())
        return ((key, value) for key, value in super().bucket(name) if key)

    def history(self) -> Iterator[tuple[bytes, bytes] | None]:
        """Yield the records of the `key` bucket, and None for each unreadable part."""
        valid = (
            record if _is_valid_record(*record) else None
            for record in super().bucket(b"key")
        )
        last = b""
        for record, following in pairwise(chain(valid, [None])):
            if record and last < record[0] and (not following or record < following):
                last = record[0]
                yield record
            else:
                yield None

    def _bucket_leaves(self, name: bytes, *, backwards: bool = False) -> Iterator[Page]:
        """Yield the leaves of a bucket, with ``BAD_PAGE`` wherever one may be missing.

        A branch records the first key of each child. A child that starts with a
        different key may be a stale page that has taken the place of a lost one.
        """
        assert not backwards
        used = bytearray(self.meta.pages)
        # Each item is a page number, its first key, the first key of the next page, and
        # its parent branch.
        pending: list[tuple[int, bytes, bytes, Page]] = []
        page = self._root_of(name) or BAD_PAGE
        if page is BAD_PAGE and name == b"key":
            yield from self._scan_leaves(b"", NO_END)
            return
        end = NO_END
        while True:
            if page.is_leaf:
                yield page
            else:
                ends = [*page.keys[1:], end]
                children = zip(page.children, page.keys, ends, repeat(page))
                pending += reversed([*children])
            if not pending:
                return
            number, first_key, end, parent = pending.pop()
            page = self._tree_page(number, used)
            if page is BAD_PAGE and name == b"key" and self._has_branches(parent):
                yield from self._scan_leaves(first_key, end)
                page = NO_PAGE
            elif page is not BAD_PAGE and page.keys[:1] != [first_key]:
                yield BAD_PAGE
                # Page 0 is never a tree page, so this also marks a gap after the child.
                pending.append((0, b"", b"", NO_PAGE))

    def _scan_leaves(self, first: bytes, end: bytes) -> Iterator[Page]:
        """Yield the records in a key range from all leaves, to replace a lost branch.

        Leaves can overlap, because free pages hold earlier copies. Each record is
        therefore yielded once, as a page of its own.
        """
        self.is_scanned = True
        leaves = self._all_leaves
        leaves = leaves[bisect_left(leaves, first) : bisect_left(leaves, end)]
        if not leaves:
            yield BAD_PAGE
        pending: dict[bytes, Page] = {}
        for leaf, following in pairwise([*leaves, end]):
            page = self._leaf(int.from_bytes(leaf[-8:]))
            pending |= {
                element[0]: replace(page, values=[element])
                for element in _valid_records(page)
            }
            for revision_key in sorted(pending):
                if revision_key < following[:REVISION_KEY_SIZE]:
                    yield pending.pop(revision_key)

    @cached_property
    def _all_leaves(self) -> list[bytes]:
        """The first key and page number of every leaf that has records, sorted.

        Each pair is packed into one bytes object, which takes 17 MiB per GiB of
        database.
        """
        leaves = []
        for number in range(2, self.meta.pages):
            if first := next(_valid_records(self._leaf(number)), None):
                leaves.append(first[0] + number.to_bytes(8))
        return sorted(leaves)

    def _leaf(self, number: int) -> Page:
        """Parse a leaf, or return ``NO_PAGE`` if it is invalid or partly reused."""
        id_, flags, _, overflow = self._header(number)
        later = range(number + 1, number + 1 + overflow)
        if (id_, flags) != (number, LEAF) or later.stop > self.meta.pages:
            return NO_PAGE
        if any(
            self._header(overflow_page)[0] == overflow_page for overflow_page in later
        ):
            return NO_PAGE
        size = self.meta.page_size
        offset = number * size
        try:
            return parse_page(
                lambda start, end: self._read(offset + start, end - start),
                (1 + overflow) * size,
                offset,
            )
        except ValueError:
            return NO_PAGE

    def _header(self, number: int) -> tuple[int, ...]:
        offset = min(number, self.meta.pages) * self.meta.page_size
        return PAGE.unpack(self._read(offset, HEADER).ljust(HEADER, b"\0"))

    def _has_branches(self, branch: Page) -> bool:
        """Return whether the children of ``branch`` are branches.

        All children of a branch have the same type, so one readable child is enough.
        """
        return any(
            self._header(child)[:2] == (child, BRANCH) for child in branch.children
        )

    def _tree_page(self, page: int, used: bytearray) -> Page:
        try:
            if self._header(page)[1] == BRANCH:
                self._check_branch(page)
            return super()._tree_page(page, used)
        except DamagedData:
            return BAD_PAGE

    def _check_branch(self, page: int) -> None:
        """Check that a branch fits in one page and its keys follow its elements."""
        _, _, count, overflow = self._header(page)
        position = self._read(page * self.meta.page_size + HEADER, 4)
        if overflow or int.from_bytes(position, "little") != count * ELEMENT:
            self._raise_damaged(page)

    def _open_bucket(self, value: bytes, page: int = 0) -> int | Page:
        try:
            return super()._open_bucket(value, page)
        except DamagedData:
            return BAD_PAGE

    def _on_bad_elements(self, page: int) -> None:
        """Ignore invalid elements, because the rest of the page is still readable."""


def is_database(path: Path) -> bool:
    """Return whether a file is a bbolt database, however damaged."""
    with DamagedDatabase(path) as db:
        try:
            return bool(db.meta)
        except NotADatabase:
            return False


def _valid_records(leaf: Page) -> Iterator[tuple[bytes, int, int]]:
    for revision_key, start, end in leaf.values:
        if _is_valid_record(revision_key, leaf.read(start, end)):
            yield revision_key, start, end


def _is_valid_record(revision_key: bytes, record: bytes) -> bool:
    """Return whether etcd could have stored ``record`` under ``revision_key``.

    The field numbers are from mvccpb.KeyValue.
    """
    if revision_key[8:9] != b"_" or len(revision_key) < REVISION_KEY_SIZE:
        return False
    numbers, strings = read_fields(record)
    if revision_key[REVISION_KEY_SIZE:]:
        return revision_key[REVISION_KEY_SIZE:] == b"t" and record == message(
            (1, strings[1])
        )
    if not record:  # written by `snapshot restore --bump-revision`
        return True
    fields = [(number, strings[number] or numbers[number]) for number in range(1, 7)]
    is_canonical = record == message(*(field for field in fields if field[1]))
    revision = int.from_bytes(revision_key[:8])
    return is_canonical and 0 < numbers[2] <= numbers[3] == revision and numbers[4] > 0


def seems_zeroed(record: bytes) -> bool:
    """Return whether a record contains a sector's worth of zeros, or ends in zeros.

    The overflow pages of a large value have no header, so zeros may be the only sign
    that one of them was lost.
    """
    return SECTOR in record or record.endswith(TRAILING_ZEROS)


def _has_zeroed_sector(record: bytes, offset: int) -> bool:
    """Return whether a run of zeros starts exactly at a sector boundary of the file.

    The zeros in a correct value, such as a tar file, start at arbitrary offsets.
    """
    size = len(SECTOR)
    for start in range(-offset % size or size, len(record), size):
        sector = record[start : start + size]
        if record[start - 1] and sector.startswith(TRAILING_ZEROS) and not any(sector):
            return True
    return False


def _is_valid_item(bucket: bytes, key: bytes, value: bytes) -> bool:
    """Return whether etcd could have stored this item in a bucket other than `key`."""
    numbers, strings = read_fields(value)
    if bucket == b"lease":
        return len(key) == 8 and numbers[1] == int.from_bytes(key)
    if bucket in (b"authUsers", b"authRoles"):
        return bool(key) and strings[1] == key
    return bool(key) and not _is_valid_record(key, value)


@dataclass(frozen=True)
class ReadableExtent:
    """The readable part of a damaged database.

    Attributes:
        gaps: For each unreadable part, the revisions before and after it. The second is
            None if no readable revision follows.
        is_scanned: See ``DamagedDatabase``.
    """

    info: SnapshotInfo
    gaps: list[tuple[int, int | None]]
    is_scanned: bool

    @property
    def is_empty(self) -> bool:
        return self.info.stored_revision == 1

    @property
    def unreadable(self) -> str:
        """The gaps as text, such as 'changes between revisions 5 and 9'."""
        return f"changes {describe_gaps(self.gaps, 3)}" if self.gaps else ""


def describe_gaps(gaps: list[tuple[int, int | None]], limit: int) -> str:
    ranges = [
        f"between revisions {after} and {before}"
        if before
        else f"after revision {after}"
        for after, before in gaps[:limit]
    ]
    if more := len(gaps[limit:]):
        ranges.append(f"and in {more:,} more ranges")
    return ", ".join(ranges)


class _EarlyKeys:
    """The keys that were created before the first record of a `key` tree.

    If a stale lower-level branch has replaced the root, the tree looks intact, as if a
    compaction had removed everything before it. However, a compaction keeps the last
    version of each live key, so a later update must follow a record of the same key.
    """

    def __init__(self, compacted: int) -> None:
        self._compacted = compacted
        self._seen: set[int] = set()
        self.first_revision = 0
        self.are_truncated = False

    def add(self, revision: int, record: bytes) -> None:
        """Process the next record. No earlier record may have been unreadable."""
        self.first_revision = self.first_revision or revision
        numbers, strings = read_fields(record)
        key = hash(strings[1])  # to save memory
        created = numbers[2]
        version = numbers[4]
        if version > 1 and created < self.first_revision and key not in self._seen:
            self._seen.add(key)
            self.are_truncated = revision > self._compacted


def find_readable(path: Path, commit: Meta | None = None) -> ReadableExtent:
    """Determine which parts of the key history in a damaged database are readable."""
    gaps: list[tuple[int, int | None]] = []
    with DamagedDatabase(path, commit) as db:
        compacted = max(compaction(dict(db.bucket(b"meta"))))
        version = dict(db.bucket(b"cluster")).get(b"clusterVersion", b"")
        revision = 1
        has_gap = False
        early_keys = _EarlyKeys(compacted)
        for element in db.history():
            if not element:
                has_gap = True
                continue
            following = int.from_bytes(element[0][:8])
            # Every revision after the last compaction must have a record.
            if has_gap or following > max(revision, compacted) + 1:
                gaps.append((revision, following))
            if not gaps:
                early_keys.add(following, element[1])
            has_gap = False
            revision = following
        if has_gap:
            gaps.append((revision, None))
        if early_keys.are_truncated:
            gaps.insert(0, (1, early_keys.first_revision))
    info = SnapshotInfo(
        size=path.stat().st_size,
        sha256="",
        raw=True,
        revision=max(revision, compacted),
        stored_revision=revision,
        compact_revision=compacted or None,
        members=(),
        cluster_version=version.decode(errors="replace"),
        storage_version="",
        auth_enabled=False,
    )
    return ReadableExtent(info, gaps, db.is_scanned)
