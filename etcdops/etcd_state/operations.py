"""The requests that change keys, decoded. Their fields are in etcd's rpc.proto."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from operator import eq, gt, lt, ne
from typing import Any, NamedTuple

from etcdops.etcd_files.protobuf import all_strings, read_fields
from etcdops.etcd_state.keys import Stored

RELATIONS = (eq, gt, lt, ne)
# What a condition compares, each with the number of the field that has the other side
TARGETS = (("version", 4), ("created", 5), ("changed", 6), ("value", 7), ("lease", 8))


class Get(NamedTuple):
    key: bytes
    end: bytes
    revision: int


class Put(NamedTuple):
    key: bytes
    value: bytes
    lease: int
    returns_old: int
    keeps_value: int
    keeps_lease: int


class Delete(NamedTuple):
    key: bytes
    end: bytes
    returns_old: int


class Condition(NamedTuple):
    """That the ``target`` of each key in a range has a ``relation`` to ``other``."""

    key: bytes
    end: bytes
    target: str
    relation: int
    other: int | bytes

    def holds_for(self, key: Stored | None) -> bool:
        if key is None and self.target == "value":
            return False
        own: Any = getattr(key or Stored(), self.target)
        if self.target == "lease":
            own = signed(own)
        return bool(RELATIONS[self.relation](own, self.other))


class Transaction(NamedTuple):
    conditions: list[Condition]
    then: list[Operation]
    otherwise: list[Operation]


Operation = Get | Put | Delete | Transaction


def signed(number: int) -> int:
    """What an int64 of protobuf stands for."""
    return number - (1 << 64) if number >> 63 else number


def decode_get(data: bytes) -> Get:
    numbers, strings = read_fields(data)
    return Get(strings[1], strings[2], signed(numbers[4]))


def decode_put(data: bytes) -> Put:
    numbers, strings = read_fields(data)
    return Put(strings[1], strings[2], numbers[3], numbers[4], numbers[5], numbers[6])


def decode_delete(data: bytes) -> Delete:
    numbers, strings = read_fields(data)
    return Delete(strings[1], strings[2], numbers[3])


def decode_transaction(data: bytes) -> Transaction:
    transaction = Transaction([], [], [])
    for field, content in all_strings(data):
        if field == 1:
            transaction.conditions.append(_decode_condition(content))
        else:
            branch = transaction.then if field == 2 else transaction.otherwise
            for kind, inner in all_strings(content):
                branch.append(_IN_TRANSACTION[kind](inner))
    return transaction


def _decode_condition(data: bytes) -> Condition:
    numbers, strings = read_fields(data)
    target, field = TARGETS[numbers[2]]
    other = strings[field] if target == "value" else signed(numbers[field])
    return Condition(strings[3], strings[64], target, numbers[1], other)


Decoder = Callable[[bytes], Operation]
_IN_TRANSACTION: dict[int, Decoder] = {
    1: decode_get,
    2: decode_put,
    3: decode_delete,
    4: decode_transaction,
}
DECODERS: dict[str, Decoder] = {
    "put": decode_put,
    "delete": decode_delete,
    "txn": decode_transaction,
}


def parts_of(operation: Operation) -> Iterator[Condition | Get | Put | Delete]:
    """All that an operation has, also in the branches that are not taken."""
    if isinstance(operation, Transaction):
        yield from operation.conditions
        for inner in (*operation.then, *operation.otherwise):
            yield from parts_of(inner)
    else:
        yield operation
