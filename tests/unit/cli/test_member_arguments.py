"""Every task that takes a member accepts its address as well as its name."""

from __future__ import annotations

from inspect import unwrap
from typing import Any
from unittest.mock import Mock

import pytest

from etcdops.cli.tasks import members, space
from etcdops.errors import UsageError
from tests.support.builders.cluster_state import address, config
from tests.support.builders.runs import build_run

TASKS = {
    "members.add.add_member": members.add_member,
    "members.move.move_member": members.move_member,
    "members.move_leader.move_leader": members.move_leader,
    "members.replace.replace_member": members.replace_member,
    "space.defrag.defrag": space.defrag,
}


@pytest.mark.parametrize("word", ["etcd02", address("etcd02")])
@pytest.mark.parametrize(("function", "task"), TASKS.items(), ids=TASKS)
def test_member_may_be_given_by_name_or_address(
    monkeypatch: pytest.MonkeyPatch, function: str, task: Any, word: str
) -> None:
    implementation = Mock()
    monkeypatch.setattr(f"etcdops.tasks.{function}", implementation)
    unwrap(task.body)(build_run(), word)
    assert implementation.call_args.args[1] == "etcd02"


def test_list_of_members_may_mix_names_and_addresses() -> None:
    words = f"etcd03, {address('etcd02')}"
    assert config().selected_names(words) == ["etcd03", "etcd02"]


def test_hint_for_a_new_name_resolves_the_address_of_the_old_member() -> None:
    old = address("etcd02")
    with pytest.raises(UsageError) as caught:
        unwrap(members.replace_member.body)(build_run(), old, "etcd04")
    assert f"`inv replace-member etcd02 etcd04 {old}`" in caught.value.hint
