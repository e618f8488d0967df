"""Finds out which requests in a WAL can have written each revision.

A WAL has no revisions. But a snapshot has what each revision has changed. So the
requests are followed one by one, from a revision on at which all keys are known. One
that would now change what the next revision has changed can have written it.

Perhaps etcd has refused it, and an equal request of another client has written the
revision later. So the requests are also followed backwards, from the last revision on.
This gives the last request that can have written each revision. All others that can
have are between these two.
"""

from __future__ import annotations

from collections import ChainMap, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby
from operator import attrgetter
from pathlib import Path

from etcdops.formats.etcd_files.protobuf import all_strings, read_fields
from etcdops.formats.etcd_files.read_keys import read_changes
from etcdops.formats.etcd_files.wal_entries import Request

MAX_COMPARED = 1000  # requests for one revision; more would take too long
# The operations in a TxnRequest have these numbers.
PUT = 2
DELETE = 3
TXN = 4
LEASE_REVOKE = 9
OPERATIONS = {"put": PUT, "delete": DELETE, "txn": TXN, "lease revoke": LEASE_REVOKE}
BRANCHES = 2, 3  # of a TxnRequest: what is done if its conditions hold, and if not

Changes = dict[bytes, tuple[bytes, int] | None]  # value and lease; None: deleted


def find_revisions(
    requests: Sequence[Request], snapshot: Path, after: int
) -> dict[int, list[Request]]:
    """The requests that can have written each revision after the revision ``after``;
    none if there are too many to compare.

    ``requests`` must have all that were applied since then; some before and after them
    do no harm. ``snapshot`` must have the whole history since then. The result is {} if
    the requests do not lead to the data in it.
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

    first_positions = {}  # the place of the first request that can have written each revision
    before = {}  # what the keys were that each revision has changed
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
    """All keys at some revision."""

    def __init__(self) -> None:
        self._current: dict[bytes, tuple[bytes, int]] = {}
        self._by_lease: defaultdict[int, set[bytes]] = defaultdict(set)

    def apply(self, changes: Changes) -> Changes:
        """Change keys, and return what they were before."""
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
        """Whether a request could now change what a revision has ``written``."""
        operation = OPERATIONS.get(request.kind, 0)
        return self._matching_changes(written, operation, request.content) == written

    def _matching_changes(
        self, written: Changes, operation: int, content: bytes
    ) -> Changes | None:
        """How much of what a revision has ``written`` an operation could now change;
        None if it would also change something else.

        Of a transaction, this is the branch that changes more: its conditions are not
        looked at, and etcd lets no other part of it write the same keys.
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
