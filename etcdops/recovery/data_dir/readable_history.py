"""Recover as much of the key history as possible from a damaged database.

Records come from three sources, in order of preference: the B+ tree of the least
damaged commit, an earlier snapshot, and a scan of all leaf pages, including free ones.
The last two supply only revisions that the tree may have lost.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field
from heapq import merge
from itertools import chain, groupby
from operator import itemgetter
from pathlib import Path

from etcdops.formats.etcd_files.bbolt import Database, Meta, NotADatabase
from etcdops.formats.etcd_files.bbolt_writer import Item
from etcdops.formats.etcd_files.damaged_database import (
    DamagedDatabase,
    ReadableExtent,
    find_readable,
    seems_zeroed,
)
from etcdops.formats.etcd_files.read_keys import count_keys
from etcdops.formats.etcd_state.keys import MvccRecord
from etcdops.recovery.data_dir.commits import unverified_values
from etcdops.recovery.data_dir.wal_scan import ScannedWal
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.tolerated import tolerate

MIN_READABLE_KEY_SHARE = 0.9  # relative to the key count of an earlier snapshot

# The readable revisions before and after a gap. The second is None if nothing follows.
Gap = tuple[int, int | None]


@dataclass
class ReadableHistory:
    """The readable records of a database, with gaps filled from other sources.

    ``earlier`` is an intact snapshot of an earlier state.
    """

    database: Path | None
    commit: Meta | None
    earlier: Snapshot | None
    gaps: list[Gap]
    end: int  # the last revision in the commit's tree
    is_scanned: bool = False  # a branch page is lost, so all pages are searched
    suspect_keys: set[bytes] = field(default_factory=set)
    replacements: dict[bytes, bytes] = field(default_factory=dict)

    def distrust_tree(self) -> None:
        """Treat the entire history as a gap, so that every page is searched."""
        self.gaps = [(1, None)]
        self.is_scanned = True

    def ends_too_early(self, revision: int) -> bool:
        """Return whether a stale lower-level page seems to have replaced the root.

        The resulting `key` tree looks intact but covers only part of the history. The
        sign is that other pages hold records beyond its end, and these either outnumber
        the tree's records or are no newer than its own commit's ``revision``.
        """
        assert self.database
        with DamagedDatabase(self.database, self.commit) as db:
            numbers = (
                int.from_bytes(revision_key[:8])
                for revision_key, _ in db.scan(self.end, None)
            )
            beyond = [number for number in numbers if number > self.end]
        if not beyond:
            return False
        return beyond[0] <= revision or len(beyond) > sum(1 for _ in self.in_tree())

    def replace_suspects(self, wal: ScannedWal) -> None:
        """Replace values that seem to have lost a page, where another copy exists."""
        if not self.database or not self.commit:
            return
        suspects = unverified_values(self.database, self.commit, wal)
        self.suspect_keys = {key for key, _ in suspects}
        if not (revision_keys := {suspect.revision_key for _, suspect in suspects}):
            return
        current = {
            revision_key: data
            for revision_key, data in self.in_tree()
            if revision_key in revision_keys
        }
        with DamagedDatabase(self.database, self.commit) as db:
            for revision_key, data in db.large_records():
                if current.get(revision_key, data) != data and not seems_zeroed(data):
                    self.replacements[revision_key] = data

    def records(self) -> Iterator[Item]:
        sources = self.in_tree(), self._in_earlier(), self._in_other_pages()
        for revision_key, copies in groupby(
            merge(*sources, key=itemgetter(0)), itemgetter(0)
        ):
            yield revision_key, self.replacements.get(revision_key, next(copies)[1])

    def in_tree(self) -> Iterator[Item]:
        if self.database:
            with DamagedDatabase(self.database, self.commit) as db:
                yield from db.bucket(b"key")

    @property
    def _ranges(self) -> list[Gap]:
        """The gaps, plus everything after the tree, whose last page may be stale."""
        return sorted({*self.gaps, (self.end, None)}, key=itemgetter(0))

    def _in_other_pages(self) -> Iterator[Item]:
        if self.database:
            with DamagedDatabase(self.database, self.commit) as db:
                yield from merge(*(db.scan(*gap) for gap in self._ranges))

    def _in_earlier(self) -> Iterator[Item]:
        if not self.earlier:
            return
        ranges = self._ranges
        if self.is_scanned:
            # The gaps are unknown. Using all of an old snapshot resurrects every key
            # deleted since, which is worthwhile only after a large loss.
            records = self._in_other_pages(), self.in_tree()
            keys = {
                hash(MvccRecord.FromString(data).key) for _, data in chain(*records)
            }
            is_large = len(keys) < MIN_READABLE_KEY_SHARE * count_keys(
                self.earlier.path
            )
            ranges = [(1 if is_large else self.end, None)]
        with Database(self.earlier.path) as db:
            for revision_key, record in db.bucket(b"key"):
                revision = int.from_bytes(revision_key[:8])
                while (ranges[0][1] or revision) < revision:
                    del ranges[0]
                if revision >= ranges[0][0]:
                    yield revision_key, record


def open_history(database: Path | None, earlier: Snapshot | None) -> ReadableHistory:
    """Open the least damaged commit, preferring the previous commit in a tie."""
    readable: dict[Meta, ReadableExtent] = {}
    if database:
        # A file that is not a database at all is treated as missing.
        with tolerate(NotADatabase), DamagedDatabase(database) as db:
            for commit in reversed(db.commits() or [db.meta]):
                extended = db.to_end_of_file(commit)
                readable[extended] = find_readable(database, extended)
    if not readable:
        return ReadableHistory(None, None, earlier, [], 1)

    def damage(commit: Meta) -> tuple[bool, bool, int]:
        tree = readable[commit]
        return tree.is_empty, tree.is_scanned, len(tree.gaps)

    commit = min(readable, key=damage)
    best = readable[commit]
    end = best.info.stored_revision
    history = ReadableHistory(
        database, commit, earlier, best.gaps, end, best.is_scanned
    )
    if best.is_empty or history.ends_too_early(best.info.revision):
        history.distrust_tree()
    return history
