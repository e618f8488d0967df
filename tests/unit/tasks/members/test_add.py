"""Naming a new member when add-member is given only an address."""

from __future__ import annotations

import pytest

from etcdops.errors import UsageError
from etcdops.tasks.members.add import next_name


@pytest.mark.parametrize(
    ("names", "expected"),
    [
        (["etcd01", "etcd02", "etcd03"], "etcd04"),
        (["etcd09"], "etcd10"),
        (["dc1-node9"], "dc1-node10"),
        (["etcd03", "etcd04", "etcd02"], "etcd05"),
    ],
)
def test_next_name_continues_the_numbering(names, expected):
    assert next_name(names) == expected


def test_name_is_required_if_the_last_member_has_no_number():
    with pytest.raises(UsageError, match="needs a name"):
        next_name(["etcd01", "frankfurt"])
