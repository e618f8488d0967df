"""Apply WAL requests to a member's keys, leases, users, roles and alarms."""

from dataclasses import dataclass, field
from itertools import chain

from etcdops.errors import DamagedData
from etcdops.formats.etcd.key_format import KeyValue
from etcdops.formats.etcd_files.protobuf import read_fields
from etcdops.formats.etcd_files.schema import DecodeError
from etcdops.formats.etcd_files.wal_entries import (
    KINDS,
    RESTORE_WITHOUT_WAL_HINT,
    Request,
)
from etcdops.formats.etcd_state.keys import Keys
from etcdops.formats.etcd_state.operations import (
    DECODERS,
    Condition,
    Delete,
    Get,
    Operation,
    Put,
    Transaction,
    condition_holds,
    decode,
    operations_in,
    parts_of,
    signed,
    top_level_parts,
)
from etcdops.formats.etcd_state.users import (
    READ,
    WRITE,
    Rejected,
    UnsupportedRequest,
    Users,
    require,
)

MAX_LEASE_TTL = 9_000_000_000  # seconds
# Actions of an alarm request
RAISE = 1
DISARM = 2
NOSPACE = 1  # an alarm kind, not an action
AUTH_CHANGE_KINDS = {
    kind
    for kind in KINDS.values()
    if kind.startswith(("auth ", "user ", "role "))
    and not kind.endswith((" get", " list", " status"))
}


@dataclass
class State:
    """A member's state at one point in time. The defaults describe a new cluster.

    Attributes:
        compacted: The revision of the last compaction.
        alarms: The member ID and kind of each active alarm.
    """

    keys: Keys
    revision: int = 1
    compacted: int = 0
    leases: set[int] = field(default_factory=set)
    users: Users = field(default_factory=Users)
    alarms: set[tuple[int, int]] = field(default_factory=set)

    def apply(self, request: Request) -> list[KeyValue]:
        """Apply a request as etcd did, and return the resulting key changes.

        Raise ``UnsupportedRequest``, leaving the state unchanged, if only etcd itself
        can determine the outcome. Raise ``DamagedData`` if the request cannot be
        decoded.
        """
        try:
            if self.alarms and request.kind != "alarm":
                changes = self._apply_during_alarm(request)
            else:
                changes = self._apply(request)
        except Rejected:
            return []
        except DecodeError:
            raise DamagedData(
                f"the WAL is damaged: a {request.kind} after revision {self.revision}"
                " cannot be read",
                hint=RESTORE_WITHOUT_WAL_HINT,
            ) from None
        if changes:
            self.revision += 1
        return changes

    def _apply_during_alarm(self, request: Request) -> list[KeyValue]:
        """Apply a request during an alarm. NOSPACE rejects requests that need space."""
        if any(kind != NOSPACE for _, kind in self.alarms):
            raise UnsupportedRequest("a request while the CORRUPT alarm is raised")
        require(request.kind != "lease grant")
        if request.kind in DECODERS:
            operation = decode(request.kind, request.content)
            require(
                not any(isinstance(part, Put) for part in top_level_parts(operation))
            )
            if any(isinstance(part, Put) for part in parts_of(operation)):
                raise UnsupportedRequest("a nested put while the quota is full")
        try:
            return self._apply(request)
        except Rejected:
            if self.users.is_enabled:  # older releases skip permission checks here
                raise UnsupportedRequest(
                    "a rejected request while the quota is full"
                ) from None
            raise

    def _apply(self, request: Request) -> list[KeyValue]:
        kind = request.kind
        if kind in DECODERS:
            return self._write(request, decode(kind, request.content))
        numbers, _ = read_fields(request.content)
        if kind == "lease revoke":
            return self._revoke(request, numbers[1])
        if kind == "lease grant":
            require(numbers[2] and signed(numbers[1]) <= MAX_LEASE_TTL)
            self.leases.add(numbers[2])
        elif kind == "compact":
            require(self.compacted < numbers[1] <= self.revision)
            self.compacted = numbers[1]
            self.keys.history.compact(self.compacted)
        elif kind == "alarm":
            self._change_alarm(numbers[1], (numbers[2], numbers[3]))
        elif kind in AUTH_CHANGE_KINDS:
            self.users.apply(request)
        elif kind not in KINDS.values():
            raise UnsupportedRequest(f"a request of unknown type {kind}")
        return []

    # Keys

    def _write(self, request: Request, operation: Operation) -> list[KeyValue]:
        if self.users.is_enabled:
            # All releases check at least the top level. This also rejects a request
            # that was sent before a change to users or roles, which etcd then retries.
            for part in top_level_parts(operation):
                self._check_key_permission(request, part)
            try:
                for part in parts_of(operation):
                    self._check_permissions(request, part)
            except Rejected:
                if isinstance(operation, Transaction):  # older releases check less
                    raise UnsupportedRequest(
                        "a transaction by a user who is missing a permission"
                    ) from None
                raise
        # etcd evaluates all conditions and checks before it changes anything.
        steps: list[Put | Delete] = []
        self._add_steps(operation, steps)
        changes: list[KeyValue] = []
        for step in steps:
            if isinstance(step, Put):
                changes.append(self._put(step, len(changes)))
            else:
                names = self.keys.names_in_range(step.key, step.end)
                changes += self._delete(names, len(changes))
        return changes

    def _delete(self, names: list[bytes], first: int = 0) -> list[KeyValue]:
        """Delete keys. ``first`` counts the earlier changes in the new revision."""
        return [
            self.keys.delete(name, self.revision + 1, number)
            for number, name in enumerate(names, first)
        ]

    def _add_steps(self, operation: Operation, steps: list[Put | Delete]) -> None:
        """Append an operation's writes to ``steps``, or raise ``Rejected``."""
        if isinstance(operation, Put):
            if operation.lease:
                require(operation.lease in self.leases)
            if operation.keeps_value or operation.keeps_lease:
                require(self.keys.get(operation.key))
            steps.append(operation)
        elif isinstance(operation, Transaction):
            holds = all(map(self._holds, operation.conditions))
            branch = operation.then if holds else operation.otherwise
            for inner in operations_in(branch):
                self._add_steps(inner, steps)
        elif isinstance(operation, Delete):
            steps.append(operation)
        elif (
            not self.compacted <= (operation.revision or self.revision) <= self.revision
        ):
            raise UnsupportedRequest(
                "a transaction that reads a revision outside the history"
            )

    def _holds(self, condition: Condition) -> bool:
        if not condition.end:
            return condition_holds(condition, self.keys.get(condition.key))
        keys = self.keys.in_range(condition.key, condition.end)
        first = next(keys, None)
        return all(condition_holds(condition, key) for key in chain([first], keys))

    def _put(self, put: Put, number: int) -> KeyValue:
        """Write a key. ``number`` counts the earlier changes in the new revision."""
        key = put.key
        revision = self.revision + 1
        if old := self.keys.get(key):
            value = old.value if put.keeps_value else put.value
            lease = old.lease if put.keeps_lease else put.lease
            new = KeyValue(key, value, revision, lease, old.version + 1)
        else:
            new = KeyValue(key, put.value, revision, put.lease)
        self.keys.put(new, old.created if old else revision, number)
        return new

    def _check_key_permission(
        self, request: Request, part: Condition | Get | Put | Delete
    ) -> None:
        writes = isinstance(part, Put | Delete)
        self.users.check(request, WRITE if writes else READ, *_range_of(part))

    def _check_permissions(
        self, request: Request, part: Condition | Get | Put | Delete
    ) -> None:
        self._check_key_permission(request, part)
        if isinstance(part, Put | Delete) and part.returns_old:
            self.users.check(request, READ, *_range_of(part))
        if isinstance(part, Put) and part.lease:
            self._check_lease_permissions(request, part.lease)

    # Leases

    def _check_lease_permissions(self, request: Request, lease: int) -> None:
        """Check that the client may write every key that is attached to the lease."""
        if self.users.is_admin(request):
            return
        try:
            for name in self.keys.names_with_lease(lease):
                self.users.check(request, WRITE, name)
        except Rejected:
            raise UnsupportedRequest(
                "a request with a lease that has another user's key"
            ) from None

    def _revoke(self, request: Request, id_: int) -> list[KeyValue]:
        require(id_ in self.leases)
        self._check_lease_permissions(request, id_)
        self.leases.remove(id_)
        return self._delete(self.keys.names_with_lease(id_))

    # Alarms

    def _change_alarm(self, action: int, alarm: tuple[int, int]) -> None:
        if action == RAISE:
            self.alarms.add(alarm)
        elif action == DISARM:
            self.alarms.discard(alarm)


def _range_of(part: Condition | Get | Put | Delete) -> tuple[bytes, bytes]:
    return part.key, b"" if isinstance(part, Put) else part.end
