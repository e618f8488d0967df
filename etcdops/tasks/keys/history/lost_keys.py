"""Decide which deletion in a key history an operator wants to undo.

A *removal* is one transaction that deletes keys, or a Kubernetes deletion from its
request to its last effect. Consecutive removals form a *loss*, such as the work of a
script that deletes keys one by one. No key of a loss is written after the loss starts,
so the revision before it has the last value of every key.

Applications and operators also delete keys on purpose, so a history may have several
losses. One that is followed by a clearly larger one is taken to be deliberate.
"""

from collections.abc import Iterable, Iterator, Sequence, Set
from dataclasses import dataclass, field, replace
from itertools import pairwise
from operator import attrgetter
from statistics import median_low

from etcdops.formats.etcd.key_format import KeyValue
from etcdops.formats.etcd_files.change_groups import MAX_REVISION_GAP
from etcdops.formats.kubernetes.deletions import MIN_SERIES_LENGTH, Deletion

CLEARLY_MORE = 10  # the factor by which a size or a pause stands out


@dataclass(slots=True)
class KeyRemoval:
    """The keys without a lease that one request deleted.

    Attributes:
        first: The revision of the request.
        last: The revision of its last effect.
        keys: The revision at which each key was last written.
        last_write: The revision of the last earlier put to any of the examined keys.
    """

    first: int
    last: int
    keys: dict[bytes, int]
    last_write: int = 0


@dataclass
class RemovalTracker:
    """A collector of the removals after revision ``after`` and under ``prefix``.

    Attributes:
        deleted: Every key that was deleted, even if it is not part of a removal.
    """

    prefix: bytes
    after: int
    deleted: set[bytes] = field(default_factory=set)
    _by_revision: dict[int, KeyRemoval] = field(default_factory=dict)
    _ordinary: set[int] = field(default_factory=set)

    def watch_all(self, changes: Iterable[KeyValue]) -> Iterator[KeyValue]:
        """Pass through every change in the history."""
        written: dict[bytes, int] = {}
        last_write = 0
        for change in changes:
            key = change.key
            revision = change.changed
            if key.startswith(self.prefix):
                before = written.pop(key, 0)
                if change.version and not change.lease:
                    written[key] = last_write = revision
                elif not change.version and revision > self.after:
                    self.deleted.add(key)
                    if before:
                        new = KeyRemoval(revision, revision, {}, last_write)
                        self._by_revision.setdefault(revision, new).keys[key] = before
            yield change

    def watch_ordinary(self, changes: Iterable[KeyValue]) -> Iterator[KeyValue]:
        """Pass through the changes that are not Kubernetes' deletions or noise."""
        for change in changes:
            if not change.version:
                self._ordinary.add(change.changed)
            yield change

    def removals(self, deletions: Iterable[Deletion]) -> list[KeyRemoval]:
        """Return the removals, including the Kubernetes ``deletions``, oldest first."""
        removals = [
            removal
            for revision, removal in self._by_revision.items()
            if revision in self._ordinary
        ]
        for deletion in deletions:
            keys = self.deleted.intersection(item.key for item in deletion.objects)
            if not keys or deletion.last <= self.after:
                continue
            direct = self._by_revision.get(deletion.first)
            if direct and deletion.first == deletion.last:
                removals.append(direct)
            else:
                times = dict.fromkeys(keys, 0)
                removals.append(KeyRemoval(deletion.first, deletion.last, times))
        return sorted(removals, key=attrgetter("first"))


@dataclass(frozen=True)
class Loss:
    """A series of removals.

    Attributes:
        first: The revision at which it started, or 0 if the history does not have it.
        keys: The keys that it deleted.
        missing: Those that have not existed since.
        largest: The most keys that one of its removals deleted.
    """

    first: int
    last: int
    keys: frozenset[bytes]
    missing: frozenset[bytes]
    largest: int


def find_losses(removals: Sequence[KeyRemoval], existing: Set[bytes]) -> list[Loss]:
    """Group ``removals`` into losses, oldest first, given the keys that exist now."""
    chains: list[list[KeyRemoval]] = []
    for removal in removals:
        if not chains or not _may_continue(chains[-1][-1], removal):
            chains.append([])
        chains[-1].append(removal)
    all_series = [series for chain in chains for series in _split_at_pauses(chain)]
    losses = []
    accounted_for = set(existing)
    for series in reversed(all_series):
        keys = frozenset(key for removal in series for key in removal.keys)
        last = max(removal.last for removal in series)
        largest = max(len(removal.keys) for removal in series)
        losses.append(Loss(series[0].first, last, keys, keys - accounted_for, largest))
        accounted_for |= keys
    return losses[::-1]


def only_key(removals: Iterable[KeyRemoval], key: bytes) -> list[KeyRemoval]:
    """Return the removals of ``key``, without their other keys."""
    return [
        replace(removal, keys={key: removal.keys[key]})
        for removal in removals
        if key in removal.keys
    ]


def _is_bulk(removal: KeyRemoval) -> bool:
    return len(removal.keys) > 1


def _may_continue(before: KeyRemoval, after: KeyRemoval) -> bool:
    is_close = after.first - before.last <= MAX_REVISION_GAP
    return is_close and _is_bulk(after) == _is_bulk(before)


def _split_at_pauses(chain: Sequence[KeyRemoval]) -> Iterator[list[KeyRemoval]]:
    """Split a chain wherever something happened that is unusual for it."""
    steps = list(pairwise(chain))
    gaps = [max(after.first - before.last, 1) for before, after in steps]
    has_write = [after.last_write > before.last for before, after in steps]
    is_long = len(chain) >= MIN_SERIES_LENGTH
    is_busy = is_long and sum(has_write) > len(steps) / 2
    longest_gap = CLEARLY_MORE * median_low(gaps or [1])
    series = [chain[0]]
    for removal, gap, is_written in zip(chain[1:], gaps, has_write, strict=True):
        # A few deletions of many keys each are more likely separate commands.
        is_separate = _is_bulk(removal) and not is_long
        is_pause = gap > longest_gap or (is_written and not is_busy)
        has_newer_value = max(removal.keys.values()) >= series[0].first
        if is_separate or is_pause or has_newer_value:
            yield series
            series = []
        series.append(removal)
    yield series


def plausible_losses(losses: Sequence[Loss]) -> list[Loss]:
    """Return the losses that may be the accident, newest first.

    A loss that has been undone still outweighs earlier ones, so that repeating a
    restore does not bring back keys that the first run left deleted.
    """
    plausible = []
    most_keys = most_at_once = 0
    for loss in reversed(losses):
        size = len(loss.keys)
        is_ordinary = loss.largest == 1 and size < MIN_SERIES_LENGTH
        is_outweighed = (
            most_keys >= CLEARLY_MORE * size
            or most_keys > size == 1
            or (is_ordinary and most_at_once > size)
        )
        if loss.missing and not is_outweighed:
            plausible.append(loss)
        most_keys = max(most_keys, size)
        most_at_once = max(most_at_once, loss.largest)
    return plausible
