"""Reads what is left of a damaged database, and says what is not.

bbolt has no checksums for its pages. So a record counts as readable if etcd could have
written it at its place, and a changed byte inside a value goes unnoticed.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import chain, pairwise
from pathlib import Path

from etcdops.errors import DamagedData
from etcdops.formats.etcd_files.bbolt import Database, Meta, Page
from etcdops.formats.etcd_files.protobuf import message, read_fields
from etcdops.formats.etcd_files.verify import SnapshotInfo, compaction
from etcdops.formats.etcd_files.wal import SECTOR

# The key of a record is its revision, "_", and its number within that revision. After
# a deletion, a "t" follows.
PLACE_SIZE = 17
# stands for a page that cannot be read; bbolt has no empty key
BAD_PAGE = Page(True, [b""], [], [(b"", 0, 0)], [], lambda start, end: b"", 0)


class DamagedDatabase(Database):
    """Leaves out what cannot be read."""

    @cached_property
    def meta(self) -> Meta:
        """If the file is cut off, the database ends there."""
        meta = self._newest_meta()
        return replace(meta, pages=min(meta.pages, self._size // meta.page_size))

    def bucket(self, name: bytes) -> Iterator[tuple[bytes, bytes]]:
        if name == b"key":
            return filter(None, self.history())
        return ((key, value) for key, value in super().bucket(name) if key)

    def history(self) -> Iterator[tuple[bytes, bytes] | None]:
        """The bucket of the keys, with a None wherever something cannot be read."""
        sound = (one if _is_sound(*one) else None for one in super().bucket(b"key"))
        last = b""
        for one, following in pairwise(chain(sound, [None])):
            if one and last < one[0] and (not following or one < following):
                last = one[0]
                yield one
            else:
                yield None

    def _bucket_leaves(self, name: bytes, *, backwards: bool = False) -> Iterator[Page]:
        """A branch has the first key of each page below it. A page with another one
        may be an old one, in the place of what is lost."""
        assert not backwards
        used = bytearray(self.meta.pages)
        waiting: list[tuple[bytes, int]] = []
        page = self._root_of(name) or BAD_PAGE
        while True:
            if page.is_leaf:
                yield page
            else:
                waiting += reversed([*zip(page.keys, page.children, strict=True)])
            if not waiting:
                return
            first_key, number = waiting.pop()
            page = self._tree_page(number, used)
            if page is not BAD_PAGE and page.keys[:1] != [first_key]:
                yield BAD_PAGE
                waiting.append((b"", 0))  # there is no such page, so a gap follows, too

    def _tree_page(self, page: int, used: bytearray) -> Page:
        try:
            return super()._tree_page(page, used)
        except DamagedData:
            return BAD_PAGE

    def _open_bucket(self, value: bytes, page: int = 0) -> int | Page:
        try:
            return super()._open_bucket(value, page)
        except DamagedData:
            return BAD_PAGE

    def _meet_bad_elements(self, page: int) -> None:
        """The other elements of the page can be read."""


def _is_sound(place: bytes, record: bytes) -> bool:
    """The numbers are those of the fields of an mvccpb.KeyValue."""
    if place[8:9] != b"_" or len(place) < PLACE_SIZE:
        return False
    numbers, strings = read_fields(record)
    if place[PLACE_SIZE:]:
        return place[PLACE_SIZE:] == b"t" and record == message((1, strings[1]))
    if not record:  # `snapshot restore --bump-revision` has written it
        return True
    fields = [(number, strings[number] or numbers[number]) for number in range(1, 7)]
    is_canonical = record == message(*(field for field in fields if field[1]))
    revision = int.from_bytes(place[:8])
    return is_canonical and 0 < numbers[2] <= numbers[3] == revision and numbers[4] > 0


def seems_zeroed(record: bytes) -> bool:
    """Whether a record has zeros for a whole sector, or for its part of the last one.

    A large value goes on in pages without a header. Nothing else shows their loss.
    """
    return SECTOR in record or record.endswith(bytes(16))


@dataclass(frozen=True)
class Readable:
    """``gaps``: for each part that cannot be read, the revisions before and after it;
    None if no readable one follows."""

    info: SnapshotInfo
    gaps: list[tuple[int, int | None]]

    @property
    def unreadable(self) -> str:
        """Such as 'changes between the revisions 5 and 9, after revision 20'."""
        places = [
            f"between the revisions {before} and {after}"
            if after
            else f"after revision {before}"
            for before, after in self.gaps[:3]
        ]
        if more := len(self.gaps[3:]):
            places.append(f"at {more:,} more places")
        return f"changes {', '.join(places)}" if places else ""


def find_readable(path: Path) -> Readable:
    """How far the history of the keys in a damaged database can be read."""
    gaps: list[tuple[int, int | None]] = []
    with DamagedDatabase(path) as db:
        compacted = max(compaction(dict(db.bucket(b"meta"))))
        version = dict(db.bucket(b"cluster")).get(b"clusterVersion", b"")
        revision = 1
        has_gap = False
        for element in db.history():
            if not element:
                has_gap = True
                continue
            following = int.from_bytes(element[0][:8])
            # since the last compaction, each revision has a record
            if has_gap or following > max(revision, compacted) + 1:
                gaps.append((revision, following))
            has_gap = False
            revision = following
        if has_gap:
            gaps.append((revision, None))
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
    return Readable(info, gaps)
