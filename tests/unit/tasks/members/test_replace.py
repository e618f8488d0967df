"""Refusals of replace-member and add-member, and finding the member to replace."""

from types import SimpleNamespace
from typing import Any
from unittest.mock import ANY, Mock, call

import pytest

from etcdops.errors import Refused, Unreachable, UsageError
from etcdops.formats.etcd.etcdctl_output import ClusterMember
from etcdops.formats.etcd.releases import needs_all_voters_to_add_member
from etcdops.host_results import HostResults
from etcdops.remote.firewall.ports import RuleChanges
from etcdops.remote.hosts.facts import HostFacts
from etcdops.remote.hosts.restart_state import RestartState
from etcdops.remote.runs.steps import Step, run_steps
from etcdops.tasks.members import add, replace
from tests.support.builders.cluster_state import (
    config,
    fresh,
    member,
    serving,
    three,
    unstarted,
    view,
)
from tests.support.builders.runs import build_run
from tests.support.fakes.fleet import PresetFleet

REST = [member(f"etcd0{number}") for number in (1, 2, 3, 5)]  # etcd04 is being replaced


@pytest.mark.parametrize(
    ("version", "expected"),
    [
        ("3.4.43", True),
        ("3.5.29", True),
        ("3.5.30", False),
        ("3.6.10", True),
        ("3.6.11", False),
        ("3.7.3", False),
    ],
)
def test_older_releases_need_all_voters_to_add_a_member(
    version: str, expected: bool
) -> None:
    assert needs_all_voters_to_add_member(version) == expected


@pytest.mark.parametrize(
    ("version", "healthy", "is_refused"),
    [
        ("3.5.16", {1, 2, 3}, True),
        ("3.5.16", {1, 2, 3, 5}, False),
        ("3.5.30", {1, 2, 3}, False),
    ],
)
def test_older_releases_refuse_if_a_second_member_is_down(
    version: str, healthy: set[int], is_refused: bool
) -> None:
    facts = {"etcd01": serving("etcd01", executable=f"/opt/etcd/{version}/etcd")}
    survey = SimpleNamespace(facts=facts, healthy_ids=healthy)
    join: Any = SimpleNamespace(others=["etcd01"], survey=survey)
    if not is_refused:
        replace._refuse_if_others_are_down(join, REST)
        return
    words = r"etcd 3\.5\.16 cannot add a member while another is down: etcd05"
    with pytest.raises(Refused, match=words) as caught:
        replace._refuse_if_others_are_down(join, REST)
    assert caught.value.hint.endswith("`inv status`")
    assert caught.value.kind == "other-member-down"


@pytest.mark.parametrize(
    ("more", "is_refused"),
    [
        ({"peer_address": "192.0.2.11"}, True),
        ({"listen": ["10.1.0.11"]}, True),
        ({"listen": ["0.0.0.0"]}, False),
    ],
)
def test_replacement_host_cannot_inherit_extra_addresses(
    monkeypatch: pytest.MonkeyPatch, more: dict[str, Any], is_refused: bool
) -> None:
    asked = config(members=({"name": "etcd01", "address": "192.0.2.11", **more},))
    run = build_run(config=asked)
    monkeypatch.setattr(
        replace.edit_config, "replace_member", lambda config, old, new: None
    )
    words = "has several addresses" if is_refused else "it is the only member"
    with pytest.raises(Refused, match=words):
        replace.replace_member(run, "etcd01", "", "192.0.2.99", "")


def test_a_new_member_needs_a_peer_address_if_the_others_have_one() -> None:
    asked = config(
        members=(
            {"name": "etcd01", "address": "192.0.2.11", "peer_address": "10.1.0.11"},
        )
    )
    run = build_run(config=asked)
    with pytest.raises(UsageError, match="etcd02 needs one too"):
        add.add_member(run, "etcd02", "192.0.2.12", "")


URL = "https://192.0.2.14:2380"
OLD = ("etcd03", "https://192.0.2.13:2580")
ELSEWHERE = ("etcd03", URL)
THERE = frozenset({"127.0.0.1", "192.0.2.14"})
LOST = (member("etcd01"), member("etcd02"))


@pytest.mark.parametrize(
    ("third", "new", "fact", "leaves"),
    [
        ((member("etcd03"),), ("etcd04", URL), fresh("etcd04"), True),
        ((unstarted("etcd03"),), ("etcd04", URL), fresh("etcd04"), True),
        ((), ("etcd04", URL), fresh("etcd04"), False),
        ((member("etcd04", learner=True),), ("etcd04", URL), fresh("etcd04"), False),
        # The replacement is on the same host, without the old data.
        ((member("etcd03"),), OLD, fresh("etcd03"), True),
        (
            (member("etcd03"),),
            OLD,
            serving("etcd03", view=view("etcd03", healthy=False)),
            True,
        ),
        ((member("etcd03"),), OLD, serving("etcd03"), False),  # already replaced
        ((member("etcd03", learner=True),), OLD, fresh("etcd03"), False),
        ((unstarted("etcd03", learner=True),), OLD, fresh("etcd03"), False),
        # The replacement is on a different host.
        ((member("etcd03"),), ELSEWHERE, fresh("etcd03"), True),
        ((member("etcd03", peer_urls=(URL,)),), ELSEWHERE, fresh("etcd03"), False),
        ((unstarted("etcd03", peer_urls=(URL,)),), ELSEWHERE, fresh("etcd03"), False),
        # The member was lost again on its new host.
        (
            (member("etcd03", peer_urls=(URL,)),),
            ELSEWHERE,
            fresh("etcd03", addresses=THERE),
            True,
        ),
        (
            (member("etcd03", peer_urls=(URL,)),),
            ELSEWHERE,
            serving("etcd03", addresses=THERE),
            False,
        ),
    ],
)
def test_member_to_replace_is_found(
    third: tuple[ClusterMember, ...],
    new: tuple[str, str],
    fact: HostFacts,
    leaves: bool,
) -> None:
    assert replace.find_replaced((*LOST, *third), OLD, new, fact) == (
        third[0] if leaves else None
    )


def test_serving_member_is_replaced_if_its_data_has_to_move() -> None:
    members = (*LOST, member("etcd03"))
    fact = serving("etcd03")
    found = replace.find_replaced(members, OLD, OLD, fact, to_other_dir=True)
    assert found == members[2]


@pytest.mark.parametrize(
    ("known", "is_removed"),
    [
        ({}, False),
        ({"misplaced_data": "/srv/old"}, True),
        ({"wal_path": "/mnt/old"}, True),
        ({"data": "files"}, True),
        ({"next_start": RestartState(lost=("database",))}, True),
    ],
    ids=["intact", "new data_dir", "new wal_dir", "missing WAL", "deleted database"],
)
def test_serving_member_is_removed_only_if_its_data_is_misplaced_or_lost(
    monkeypatch: pytest.MonkeyPatch, known: dict[str, Any], is_removed: bool
) -> None:
    facts = three(serving, serving("etcd03", **known))
    run = build_run(fleet=PresetFleet(facts))
    monkeypatch.setattr(replace.Join, "plan", Mock())
    third = run.config.member("etcd03")
    plan = replace._plan(run, run, third, third, None)
    assert plan.listed == (member("etcd03") if is_removed else None)


@pytest.mark.parametrize(
    ("new", "is_listed", "can_issue", "keeps_keys"),
    [
        ("etcd03", False, True, False),
        ("etcd03", True, True, True),
        ("etcd03", False, False, True),
        ("etcd04", True, False, False),
    ],
)
def test_old_keys_are_kept_only_under_the_same_name(
    monkeypatch: pytest.MonkeyPatch,
    new: str,
    is_listed: bool,
    can_issue: bool,
    keeps_keys: bool,
) -> None:
    join = Mock(entry=Mock(listed=member(new) if is_listed else None))
    join.name = new
    monkeypatch.setattr(replace.revoke_member, "can_issue", {join.run: can_issue}.pop)
    plan = replace.Replacement(build_run(), config().member("etcd03"), None, None, join)
    assert plan.keeps_keys == keeps_keys


@pytest.mark.parametrize("has_joined", [False, True])
@pytest.mark.parametrize("listed", [None, member("etcd03")])
def test_replacement_is_done_once_both_members_have_changed(
    listed: ClusterMember | None, has_joined: bool
) -> None:
    plan = replace.Replacement(
        build_run(), Mock(), listed, None, Mock(is_done=has_joined)
    )
    assert plan.is_done == (has_joined and not listed)


@pytest.mark.parametrize(
    ("old_host", "expected"),
    [
        (None, ["warn_not_cleaned"]),
        (fresh("etcd03"), ["skip_reason", "clean"]),
        (fresh("etcd03", identity={"member_id": "1a"}), []),
    ],
    ids=["unreachable", "without an identity", "another member's"],
)
def test_old_host_is_inspected_again_before_it_is_cleaned(
    monkeypatch: pytest.MonkeyPatch, old_host: HostFacts | None, expected: list[str]
) -> None:
    survey = Mock(facts={"etcd04": fresh("etcd04")}, members=[member("etcd26")])
    join, run = Mock(survey=survey), build_run(fleet=Mock())
    join.name = "etcd04"
    error = Unreachable("no answer")
    run.fleet.try_all.return_value = HostResults({"etcd03": old_host or error})
    clean_host = Mock(**{"skip_reason.return_value": ""})
    monkeypatch.setattr(replace, "clean_host", clean_host)
    replace.Replacement(run, config().member("etcd03"), None, None, join).clean()
    run.fleet.try_all.assert_called_once_with(replace.read_facts, ["etcd03"])
    args = {
        "warn_not_cleaned": (run, "etcd03 at 192.0.2.13", error),
        "skip_reason": (join.run.config, old_host),
        "clean": (run, "etcd03", old_host),
    }
    assert clean_host.mock_calls == [(name, args[name], {}) for name in expected]


REPLACEMENTS = {
    "same name and host": (
        {},
        "open record download leave close revoke reissue join",
    ),
    "keys are kept": (
        {"keeps_keys": True},
        "open issue download leave close join",
    ),
    "already removed": (
        {"listed": None},
        "open record download close revoke reissue join",
    ),
    "new name and host": (
        {"name": "etcd04", "address": "192.0.2.14"},
        "open record issue download leave close revoke close_all clean join",
    ),
    "old host is unreachable": (
        {"address": "192.0.2.14", "host": None},
        "open download leave close revoke reissue join clean",
    ),
    "old address points to another member": (
        {"address": "192.0.2.14", "skip_reason": "in use"},
        "open record download leave close revoke reissue clean join",
    ),
}


@pytest.mark.parametrize(("facts", "order"), REPLACEMENTS.values(), ids=REPLACEMENTS)
def test_keys_are_revoked_and_the_old_host_cleaned_in_order(
    monkeypatch: pytest.MonkeyPatch, facts: dict[str, Any], order: str
) -> None:
    old = config().member("etcd03")
    host = facts.get("host", fresh("etcd03"))
    listed = facts.get("listed", member("etcd03"))
    done, old_run = Mock(), Mock()

    def step(name: str):
        action = getattr(done, name)
        return lambda *args, **kwargs: Step([], lambda: action(*args, **kwargs))

    def steps(name: str):
        return lambda *args: [step(name)(*args)]

    join = Mock(
        certificates=step("issue"), download=step("download"), steps=steps("join")
    )
    join.name = facts.get("name", old.name)
    join.member.address = facts.get("address", old.address)
    monkeypatch.setattr(replace, "leave_steps", steps("leave"))
    monkeypatch.setattr(replace.revoke_member, "steps", steps("revoke"))
    monkeypatch.setattr(replace.revoke_member, "record_other_copies", done.record)
    monkeypatch.setattr(replace.ports, "remove_all_rules", step("close_all"))
    for name, value in {
        "keeps_keys": facts.get("keeps_keys", False),
        "cleanup_skip_reason": lambda _, fact: fact.name and facts.get("skip_reason"),
        "clean": done.clean,
    }.items():
        monkeypatch.setattr(replace.Replacement, name, value)
    plan = replace.Replacement(old_run, old, listed, host, join)
    run_steps(plan.steps(RuleChanges(step("open")(), step("close")())))
    run = join.run
    run.note_dependents.assert_called_once_with([join.name])
    calls = {
        "record": call.record(run, [host]),
        "issue": call.issue(replaces_keys=False),
        "reissue": call.issue(replaces_keys=True),
        "leave": call.leave(run, old_run, join.survey, listed, "etcd03", host),
        "revoke": call.revoke(run, "etcd03", join.other_hosts, host),
        "close_all": call.close_all(old_run, "etcd03"),
        "join": call.join(ANY),
    }
    assert done.mock_calls == [
        calls.get(name, (name, (), {})) for name in order.split()
    ]
