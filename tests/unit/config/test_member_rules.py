"""The number of members, and the names that new members can get."""

from dataclasses import replace
from inspect import unwrap
from pathlib import Path

import pytest

from etcdops.cli.tasks import members
from etcdops.config.edit_config import Draft
from etcdops.config.load import ConfigError, load_config
from etcdops.config.member_rules import MAX_MEMBERS, next_name
from etcdops.errors import UsageError
from etcdops.host_results import HostResults
from etcdops.remote.hosts import preflight
from etcdops.remote.hosts.preflight.cross_host import named_after_other_host
from etcdops.remote.runs.run import Run
from etcdops.tasks.init.adapt_config import with_hosts
from etcdops.tasks.members import member_list
from tests.support.builders.cluster_state import config, fresh, member, serving, view

A, B, C, D = (f"192.0.2.{number}" for number in (11, 12, 14, 15))
USUAL = {"etcd01": A, "etcd02": B}
BY_ADDRESS = {A: A, B: B}
SWAPPED = {"etcd01": A, C: D, D: C}


def write(directory: Path, addresses: dict[str, str]) -> Path:
    lines = [f"  - {{name: {name}, address: {at}}}\n" for name, at in addresses.items()]
    path = directory / "config.yaml"
    path.write_text(
        f"cluster: {{name: a, version: 3.6.16}}\nmembers:\n{''.join(lines)}"
    )
    return path


class Planned(Exception):
    """Carries the new member out of a task that is about to contact the hosts."""


@pytest.fixture
def new_member(tmp_path: Path, monkeypatch):
    """A function that runs a task until it has chosen its member's name and address."""

    def survey(run: Run, name: str) -> None:
        raise Planned(name, run.config.member(name).address)

    def run_task(addresses: dict[str, str], task, *words: str, **flags: str):
        with pytest.raises(Planned) as planned:
            unwrap(task.body)(Run(write(tmp_path, addresses)), *words, **flags)
        return planned.value.args

    monkeypatch.setattr(member_list, "survey_cluster", survey)
    monkeypatch.setattr(
        "etcdops.tasks.members.replace.last_copy.refuse_if_last_copy", lambda *_: None
    )
    return run_task


@pytest.mark.parametrize(
    ("addresses", "task", "words", "expected"),
    [
        (USUAL, members.add_member, [C], ("etcd03", C)),
        (USUAL, members.add_member, ["etcd04", C], ("etcd04", C)),
        (USUAL, members.add_member, [C, f"ops@{C}"], (C, C)),
        (BY_ADDRESS, members.add_member, [D], (D, D)),
        (BY_ADDRESS, members.add_member, [B], (B, B)),
        (SWAPPED, members.add_member, [C], (C, D)),
        (SWAPPED, members.add_member, [C, D], (C, D)),
        (USUAL, members.replace_member, ["etcd02", C], ("etcd02", C)),
        (BY_ADDRESS, members.replace_member, [B], (B, B)),
        (BY_ADDRESS, members.replace_member, [B, D], (D, D)),
        (SWAPPED, members.replace_member, [C], (C, D)),
        (SWAPPED, members.replace_member, [C, f"etcd05,{D}"], ("etcd05", D)),
    ],
)
def test_new_member_gets_a_fitting_name(new_member, addresses, task, words, expected):
    assert new_member(addresses, task, *words) == expected


@pytest.mark.parametrize(
    ("task", "words"),
    [
        (members.add_member, [C, D]),
        (members.add_member, [f"ops@{C}", f"ops@{D}"]),
        (members.add_member, [f"{C},{D}"]),
        (members.add_member, [C, f"{D},192.0.2.16"]),
        (members.add_member, ["2001:db8::1", "2001:db8::2"]),
        (members.add_member, [C, "db5.example.net"]),
        (members.replace_member, ["etcd02", f"{C},{D}"]),
    ],
)
def test_several_hosts_are_a_usage_error(new_member, task, words):
    with pytest.raises(UsageError) as error:
        new_member(USUAL, task, *words)
    assert "one member at a time" in error.value.hint


def test_replacement_cannot_be_named_after_another_host(new_member):
    with pytest.raises(UsageError, match="cannot be the name"):
        new_member(USUAL, members.replace_member, "etcd02", with_=C)


def test_hint_renames_the_member_that_has_the_new_address_as_its_name(new_member):
    addresses = {"etcd01": A, C: D}
    with pytest.raises(UsageError) as error:
        new_member(addresses, members.add_member, "etcd04", C)
    assert f"`inv replace-member {C} NAME {D}`" in error.value.hint
    assert new_member(addresses, members.replace_member, C, f"m5,{D}") == ("m5", D)


def test_stored_misleading_name_selects_the_member_that_messages_show(tmp_path):
    stored = load_config(write(tmp_path, SWAPPED))
    assert stored.selected_names(f"{C},{A}") == [C, "etcd01"]


def test_members_that_move_to_new_hosts_leave_the_old_addresses_behind(tmp_path):
    draft = with_hosts(Draft.read(write(tmp_path, BY_ADDRESS)), [C, "2001:db8::1"])
    assert draft.valid_config.names == [C, "etcd01"]


@pytest.mark.parametrize(
    ("name", "known", "listed_at", "is_refused"),
    [
        (C, {}, "", True),
        (C, {}, C, True),  # the member's old host
        (C, {}, D, False),  # it already has that name
        (C, {"addresses": frozenset({C, D})}, "", False),
        (D, {}, "", False),
    ],
)
def test_name_from_a_manual_edit_is_checked(name, known, listed_at, is_refused):
    edited = config(members=("etcd01", {"name": name, "address": D}))
    facts = {
        name: replace(
            fresh("etcd01"), name=name, **{"addresses": frozenset({D}), **known}
        )
    }
    if listed_at:
        listed = replace(
            member("etcd02"), name=name, peer_urls=(f"https://{listed_at}:2380",)
        )
        facts["etcd01"] = serving(
            "etcd01", view=view("etcd01", members=(member("etcd01"), listed))
        )
    assert len([*named_after_other_host(edited, facts)]) == is_refused


def test_number_of_members_is_limited(tmp_path, new_member):
    full = {f"m{number}": f"192.0.2.{100 + number}" for number in range(MAX_MEMBERS)}
    with pytest.raises(ConfigError, match="at most 32 members"):
        load_config(write(tmp_path, full | {"more": C}))
    with pytest.raises(UsageError, match="at most 32 members"):
        new_member(full, members.add_member, C)
    assert new_member(full, members.replace_member, "m1", C) == ("m1", C)


@pytest.mark.parametrize(
    ("names", "expected"),
    [
        (["etcd01", "etcd02", "etcd03"], "etcd04"),
        (["etcd09"], "etcd10"),
        (["dc1-node9"], "dc1-node10"),
        (["etcd03", "etcd04", "etcd02"], "etcd05"),
        ([A], D),
        (["ip-192-0-2-11"], "ip-192-0-2-15"),
    ],
)
def test_next_name_continues_the_pattern(names, expected):
    assert next_name(names, D) == expected


@pytest.mark.parametrize(
    ("names", "address"), [(["etcd01", "frankfurt"], D), ([A], "2001:db8::1")]
)
def test_name_is_required_if_there_is_no_pattern_to_continue(names, address):
    with pytest.raises(UsageError, match="needs a name"):
        next_name(names, address)


def test_only_a_restore_accepts_the_name_of_a_lost_host():
    moved = config(members=({"name": C, "address": D},))
    facts = HostResults({C: replace(fresh("etcd01"), name=C, addresses=frozenset({D}))})
    kind = "name-of-other-host"
    assert kind in {reason.kind for reason in preflight.for_deploy(moved, facts)}
    assert kind not in {reason.kind for reason in preflight.for_restore(moved, facts)}
