"""Decode the requests that change keys. etcd's rpc.proto defines their fields."""

from collections.abc import Callable, Iterator
from operator import eq, gt, lt, ne
from typing import Any

from etcdops.formats.etcd_files.protobuf import read_fields
from etcdops.formats.etcd_files.raft_messages import InternalRequest
from etcdops.formats.etcd_files.schema import Message, field, protobuf_message
from etcdops.formats.etcd_files.wal_entries import HEADER, Request
from etcdops.formats.etcd_state.keys import MvccRecord
from etcdops.formats.etcd_state.users import UnsupportedRequest

# The operators and targets of a transaction's condition, by enum value.
RELATIONS = dict(enumerate((eq, gt, lt, ne)))
TARGETS = dict(enumerate(("version", "created", "changed", "value", "lease")))


@protobuf_message
class Get(Message):
    key: bytes = field(1)
    end: bytes = field(2)
    revision: int = field(4)
    # The remaining fields affect only the response.
    limit: int = field(3)
    sort_order: int = field(5)
    sort_target: int = field(6)
    serializable: int = field(7)
    keys_only: int = field(8)
    count_only: int = field(9)
    changed_from: int = field(10)
    changed_until: int = field(11)
    created_from: int = field(12)
    created_until: int = field(13)


@protobuf_message
class Put(Message):
    key: bytes = field(1)
    value: bytes = field(2)
    lease: int = field(3)
    returns_old: int = field(4)
    keeps_value: int = field(5)
    keeps_lease: int = field(6)


@protobuf_message
class Delete(Message):
    key: bytes = field(1)
    end: bytes = field(2)
    returns_old: int = field(3)


@protobuf_message
class Condition(Message):
    """A transaction's condition, which must hold for every key in its range.

    ``target`` selects an attribute of the key, and ``relation`` compares that attribute
    with this message's field of the same name.
    """

    relation: int = field(1)
    target: int = field(2)
    key: bytes = field(3)
    version: int = field(4)
    created: int = field(5)
    changed: int = field(6)
    value: bytes = field(7)
    lease: int = field(8)
    end: bytes = field(64)


@protobuf_message
class RequestOp(Message):
    get: Get = field(1, is_kind=True)
    put: Put = field(2, is_kind=True)
    delete: Delete = field(3, is_kind=True)
    # Decoded separately, because etcd allows deeper nesting than the protobuf library.
    txn: bytes = field(4, is_kind=True)


@protobuf_message
class Transaction(Message):
    conditions: list[Condition] = field(1)
    then: list[RequestOp] = field(2)
    otherwise: list[RequestOp] = field(3)


Operation = Get | Put | Delete | Transaction
DECODERS: dict[str, Callable[[bytes], Operation]] = {
    "put": Put.FromString,
    "delete": Delete.FromString,
    "txn": Transaction.FromString,
}


# The number of fields in each other kind of request. Unlisted kinds have one field.
FIELD_COUNTS = {
    "compact": 2,
    "lease grant": 2,
    "alarm": 3,
    "auth enable": 0,
    "auth disable": 0,
    "user add": 4,
    "user password": 3,
    "user grant role": 2,
    "user revoke role": 2,
    "role grant permission": 2,
    "role revoke permission": 3,
}


def check_fields(decoded: Message, size: int) -> None:
    """Raise ``UnsupportedRequest`` unless known fields fill all ``size`` bytes."""
    decoded.DiscardUnknownFields()
    if decoded.ByteSize() != size:
        raise UnsupportedRequest("a request with an unknown field or operation")


def decode(kind: str, content: bytes) -> Operation:
    operation = DECODERS[kind](content)
    check_fields(operation, len(content))
    return operation


def check_envelope(data: bytes, request: Request) -> None:
    """Raise ``UnsupportedRequest`` if a WAL entry's ``data`` has unknown fields."""
    if request.kind in DECODERS:
        check_fields(InternalRequest.FromString(data), len(data))
        return
    numbers, strings = read_fields(data)
    request_fields = {*numbers, *strings} - {1, HEADER}
    numbers, strings = read_fields(request.content)
    last = max([0, *numbers, *strings])
    if len(request_fields) > 1 or last > FIELD_COUNTS.get(request.kind, 1):
        raise UnsupportedRequest(
            f"an unknown field in a request of type {request.kind}"
        )


def signed(number: int) -> int:
    """Interpret an unsigned 64-bit number as a protobuf int64."""
    return number - (1 << 64) if number >> 63 else number


def condition_holds(condition: Condition, key: MvccRecord | None) -> bool:
    """Evaluate a condition for one key, which is None if it does not exist.

    As in etcd, an unknown target compares as equal, and an unknown relation is true.
    """
    target = TARGETS.get(condition.target, "")
    if key is None and target == "value":
        return False
    actual: Any = getattr(key or MvccRecord(), target, 0)
    expected: Any = getattr(condition, target, 0)
    if target != "value":
        actual = signed(actual)
        expected = signed(expected)
    relation = RELATIONS.get(condition.relation)
    return not relation or bool(relation(actual, expected))


def operations_in(branch: list[RequestOp]) -> Iterator[Operation]:
    for step in branch:
        kind = step.WhichOneof("kind")
        if kind == "txn":
            yield decode(kind, step.txn)
        elif kind:
            yield getattr(step, kind)


def top_level_parts(operation: Operation) -> Iterator[Condition | Get | Put | Delete]:
    """Yield the same parts as ``parts_of``, but skip nested transactions.

    Older releases overlook nested transactions when they check permissions and the
    quota.
    """
    if not isinstance(operation, Transaction):
        yield operation
        return
    yield from operation.conditions
    for inner in operations_in([*operation.then, *operation.otherwise]):
        if not isinstance(inner, Transaction):
            yield inner


def parts_of(operation: Operation) -> Iterator[Condition | Get | Put | Delete]:
    """Yield every condition and operation recursively, from both branches."""
    if isinstance(operation, Transaction):
        yield from operation.conditions
        for inner in operations_in([*operation.then, *operation.otherwise]):
            yield from parts_of(inner)
    else:
        yield operation
