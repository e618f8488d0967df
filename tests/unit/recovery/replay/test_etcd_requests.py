"""The checks that make a replay reject the transactions that the cluster rejected."""

from __future__ import annotations

import pytest

from etcdops.formats.etcd_files.protobuf import all_strings, message
from etcdops.formats.etcd_files.wal_entries import Request
from etcdops.formats.etcd_state.operations import Transaction
from etcdops.recovery.replay.etcd_requests import FIELD_NUMBERS, with_checked_gets
from etcdops.recovery.replay.replay_input import LoggedRequest

TXN = FIELD_NUMBERS["txn"]


@pytest.mark.parametrize(("branch", "number"), [("then", 2), ("otherwise", 3)])
def test_get_is_checked_in_either_branch(branch: str, number: int) -> None:
    get_at_revision = message((1, b"/secret"), (4, 5))
    content = message((number, message((1, get_at_revision))))
    request = Request("txn", "app", 1, content, auth_revision=2)

    data = with_checked_gets(LoggedRequest(message((TXN, content)), request))

    checked = Transaction.FromString(dict(all_strings(data))[TXN])
    assert [condition.key for condition in checked.conditions] == [b"/secret"]
    original, nested = getattr(checked, branch)
    assert [*Transaction.FromString(nested.txn).then] == [original]
