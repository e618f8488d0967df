"""The requests that change keys, decoded. Their fields are in etcd's rpc.proto."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from operator import eq, gt, lt, ne
from typing import Any

from etcdops.formats.etcd_files.protobuf import read_fields
from etcdops.formats.etcd_files.raft_messages import InternalRequest
from etcdops.formats.etcd_files.schema import Message, field, protobuf_message
from etcdops.formats.etcd_files.wal_entries import HEADER, Request
from etcdops.formats.etcd_state.keys import MvccRecord
from etcdops.formats.etcd_state.users import UnsupportedRequest

# of a condition, by their numbers
RELATIONS = dict(enumerate((eq, gt, lt, ne)))
TARGETS = dict(enumerate(("version", "created", "changed", "value", "lease")))


@protobuf_message
class Get(Message):
    key: bytes = field(1)
    end: bytes = field(2)
    revision: int = field(4)
    # these only shape the answer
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
    """That the ``target`` of each key in a range has a ``relation`` to the field of
    that name."""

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
    # not decoded yet: etcd allows more levels of transactions than the library does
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


# How many fields the other requests have. Those that are not here have one.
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
    """``UnsupportedRequest`` unless all ``size`` bytes of a message were fields that we know."""
    decoded.DiscardUnknownFields()
    if decoded.ByteSize() != size:
        raise UnsupportedRequest("a request with an unknown field or operation")


def decode(kind: str, content: bytes) -> Operation:
    operation = DECODERS[kind](content)
    check_fields(operation, len(content))
    return operation


def check_envelope(data: bytes, request: Request) -> None:
    """``UnsupportedRequest`` if the entry with this ``data`` has more than we know."""
    if request.kind in DECODERS:
        check_fields(InternalRequest.FromString(data), len(data))
        return
    numbers, strings = read_fields(data)
    request_fields = {*numbers, *strings} - {1, HEADER}
    numbers, strings = read_fields(request.content)
    last = max([0, *numbers, *strings])
    if len(request_fields) > 1 or last > FIELD_COUNTS.get(request.kind, 1):
        raise UnsupportedRequest(
            f"an unknown field in a request of the kind {request.kind}"
        )


def signed(number: int) -> int:
    """What an int64 of protobuf stands for."""
    return number - (1 << 64) if number >> 63 else number


def condition_holds(condition: Condition, key: MvccRecord | None) -> bool:
    """etcd accepts unknown numbers, too: such a target is equal, and such a relation
    holds."""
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
    """``parts_of``, without those of nested transactions, which older releases overlook
    when they check rights and the quota."""
    if not isinstance(operation, Transaction):
        yield operation
        return
    yield from operation.conditions
    for inner in operations_in([*operation.then, *operation.otherwise]):
        if not isinstance(inner, Transaction):
            yield inner


def parts_of(operation: Operation) -> Iterator[Condition | Get | Put | Delete]:
    """All that an operation has, also in the branches that are not taken."""
    if isinstance(operation, Transaction):
        yield from operation.conditions
        for inner in operations_in([*operation.then, *operation.otherwise]):
            yield from parts_of(inner)
    else:
        yield operation
