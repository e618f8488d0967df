"""Compare the keys and values of two snapshots of one cluster.

Members store the same record under the same revision, so two intact snapshots differ
only in how far they reach and in what their compactions have removed. A compaction
keeps every live key, which is how a missing key is told apart from a compacted one.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from etcdops.formats.etcd_files.bbolt import Database
from etcdops.formats.etcd_files.read_keys import parse
from etcdops.formats.etcd_state.keys import encode_revision
from etcdops.recovery.snapshots.snapshot import Snapshot


@dataclass(frozen=True)
class KeyComparison:
    """The outcome of comparing two snapshots up to the revision of the older one.

    Attributes:
        first_different: The revision of the first difference, or 0 if there is none.
        last_different: The revision of the last one.
        is_complete: Whether keys that the newer snapshot has lost would have shown.
            They do not if it was compacted after the older one ends, because clients
            may have deleted them in between.
        is_fork: Whether the snapshots have different writes from ``first_different``
            on, which suggests two histories rather than damage.
    """

    first_different: int = 0
    last_different: int = 0
    is_complete: bool = True
    is_fork: bool = False


def compare_keys(first: Snapshot, second: Snapshot) -> KeyComparison:
    """Compare two verified snapshots in one pass, whatever their compactions."""
    older, newer = sorted([first, second], key=lambda snapshot: snapshot.info.revision)
    end = older.info.revision
    compacted = max(snapshot.info.compact_revision or 0 for snapshot in (first, second))
    is_complete = compacted <= end
    # The compacted keys that only one side has, with their revisions.
    only_older: dict[bytes, int] = {}
    only_newer: dict[bytes, int] = {}
    first_different = last_different = last_equal = 0
    has_other_writes = False
    with Database(older.path) as older_db, Database(newer.path) as newer_db:
        for revision, old, new in _paired_records(older_db, newer_db, end):
            if revision <= compacted and (old != new or only_older or only_newer):
                _note_unmatched(only_older, revision, old, new)
                _note_unmatched(only_newer, revision, new, old)
            if old == new:
                last_equal = revision
            elif (old and new) or revision > compacted:
                keys = {_key_of(record)[0] for record in (old, new) if record}
                has_other_writes |= bool(first_different) or len(keys) > 1
                first_different = first_different or revision
                last_different = revision
    missing = [*only_newer.values(), *(only_older.values() if is_complete else ())]
    is_fork = has_other_writes and last_equal < first_different and not missing
    different = [*missing, *filter(None, [first_different, last_different])] or [0]
    return KeyComparison(min(different), max(different), is_complete, is_fork)


def _paired_records(
    older: Database, newer: Database, end: int
) -> Iterator[tuple[int, bytes, bytes]]:
    """Yield each revision up to ``end`` with both records, or b'' for a missing one."""
    past_end = encode_revision(end + 1), b""
    old_items = older.bucket(b"key")
    new_items = newer.bucket(b"key")
    old = next(old_items, past_end)
    new = next(new_items, past_end)
    while (place := min(old[0], new[0])) < past_end[0]:
        old_record = new_record = b""
        if old[0] == place:
            old_record = old[1]
            old = next(old_items, past_end)
        if new[0] == place:
            new_record = new[1]
            new = next(new_items, past_end)
        yield int.from_bytes(place[:8]), old_record, new_record


def _note_unmatched(
    unmatched: dict[bytes, int], revision: int, record: bytes, other: bytes
) -> None:
    if record:
        key, is_live = _key_of(record)
        unmatched.pop(key, None)  # a compaction may remove what this record replaces
        if is_live and not other:
            unmatched[key] = revision


def _key_of(record: bytes) -> tuple[bytes, bool]:
    """Return a record's key, and whether it is a put rather than a deletion."""
    try:
        change = parse(0, record)
    except ValueError:  # a damaged record matches nothing
        return record, True
    return change.key, bool(change.version)
