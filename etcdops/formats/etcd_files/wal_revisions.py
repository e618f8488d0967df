"""Determine which requests in a WAL could have produced each revision.

A WAL does not record revisions, but a snapshot records what each revision changed.
Starting from a revision at which all keys are known, step through the requests. A
request is a candidate for the next revision if it would make exactly the same changes.

The first candidate is not necessarily the right one: etcd may have rejected it and
accepted an identical request from a different client later. A second pass therefore
runs backward from the last revision to find the last candidate for each revision. All
other candidates lie between the two.
"""

from collections import ChainMap, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby
from operator import attrgetter
from pathlib import Path

from etcdops.formats.etcd_files.protobuf import all_strings, read_fields
from etcdops.formats.etcd_files.read_keys import read_changes
from etcdops.formats.etcd_files.wal_entries import Request

MAX_COMPARED = 1000  # requests per revision; comparing more would take too long
# PUT, DELETE and TXN are the field numbers of the operations in a TxnRequest.
PUT = 2
DELETE = 3
TXN = 4
LEASE_REVOKE = 9
OPERATIONS = {"put": PUT, "delete": DELETE, "txn": TXN, "lease revoke": LEASE_REVOKE}
BRANCHES = 2, 3  # the success and failure fields of a TxnRequest

Changes = dict[bytes, tuple[bytes, int] | None]  # value and lease, or None if deleted


def find_revisions(
    requests: Sequence[Request], snapshot: Path, after: int
) -> dict[int, list[Request]]:
    """Return the candidate requests for each revision after ``after``.

    ``requests`` must include every request that was applied since that revision; extra
    requests before or after are harmless. ``snapshot`` must have the complete history
    since that revision.

    A revision's list is empty if there are too many requests to compare. The result is
    {} if the requests cannot produce the snapshot's data.
    """
    keys = _Keys()
    revisions: dict[int, Changes] = {}
    for number, changes in groupby(read_changes(snapshot), attrgetter("changed")):
        written: Changes = {
            change.key: (change.value, change.lease) if change.version else None
            for change in changes
        }
        if number > after:
            revisions[number] = written
        else:
            keys.apply(written)

    def writers(written: Changes, positions: Iterable[int]) -> Iterator[int]:
        for position in positions:
            if keys.would_write(requests[position], written):
                yield position

    first_positions = {}  # the position of each revision's first candidate
    before = {}  # the previous values of the keys that each revision changed
    start = 0
    for number, written in revisions.items():
        forwards = range(start, len(requests))
        first = next(writers(written, forwards), None)
        if first is None:
            return {}
        first_positions[number] = first
        before[number] = keys.apply(written)
        start = first + 1

    possible: dict[int, list[Request]] = {}
    end = len(requests)
    for number, written in reversed(revisions.items()):
        keys.apply(before[number])
        first = first_positions[number]
        backwards = range(end - 1, first, -1)
        last = next(writers(written, backwards), first)
        possible[number] = []
        if last - first <= MAX_COMPARED:
            between = writers(written, range(first + 1, last))
            positions = sorted({first, *between, last})
            possible[number] = [requests[position] for position in positions]
        end = last
    return possible


class _Keys:
    """The values and leases of all keys at one revision."""

    def __init__(self) -> None:
        self._current: dict[bytes, tuple[bytes, int]] = {}
        self._by_lease: defaultdict[int, set[bytes]] = defaultdict(set)

    def apply(self, changes: Changes) -> Changes:
        """Apply ``changes``, and return the previous values of those keys."""
        before: Changes = {}
        for name, new in changes.items():
            old = self._current.pop(name, None)
            before[name] = old
            if old:
                _, lease = old
                self._by_lease[lease].discard(name)
            if new:
                _, lease = new
                self._current[name] = new
                self._by_lease[lease].add(name)
        return before

    def would_write(self, request: Request, written: Changes) -> bool:
        """Return whether ``request`` could produce exactly the changes ``written``."""
        operation = OPERATIONS.get(request.kind, 0)
        return self._matching_changes(written, operation, request.content) == written

    def _matching_changes(
        self, written: Changes, operation: int, content: bytes
    ) -> Changes | None:
        """Return the subset of ``written`` that an operation could produce.

        Return None if the operation would also change something else.

        For a transaction, ignore the conditions and use the matching branch that
        changes the most keys. That is safe because etcd lets no other part of the
        transaction write the same keys.
        """
        if operation != TXN:
            changes = self._changes(operation, content)
            return changes if changes.items() <= written.items() else None
        possible: list[Changes] = []
        for branch in BRANCHES:
            steps = [step for field, step in all_strings(content) if field == branch]
            parts = [
                self._matching_changes(written, inner, request)
                for step in steps
                for inner, request in all_strings(step)
            ]
            if None not in parts:
                possible.append(dict(ChainMap(*filter(None, parts))))
        return max(possible, key=len, default=None)

    def _changes(self, operation: int, content: bytes) -> Changes:
        numbers, strings = read_fields(content)
        name = strings[1]
        if operation == DELETE:
            return dict.fromkeys(self._in_range(name, strings[2]))
        if operation == LEASE_REVOKE:
            return dict.fromkeys(self._by_lease[numbers[1]])
        if operation != PUT:
            return {}
        value, lease = self._current.get(name, (b"", 0))
        if not numbers[5]:  # ignore_value
            value = strings[2]
        if not numbers[6]:  # ignore_lease
            lease = numbers[3]
        return {name: (value, lease)}

    def _in_range(self, first: bytes, end: bytes) -> list[bytes]:
        if not end:
            return [first] if first in self._current else []
        return [
            name
            for name in self._current
            if name >= first and (end == b"\0" or name < end)
        ]
