"""Apply a batch that runs past many witnesses, and check them afterward.

The archiver records a witness every few seconds. Stopping the temporary etcd at each
would make a replay's cost depend on the age of the backup. A *stride* is a batch that
does not stop. What each witness would have seen is reconstructed once it is applied:

- The auth revision and the compaction revision are constant, because a stride contains
  no request that changes them.
- etcd computes the HashKV of an earlier revision on request.
- If every write created a revision, counting the writes gives each entry's revision.
  Otherwise, counting gives only bounds. Such a stride is therefore allowed only before
  a recorded HashKV, which covers every revision in it.

If any of this fails, the replay is repeated and stops at each witness after the last
verified point, which finds the last good revision.
"""

from bisect import bisect
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from etcdops.errors import DamagedData
from etcdops.formats.etcd_files.wal_entries import WalEntry, parse_request
from etcdops.formats.etcd_state.state import AUTH_CHANGE_KINDS
from etcdops.recovery.replay.replay_input import WRITE_KINDS
from etcdops.recovery.store.witnesses import Witnesses
from etcdops.tolerated import tolerate

# Returns the HashKV at each of the given revisions, omitting any that is unavailable.
PastHashes = Callable[[Sequence[int]], Mapping[int, int]]


class Inconclusive(Exception):
    """A check failed, and strides after the revision ``verified`` may hide where."""

    def __init__(self, verified: int) -> None:
        self.verified = verified


@dataclass(frozen=True)
class Stride:
    """A batch that starts at ``revision`` and ends with the entry ``last``.

    ``writes`` are the indexes of the entries that may create a revision, in order.
    """

    revision: int
    last: int
    writes: Sequence[int]

    def highest_revision(self, entry: int) -> int:
        """Return the revision after ``entry`` if every write created one."""
        return self.revision + bisect(self.writes, entry)

    def revision_at(self, entry: int, recorded: int | None, end: int) -> int:
        """Return the possible revision after ``entry`` that is closest to ``recorded``.

        ``end`` is the revision that the stride has reached.
        """
        highest = self.highest_revision(entry)
        failed_writes = self.highest_revision(self.last) - end
        lowest = max(highest - failed_writes, self.revision)
        return min(max(recorded or highest, lowest), highest, end)


def plan_stride(
    entries: Iterable[WalEntry], witnesses: Witnesses, revision: int, limit: int
) -> Stride | None:
    """Return the longest stride from ``revision`` that stays below revision ``limit``.

    Return None if no witness vouches for one.
    """
    hashed = witnesses.last_hash_below(limit)
    if not hashed and witnesses.next_entry is None:
        return None
    last = 0
    writes = []
    with tolerate(DamagedData):  # reported if the replay gets that far
        for entry in entries:
            request = parse_request(entry)
            kind = request.kind if request else ""
            if kind == "compact" or kind in AUTH_CHANGE_KINDS:
                break
            if kind in WRITE_KINDS:
                writes.append(entry.index)
            # Under load, the archiver cannot tell which entry a hash belongs to.
            if hashed and (
                entry.index <= hashed.entry or revision + len(writes) <= hashed.revision
            ):
                last = entry.index
            elif recorded := witnesses.revision_at(entry.index):
                if recorded != revision + len(writes) or recorded >= limit:
                    break
                last = entry.index
    return Stride(revision, last, writes) if last else None


def check_stride(
    stride: Stride,
    witnesses: Witnesses,
    past_hashes: PastHashes,
    *,
    revision: int,
    compacted: int,
    auth_revisions: tuple[int, int],
) -> None:
    """Check the witnesses that an applied stride has passed, in their order.

    Args:
        revision: The replay's revision after the stride.
        auth_revisions: The replay's auth revision, and the highest in any request.
    """
    hashed = deque(witnesses.hashed_between(stride.revision, revision, compacted))
    hashes = past_hashes(list(hashed))

    def check_hashes_below(limit: int) -> None:
        while hashed and hashed[0] < limit:
            due = hashed.popleft()
            witnesses.check_hash(due, compacted, partial(hashes.get, due))

    while (entry := witnesses.next_entry) is not None and entry < stride.last:
        reached = stride.revision_at(entry, witnesses.revision_at(entry), revision)
        check_hashes_below(reached + 1)
        witnesses.check_auth_revision(entry, *auth_revisions)
        witnesses.check_revision(entry, reached)
    check_hashes_below(revision)
