"""The requests that change keys, decoded. Their fields are in etcd's rpc.proto."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from operator import eq, gt, lt, ne
from typing import Any

from etcdops.etcd_files.schema import Message, declared, field
from etcdops.etcd_state.keys import Stored

# of a condition, by their numbers
RELATIONS = dict(enumerate((eq, gt, lt, ne)))
TARGETS = dict(enumerate(("version", "created", "changed", "value", "lease")))


@declared
class Get(Message):
    key: bytes = field(1)
    end: bytes = field(2)
    revision: int = field(4)


@declared
class Put(Message):
    key: bytes = field(1)
    value: bytes = field(2)
    lease: int = field(3)
    returns_old: int = field(4)
    keeps_value: int = field(5)
    keeps_lease: int = field(6)


@declared
class Delete(Message):
    key: bytes = field(1)
    end: bytes = field(2)
    returns_old: int = field(3)


@declared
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


@declared
class RequestOp(Message):
    get: Get = field(1, is_kind=True)
    put: Put = field(2, is_kind=True)
    delete: Delete = field(3, is_kind=True)
    # not decoded yet: etcd allows more levels of transactions than the library does
    txn: bytes = field(4, is_kind=True)


@declared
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


def signed(number: int) -> int:
    """What an int64 of protobuf stands for."""
    return number - (1 << 64) if number >> 63 else number


def holds_for(condition: Condition, key: Stored | None) -> bool:
    """etcd accepts unknown numbers, too: such a target is equal, and such a relation
    holds."""
    target = TARGETS.get(condition.target, "")
    if key is None and target == "value":
        return False
    own: Any = getattr(key or Stored(), target, 0)
    other: Any = getattr(condition, target, 0)
    if target != "value":
        own = signed(own)
        other = signed(other)
    relation = RELATIONS.get(condition.relation)
    return not relation or bool(relation(own, other))


def operations_in(branch: list[RequestOp]) -> Iterator[Operation]:
    for step in branch:
        kind = step.WhichOneof("kind")
        if kind == "txn":
            yield Transaction.FromString(step.txn)
        elif kind:
            yield getattr(step, kind)


def parts_of(operation: Operation) -> Iterator[Condition | Get | Put | Delete]:
    """All that an operation has, also in the branches that are not taken."""
    if isinstance(operation, Transaction):
        yield from operation.conditions
        for inner in operations_in([*operation.then, *operation.otherwise]):
            yield from parts_of(inner)
    else:
        yield operation
