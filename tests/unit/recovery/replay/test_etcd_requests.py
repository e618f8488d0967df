"""The checks that make a replay reject the transactions that the cluster rejected."""

import pytest

from etcdops.formats.etcd_files.protobuf import all_strings, message
from etcdops.formats.etcd_files.wal_entries import Request, WalEntry, parse_request
from etcdops.formats.etcd_state.operations import Condition, Transaction
from etcdops.recovery.replay.etcd_requests import (
    ALWAYS_TRUE,
    FIELD_NUMBERS,
    new_cluster_version,
    root_request,
    with_checked_gets,
)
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


def transaction(*steps: bytes, auth_revision: int) -> LoggedRequest:
    content = message(*((2, step) for step in steps))
    request = Request("txn", "app", 1, content, auth_revision)
    return LoggedRequest(message((TXN, content)), request)


def test_every_get_is_checked_with_its_entire_range() -> None:
    """A user who may read the first key of a range may not have access to the rest."""
    gets = [message((1, b"/a"), (2, b"/z")), message((1, b"/b"))]
    logged = transaction(*(message((1, get)) for get in gets), auth_revision=1)

    checked = Transaction.FromString(dict(all_strings(with_checked_gets(logged)))[TXN])

    assert [*checked.conditions] == [
        Condition(relation=ALWAYS_TRUE, key=b"/a", end=b"/z"),
        Condition(relation=ALWAYS_TRUE, key=b"/b"),
    ]
    assert len(checked.then) == len(gets)


@pytest.mark.parametrize(
    "logged",
    [
        transaction(message((1, message((1, b"/a")))), auth_revision=0),
        transaction(message((2, message((1, b"/a")))), auth_revision=2),
        LoggedRequest(b"data", Request("put", "app", 1, b"content", 2)),
    ],
    ids=["no authentication", "no get", "no transaction"],
)
def test_request_with_nothing_to_check_is_unchanged(logged: LoggedRequest) -> None:
    assert with_checked_gets(logged) == logged.data


def test_cluster_version_is_read_from_a_request_of_the_v2_api() -> None:
    data = message((2, message((3, b"/0/version"), (4, b"3.4.0"))))
    for kind, version in (("members", "3.4"), ("put", "")):
        logged = LoggedRequest(data, Request(kind, "", 1, b""))
        assert new_cluster_version(logged) == version


def test_own_request_is_sent_as_root() -> None:
    request = parse_request(WalEntry(1, 1, root_request("compact", (1, 5))))
    assert (request.kind, request.client) == ("compact", "root")
