"""Changes that move-member makes to the member list."""

from pathlib import Path
from unittest.mock import MagicMock, Mock

import pytest

from etcdops import paths
from etcdops.errors import Refused
from etcdops.host_results import HostResults
from etcdops.remote.hosts.facts import HostFacts
from etcdops.remote.runs.run import Run
from etcdops.tasks.members import move
from etcdops.tasks.members.move import Move
from tests.support.builders.cluster_state import (
    NAMES,
    address,
    config,
    member,
    serving,
    three,
    view,
)

OLD, NEW = address("etcd02"), address("etcd03")
SWAPPED = config(
    members=(
        "etcd01",
        {"name": "etcd02", "address": NEW},
        {"name": "etcd03", "address": OLD},
    ),
    uniform=True,  # peer URLs collide only if the members use the same port
)
MEMBERS = tuple(
    member(name, peer_urls=(f"https://{address(name)}:2380",)) for name in NAMES
)


def at(name: str, where: str = "") -> HostFacts:
    addresses = frozenset({"127.0.0.1", where or address(name)})
    return serving(name, addresses=addresses, view=view(name, members=MEMBERS))


def plan(facts: HostResults[HostFacts]) -> Move:
    run, moved = Run(Path("config.yaml")), SWAPPED.member("etcd02")
    run.config = SWAPPED
    found = move._find_listed(run, moved, facts)
    return Move(run, moved, facts, *found, None)


def test_members_can_swap_addresses() -> None:
    """etcd rejects a URL that is in use, so its current owner releases it first."""
    facts = three(at, at("etcd02", NEW), at("etcd03", OLD))
    assert plan(facts).updates(MEMBERS) == [
        (3, f"https://{OLD}:1"),
        (2, f"https://{NEW}:2380"),
    ]
    assert plan(facts).updates(MEMBERS[:2]) == [(2, f"https://{NEW}:2380")]


def test_the_address_of_a_member_that_has_not_moved_is_refused() -> None:
    facts = three(at, at("etcd02", NEW))
    with pytest.raises(Refused, match=f"{NEW} is the address of member etcd03"):
        plan(facts)


def test_replacing_a_certificate_that_clients_need_is_confirmed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    installed = Mock(path=paths.SERVER, locks_out=True)
    monkeypatch.setattr(
        move.host_changes, "find_unmanaged_files", lambda *_: [installed]
    )
    monkeypatch.setattr(move, "ports", MagicMock())
    monkeypatch.setattr(Move, "steps", lambda _: [Mock(lines=["restart"])])
    with pytest.raises(Refused, match=f"This replaces {paths.SERVER}"):
        move._move(plan(three(at, at("etcd02", NEW), at("etcd03", OLD))))


def test_firewall_opens_before_the_move_and_closes_after_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    allow, restart, deny = (Mock(lines=[line]) for line in ("allow", "restart", "deny"))
    rules = move.ports.RuleChanges(allow, deny)
    execute = Mock()
    monkeypatch.setattr(move.ports, "check_and_plan", lambda *_, **__: rules)
    monkeypatch.setattr(move, "host_changes", MagicMock())
    monkeypatch.setattr(move, "client_access", MagicMock())
    monkeypatch.setattr(move, "execute_plan", execute)
    monkeypatch.setattr(Move, "steps", lambda _: [restart])
    monkeypatch.setattr(Move, "systemctl_verb", "restart")
    monkeypatch.setattr(Move, "wanted", None)
    move._move(plan(three(at, at("etcd02", NEW), at("etcd03", OLD))))
    assert execute.call_args.args[1] == [allow, restart, deny]
