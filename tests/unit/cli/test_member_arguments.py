"""Every task that takes a member accepts its address or ID as well as its name."""

from dataclasses import replace
from inspect import signature, unwrap
from typing import Any
from unittest.mock import Mock

import pytest

from etcdops.cli.tasks import members, ns, space
from etcdops.errors import OpsError, Unreachable, UsageError
from etcdops.host_results import HostResults
from etcdops.remote.cluster import member_ids
from etcdops.remote.hosts.facts import HostFacts
from etcdops.remote.runs.run import Run
from tests.support.builders.cluster_state import (
    address,
    config,
    identity,
    member,
    serving,
    silent,
    unstarted,
    view,
)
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


def test_parameters_called_member_accept_ids() -> None:
    for name in ns.task_names:
        task = ns[name]
        parameters = signature(task.body).parameters
        declared = {*task.spec.member_arguments}
        assert {"member", "from_member"} & {*parameters} <= declared <= {*parameters}


ID = "d6414a7c7c550d2"  # without its leading zero
LISTED = member("etcd02", id=int(ID, 16))
STOPPED = serving(
    "etcd02", view=silent(), identity={**identity("etcd02"), "member_id": ID}
)


def resolve(
    monkeypatch: pytest.MonkeyPatch, words: str, **hosts: HostFacts | OpsError
) -> str:
    fleet = Mock(try_all=lambda _: HostResults(hosts))
    monkeypatch.setattr(Run, "connect", lambda run: fleet)
    return member_ids.resolve(build_run(), words)


def listing(*entries: Any, **known: Any) -> HostFacts:
    return serving(
        "etcd01",
        view=replace(view("etcd01"), members=(member("etcd01"), *entries), **known),
    )


@pytest.mark.parametrize("word", [ID, f"0{ID}"])
@pytest.mark.parametrize("entry", [LISTED, unstarted("etcd02", id=LISTED.id)])
def test_id_of_a_dead_host_comes_from_the_member_list(
    monkeypatch: pytest.MonkeyPatch, word: str, entry: Any
) -> None:
    words = resolve(monkeypatch, f"etcd03,{word}", etcd01=listing(entry))
    assert words == "etcd03,etcd02"


def test_id_in_a_stopped_cluster_comes_from_its_host(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    assert resolve(monkeypatch, ID, etcd02=STOPPED) == "etcd02"


def test_id_of_a_replaced_member_does_not_select_its_successor(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    current = listing(member("etcd02"))
    assert resolve(monkeypatch, ID, etcd01=current, etcd02=STOPPED) == ID
    stale = listing(LISTED, healthy=False)
    with pytest.raises(OpsError, match=r"no member has a quorum; .*timed out"):
        resolve(monkeypatch, ID, etcd01=stale, etcd02=Unreachable("timed out"))


@pytest.mark.parametrize("word", ["etcd02", "db1", address("etcd02"), "all"])
def test_other_words_need_no_host(monkeypatch: pytest.MonkeyPatch, word: str) -> None:
    monkeypatch.delattr(Run, "connect")
    assert member_ids.resolve(build_run(), word) == word
