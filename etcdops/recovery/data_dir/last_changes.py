"""Find the WAL's last change to each key and lease, without a replay.

A replay needs a complete starting point: one missing key can change the outcome of a
transaction, and with it every later revision. This module instead tracks each key
separately, so it works even when records are missing. The price is that it must
sometimes guess whether a request succeeded. It reports which results depend on such a
guess.

The output is used to check a database against the WAL, and to fill in what a damaged
database has lost. A *record* is one version of a key in the database's `key` bucket.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field, replace
from operator import gt, lt
from typing import NamedTuple

from etcdops.formats.etcd_files.protobuf import read_fields
from etcdops.formats.etcd_files.schema import DecodeError
from etcdops.formats.etcd_files.wal_entries import Request, WalEntry, parse_request
from etcdops.formats.etcd_state.keys import OPEN_RANGE_END, MvccRecord
from etcdops.formats.etcd_state.operations import (
    DECODERS,
    RELATIONS,
    TARGETS,
    Condition,
    Delete,
    Get,
    Operation,
    Put,
    Transaction,
    operations_in,
    parts_of,
    signed,
)
from etcdops.formats.etcd_state.state import DISARM, MAX_LEASE_TTL, RAISE
from etcdops.formats.etcd_state.users import (
    READ,
    WRITE,
    Rejected,
    UnsupportedRequest,
    Users,
)

# A stored value is treated as a damaged copy of a put's value if the two have the same
# size and prefix. That is weak evidence for short values, so they are excluded.
PREFIX_SIZE = 128
MIN_SIMILAR_SIZE = 512
EQUAL = 0  # the "==" operator in a transaction's condition
EARLIER_ALARM = (0, 0)  # raised before the WAL starts, so its member is unknown


class HashedValue(NamedTuple):
    """A key's value and lease. The value is stored as a hash to save memory."""

    digest: int
    lease: int


class KeyChange(NamedTuple):
    """The state in which the WAL leaves a key, where that differs from the database.

    Attributes:
        value: The final value, or None if the key is deleted.
        entry: The index of the entry that contains the value, or 0 if the value comes
            from the database.
        is_certain: Whether the database is known to be wrong, without any guessing.
        is_new: Whether the key is absent from the database, or deleted there.
    """

    value: HashedValue | None
    entry: int
    is_certain: bool
    is_new: bool


@dataclass(frozen=True)
class DatabaseContext:
    """A database's state apart from its keys. ``leases`` is None if unknown."""

    leases: set[int] | None = None
    users: Users = field(default_factory=Users)
    has_alarm: bool = False


@dataclass(frozen=True)
class LastChanges:
    """The differences between a database and the state at the end of a WAL.

    Attributes:
        keys: The keys that differ.
        leases: The TTL of each lease that the WAL grants, or None for a lease that it
            leaves revoked.
        first_match: The first entry that wrote the newest record of some key, or 0 if
            there is none.
    """

    keys: dict[bytes, KeyChange]
    leases: dict[int, int | None]
    first_match: int


@dataclass(slots=True)
class _Key:
    """The known state of a key. ``changed`` and ``version`` are lower bounds."""

    value: HashedValue | None = None
    is_known: bool = False
    is_exact: bool = False  # the revisions come from the database's record
    created: int = 0  # 0 if unknown
    changed: int = 0
    version: int = 0
    entry: int = 0
    is_certain: bool = False


def find_last_changes(
    records: Iterable[tuple[bytes, bytes]],
    entries: Callable[[], Iterator[WalEntry]],
    context: DatabaseContext,
    *,
    ends_early: bool = False,
) -> LastChanges:
    """Compare the ``records`` of the `key` bucket with the requests in ``entries()``.

    The entries may have gaps. Pass ``ends_early`` if the records may include writes
    made after the last entry.
    """
    summary = _WalSummary.of(entries())
    tracker = _Tracker(summary, context)
    tracker.load(records)
    previous = 0
    for entry in entries():
        if previous and entry.index != previous + 1:
            tracker.skip_missing_entries()
        previous = entry.index
        if request := parse_request(entry):
            tracker.follow(entry.index, request)
    if ends_early:
        tracker.skip_missing_entries()
    return tracker.result()


def puts_in(entry: WalEntry) -> list[Put]:
    """Return the puts in an entry, including those in branches that were not taken."""
    request = parse_request(entry)
    return [part for part in _parts(request) if isinstance(part, Put)]


def deletes_in(entry: WalEntry) -> list[Delete]:
    """Return an entry's deletions, including those in branches that were not taken."""
    request = parse_request(entry)
    return [part for part in _parts(request) if isinstance(part, Delete)]


def _parts(request: Request | None) -> list[Condition | Get | Put | Delete]:
    """Return a request's conditions and operations, or [] if none can be decoded."""
    with suppress(DecodeError, UnsupportedRequest):
        if request and request.kind in DECODERS:
            return list(parts_of(DECODERS[request.kind](request.content)))
    return []


def _similarity(value: bytes) -> int:
    """Return a hash of the value's size and prefix, or 0 if the value is too short."""
    if len(value) < MIN_SIMILAR_SIZE:
        return 0
    return hash((len(value), value[:PREFIX_SIZE]))


@dataclass
class _WalSummary:
    """Facts about the entire WAL that ``_Tracker`` needs before it starts."""

    keys: set[bytes] = field(default_factory=set)
    deletes_ranges: bool = False
    alarm_actions: set[int] = field(default_factory=set)
    auth_enabled_at: int = 0  # the last entry that enables authentication
    changes_auth: bool = False

    @classmethod
    def of(cls, entries: Iterable[WalEntry]) -> _WalSummary:
        self = cls()
        for entry in entries:
            if not (request := parse_request(entry)):
                continue
            for part in _parts(request):
                self.keys.add(part.key)
                self.deletes_ranges |= isinstance(part, Delete) and bool(part.end)
            if request.kind == "alarm":
                self.alarm_actions.add(read_fields(request.content)[0][1])
            elif request.kind == "auth enable":
                self.auth_enabled_at = entry.index
            self.changes_auth |= request.kind in ("auth enable", "auth disable")
        return self


class _Tracker:
    """The state of each key as the WAL's requests are processed in order.

    Each key starts from its newest record in the database, which may have been written
    at any point in the WAL. So whenever a request contains that record's value, the key
    is reset to the record, discarding whatever was inferred from earlier requests.
    """

    def __init__(self, summary: _WalSummary, context: DatabaseContext) -> None:
        self._summary = summary
        self._context = context
        self._stored: dict[bytes, _Key] = {}
        self._similarities: dict[bytes, int] = {}
        self._keys: dict[bytes, _Key] = {}  # only keys that differ from ``_stored``
        self._names: list[bytes] = []  # sorted, if the WAL deletes ranges
        self._by_lease: defaultdict[int, set[bytes]] = defaultdict(set)
        self._leases: dict[int, int | None] = {}
        self._similar_puts: dict[bytes, _Key] = {}
        self._matches: dict[bytes, int] = {}  # the entry that wrote a key's record
        self._alarms: set[tuple[int, int]] = set()
        if context.has_alarm and RAISE not in summary.alarm_actions:
            self._alarms.add(EARLIER_ALARM)

    def load(self, records: Iterable[tuple[bytes, bytes]]) -> None:
        summary = self._summary
        for revision_key, data in records:
            record = MvccRecord.FromString(data)
            name = record.key
            may_change = name in summary.keys or record.lease or summary.deletes_ranges
            if not name or not (may_change or name in self._stored):
                continue
            key = self._stored[name] = _Key(changed=int.from_bytes(revision_key[:8]))
            if record.version:
                key.value = HashedValue(hash(record.value), record.lease)
                key.is_known = key.is_exact = True
                key.created = record.created
                key.version = record.version
                self._similarities[name] = _similarity(record.value)
                if record.lease:
                    self._by_lease[record.lease].add(name)
        if summary.deletes_ranges:
            self._names = sorted(summary.keys | self._stored.keys())

    def follow(self, index: int, request: Request) -> None:
        if parts := _parts(request):
            self._write(index, request, parts)
            return
        numbers, _ = read_fields(request.content)
        if request.kind == "lease grant":
            is_valid = signed(numbers[1]) <= MAX_LEASE_TTL and not self._alarms
            if is_valid and self._leases.get(numbers[2]) is None:
                self._leases[numbers[2]] = numbers[1]
        elif request.kind == "lease revoke":
            self._leases[numbers[1]] = None
            for name in self._by_lease[numbers[1]]:
                value = self._get(name).value
                if value and value.lease == numbers[1]:
                    self._delete(name, is_certain=False)
        elif request.kind == "alarm" and numbers[1] == RAISE:
            self._alarms.add((numbers[2], numbers[3]))
        elif request.kind == "alarm" and numbers[1] == DISARM:
            self._alarms -= {(numbers[2], numbers[3]), EARLIER_ALARM}

    def skip_missing_entries(self) -> None:
        """Reset each key whose record may have been written by a missing entry."""
        matched = (self._stored[name].changed for name in self._matches)
        newest = max(matched, default=0)
        for name, stored in self._stored.items():
            if stored.changed > newest:
                self._keys.pop(name, None)

    def result(self) -> LastChanges:
        similar = {
            name: key
            for name, key in self._similar_puts.items()
            if name not in self._matches
        }
        changes = {}
        for name, key in (similar | self._keys).items():
            stored = self._stored.get(name, _Key()).value
            was_rejected = key.value and self._never_had_lease(key.value.lease)
            if key.is_known and key.value != stored and not was_rejected:
                changes[name] = KeyChange(
                    key.value, key.entry, key.is_certain, not stored
                )
        first_match = min(self._matches.values(), default=0)
        return LastChanges(changes, self._leases, first_match)

    def _never_had_lease(self, lease: int) -> bool:
        known = self._context.leases
        is_missing = known is not None and lease not in known
        return bool(lease) and is_missing and lease not in self._leases

    def _get(self, name: bytes) -> _Key:
        if key := self._keys.get(name):
            return key
        # A tombstone may be newer than the request, so treat the key as unknown.
        stored = self._stored.get(name)
        return stored if stored and stored.value else _Key()

    def _write(
        self, index: int, request: Request, parts: list[Condition | Get | Put | Delete]
    ) -> None:
        steps: list[Put | Delete] = []
        is_certain = self._choose_branch(DECODERS[request.kind](request.content), steps)
        is_certain &= self._is_surely_accepted(request, parts)
        if self._is_rejected(index, request, parts, steps):
            steps = []
        for part in parts:
            if isinstance(part, Put | Delete) and not any(
                part == step for step in steps
            ):
                self._mark_uncertain(part)
        for step in steps:
            if isinstance(step, Put):
                is_created = is_certain or self._creates(parts, step)
                self._put(index, step, is_certain=is_created)
            else:
                for name in self._in_range(step.key, step.end):
                    self._delete(name, is_certain=is_certain)
        for part in parts:
            if isinstance(part, Put) and not part.keeps_value:
                self._match(index, part)

    def _choose_branch(self, operation: Operation, steps: list[Put | Delete]) -> bool:
        """Add the likely branch's writes to ``steps``; return whether it is certain."""
        if not isinstance(operation, Transaction):
            if not isinstance(operation, Get):
                steps.append(operation)
            return True
        holds = all(map(self._holds, operation.conditions))
        branch = list(operations_in(operation.then if holds else operation.otherwise))
        written = {inner.key for inner in branch if isinstance(inner, Put | Delete)}
        is_certain = all(
            self._is_exact(condition) and condition.key in written
            for condition in operation.conditions
        )
        if holds:
            for condition in operation.conditions:
                self._raise_lower_bounds(condition, written)
        return all(
            [is_certain, *(self._choose_branch(inner, steps) for inner in branch)]
        )

    def _is_exact(self, condition: Condition) -> bool:
        """Return whether a condition tests for the stored record's mod revision."""
        key = self._get(condition.key)
        is_on_revision = TARGETS.get(condition.target) == "changed"
        is_simple = is_on_revision and condition.relation == EQUAL and not condition.end
        return is_simple and key.is_exact and condition.changed == key.changed

    def _holds(self, condition: Condition) -> bool:
        """Evaluate a condition, assuming that it holds if it cannot be evaluated."""
        key = self._get(condition.key)
        target = TARGETS.get(condition.target)
        relation = RELATIONS.get(condition.relation)
        if condition.end or not (key.is_known and target and relation):
            return True
        if target == "value":
            if not key.value or relation in (lt, gt):
                return bool(key.value)  # hashes have no order
            return bool(relation(key.value.digest, hash(condition.value)))
        named = signed(getattr(condition, target))
        if target == "lease":
            return bool(relation(signed(key.value.lease if key.value else 0), named))
        if not key.value:
            return bool(relation(0, named))
        own = getattr(key, target)
        if condition.relation == EQUAL and (target != "created" or not own):
            # The client may have seen a later write, whose revision is unknown here.
            return bool(named >= max(own, 1))
        return bool(relation(max(own, 1), named))

    def _raise_lower_bounds(self, condition: Condition, written: set[bytes]) -> None:
        """Raise a lower bound, so that the same condition cannot hold twice."""
        target = TARGETS.get(condition.target)
        is_counter = target in ("changed", "version") and condition.relation == EQUAL
        if is_counter and not condition.end and condition.key in written:
            key = self._get(condition.key)
            changed = max(key.changed, signed(condition.changed))
            version = max(key.version, signed(condition.version))
            self._keys[condition.key] = replace(key, changed=changed, version=version)

    def _creates(self, parts: list[Condition | Get | Put | Delete], put: Put) -> bool:
        """Return whether a put is a create-if-absent for a key that has no record.

        The key exists afterward whether or not the condition holds, so the database
        must have lost its record.
        """
        condition = parts[0]
        return (
            isinstance(condition, Condition)
            and self._has_no_restrictions
            and (condition.key, condition.end) == (put.key, b"")
            and TARGETS.get(condition.target) in ("created", "changed", "version")
            and condition.relation == EQUAL
            and not (condition.created or condition.changed or condition.version)
            and put.key not in self._stored
            and not put.lease
            and all(isinstance(part, Get) or part == put for part in parts[1:])
        )

    @property
    def _has_no_restrictions(self) -> bool:
        """Whether neither an alarm nor authentication can have rejected a request."""
        summary = self._summary
        context = self._context
        has_alarms = context.has_alarm or summary.alarm_actions & {RAISE, DISARM}
        return not (has_alarms or summary.changes_auth or context.users.is_enabled)

    def _is_surely_accepted(
        self, request: Request, parts: list[Condition | Get | Put | Delete]
    ) -> bool:
        for part in parts:
            if isinstance(part, Get) and part.revision:
                return False
            if isinstance(part, Put) and (
                part.keeps_value
                or part.keeps_lease
                or (part.lease and self._leases.get(part.lease) is None)
            ):
                return False
        if self._has_no_restrictions:
            return True
        users = self._context.users
        has_alarms = self._context.has_alarm or self._summary.alarm_actions - {0}
        is_current = users.is_enabled and request.auth_revision == users.revision
        return is_current and users.is_admin(request) and not has_alarms

    def _is_rejected(
        self,
        index: int,
        request: Request,
        parts: list[Condition | Get | Put | Delete],
        steps: list[Put | Delete],
    ) -> bool:
        if self._alarms and any(isinstance(part, Put) for part in parts):
            return True
        for put in (step for step in steps if isinstance(step, Put)):
            if self._leases.get(put.lease, 0) is None:
                return True
            if (put.keeps_value or put.keeps_lease) and not self._get(put.key).value:
                return True
        return index > self._summary.auth_enabled_at and self._is_denied(request, parts)

    def _is_denied(
        self, request: Request, parts: list[Condition | Get | Put | Delete]
    ) -> bool:
        """Return whether the request's user does not have the required permissions.

        Return False if users or roles have changed since the request, because the
        permissions at that time are unknown.
        """
        users = self._context.users
        if not users.is_enabled or 0 < request.auth_revision < users.revision:
            return False
        try:
            for part in parts:
                access = WRITE if isinstance(part, Put | Delete) else READ
                end = b"" if isinstance(part, Put) else part.end
                users.check(request, access, part.key, end)
        except Rejected, UnsupportedRequest:
            return True
        return False

    def _put(self, index: int, put: Put, *, is_certain: bool) -> None:
        old = self._get(put.key)
        digest, lease = old.value or HashedValue(0, 0)
        value = HashedValue(
            digest if put.keeps_value else hash(put.value),
            lease if put.keeps_lease else put.lease,
        )
        self._keys[put.key] = _Key(
            value,
            is_known=True,
            created=old.created,
            changed=old.changed + 1,
            version=old.version + 1,
            entry=old.entry if put.keeps_value else index,
            is_certain=is_certain or (old.is_certain and not value.lease),
        )
        if value.lease:
            self._by_lease[value.lease].add(put.key)

    def _delete(self, name: bytes, *, is_certain: bool) -> None:
        changed = self._get(name).changed + 1
        self._keys[name] = _Key(is_known=True, changed=changed, is_certain=is_certain)

    def _mark_uncertain(self, write: Put | Delete) -> None:
        """Record that a write that is assumed to have failed may have succeeded."""
        end = write.end if isinstance(write, Delete) else b""
        for name in self._in_range(write.key, end):
            if key := self._keys.get(name):
                key.is_certain = False

    def _match(self, index: int, put: Put) -> None:
        """Reset the key to its record if ``put`` wrote it, or note a near match."""
        stored = self._stored.get(put.key)
        if not stored or not stored.value:
            return
        lease = stored.value.lease if put.keeps_lease else put.lease
        value = HashedValue(hash(put.value), lease)
        if value == stored.value:
            self._keys.pop(put.key, None)
            self._matches[put.key] = index
        elif _similarity(put.value) == self._similarities[put.key] != 0:
            self._similar_puts[put.key] = _Key(value, is_known=True, entry=index)

    def _in_range(self, first: bytes, end: bytes) -> list[bytes]:
        if not end:
            return [first]
        names = self._names
        stop = len(names) if end == OPEN_RANGE_END else bisect_left(names, end)
        return names[bisect_left(names, first) : stop]
