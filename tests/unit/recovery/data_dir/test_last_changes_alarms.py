"""The puts and leases in a WAL that an alarm or authentication may have rejected."""

import pytest

from etcdops.formats.etcd_files.wal_entries import WalEntry
from etcdops.recovery.data_dir.last_changes import (
    DISARM,
    MAX_LEASE_TTL,
    RAISE,
    DatabaseContext,
    LastChanges,
    find_last_changes,
)
from etcdops.recovery.replay.etcd_requests import root_request

NOSPACE, CORRUPT = 1, 2
PUT = root_request("put", (1, b"k"), (2, b"value"))
REJECTED, ASSUMED, CERTAIN = None, False, True


def alarm(action: int, member: int = 7, kind: int = NOSPACE) -> bytes:
    return root_request("alarm", (1, action), (2, member), (3, kind))


def grant(ttl: int, id_: int = 9) -> bytes:
    return root_request("lease grant", (1, ttl), (2, id_))


def follow(requests: list[bytes], *, has_alarm: bool = False) -> LastChanges:
    entries = [WalEntry(index, 1, data) for index, data in enumerate(requests, 1)]
    context = DatabaseContext(has_alarm=has_alarm)
    return find_last_changes([], lambda: iter(entries), context)


@pytest.mark.parametrize(
    ("has_alarm", "requests", "expected"),
    [
        (False, [PUT], CERTAIN),
        (True, [PUT], REJECTED),
        (True, [PUT, alarm(DISARM)], REJECTED),
        (True, [alarm(DISARM), PUT], ASSUMED),
        (True, [PUT, alarm(RAISE)], ASSUMED),
        (True, [b"", PUT, alarm(RAISE)], ASSUMED),
        (False, [PUT, alarm(RAISE)], ASSUMED),
        (True, [alarm(RAISE), PUT], REJECTED),
        (False, [alarm(RAISE), alarm(DISARM), PUT], ASSUMED),
        (False, [alarm(RAISE), alarm(DISARM, member=8), PUT], REJECTED),
        (False, [alarm(RAISE), alarm(DISARM, kind=CORRUPT), PUT], REJECTED),
        (False, [alarm(RAISE), alarm(0), PUT], REJECTED),
        (False, [alarm(0), PUT], CERTAIN),
        (False, [root_request("auth disable"), PUT], ASSUMED),
        (False, [PUT, root_request("auth enable")], ASSUMED),
    ],
)
def test_alarm_rejects_puts_only_while_it_is_raised(has_alarm, requests, expected):
    change = follow(requests, has_alarm=has_alarm).keys.get(b"k")
    assert (change and change.is_certain) is expected


@pytest.mark.parametrize(
    ("requests", "leases"),
    [
        ([grant(60)], {9: 60}),
        ([grant(60), grant(30)], {9: 60}),
        ([grant(MAX_LEASE_TTL)], {9: MAX_LEASE_TTL}),
        ([grant(MAX_LEASE_TTL + 1)], {}),
        ([alarm(RAISE), grant(60)], {}),
    ],
)
def test_only_a_valid_grant_creates_a_lease(requests, leases):
    assert follow(requests).leases == leases
