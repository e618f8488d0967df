"""Key ranges for which the result of a permission check is left to etcd."""

import pytest

from etcdops.formats.etcd_files.protobuf import message
from etcdops.formats.etcd_files.wal_entries import Request
from etcdops.formats.etcd_state.keys import OPEN_RANGE_END
from etcdops.formats.etcd_state.users import (
    READ,
    StoredPermission,
    UnsupportedRequest,
    Users,
)

EMPTY_ENDS = [b"a", b"b"]  # for a range that starts at b
OTHER_ENDS = [b"", b"c", OPEN_RANGE_END]


def check_read(end):
    everything = StoredPermission(b"a", OPEN_RANGE_END, READ)
    users = Users(True, 1, {b"app": {b"reader"}}, {b"reader": [everything]})
    users.check(Request("txn", "app", 0, b"", 1), READ, b"b", end)


def grant_read(end):
    users = Users(roles={b"reader": []})
    content = message((1, b"reader"), (2, message((2, b"b"), (3, end))))
    users.apply(Request("role grant permission", "", 0, content))
    return users.roles[b"reader"]


@pytest.mark.parametrize("action", [check_read, grant_read])
@pytest.mark.parametrize("end", EMPTY_ENDS)
def test_empty_range_is_unsupported(action, end):
    with pytest.raises(UnsupportedRequest, match="range"):
        action(end)


@pytest.mark.parametrize("end", OTHER_ENDS)
def test_single_key_and_ordinary_ranges_are_supported(end):
    check_read(end)
    assert grant_read(end) == [StoredPermission(b"b", end, READ)]
