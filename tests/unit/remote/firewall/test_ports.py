"""When firewall rules are removed, and from which hosts."""

from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from etcdops.errors import HostError, Unreachable
from etcdops.host_results import HostResults
from etcdops.remote.firewall import ports
from etcdops.remote.firewall.ports import RULES_PENDING, RuleChanges
from etcdops.remote.firewall.rules import RuleCommands
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step
from tests.support.builders.cluster_state import NAMES, config, fresh, member, serving
from tests.support.fakes.fleet import FakeFleet
from tests.unit.remote.firewall.samples import keeping

REMOVAL = "close 1 &&\nclose 2"


class Hosts:
    """Hosts where only etcd01 needs a new rule and only etcd02 has obsolete ones.

    Attributes:
        log: The commands that succeeded, and the port tests.
        failing: The command that fails.
        firewalls: What each host reports about its firewall.
    """

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.log: list[tuple[object, ...]] = []
        self.failing = ""
        self.firewalls = {name: Mock() for name in NAMES}
        self.run = Run(Path("config.yaml"), Mock(), _fleet=FakeFleet(self._host))
        self.run.config = keeping(config())
        monkeypatch.setattr(ports, "read_firewalls", self._read)
        monkeypatch.setattr(ports, "pending_commands", self._pending)
        monkeypatch.setattr(ports.rules_in_use, "find", lambda *_: [])
        for name in ("check", "require_open"):
            monkeypatch.setattr(
                ports, name, lambda *args, name=name: self.log.append((name, *args))
            )

    def _host(self, name: str) -> SimpleNamespace:
        def run(script: str) -> None:
            command, _, last = script.rpartition(" &&\n")
            assert last == "sync -f /etc"
            if command == self.failing:
                raise HostError("failed", host=name)
            self.log.append((name, command))

        return SimpleNamespace(name=name, run=run)

    def _read(self, run: Run, names: list[str]) -> HostResults:
        assert run is self.run
        return HostResults({name: self.firewalls[name] for name in names})

    def _pending(self, config, name, firewall, resolved) -> RuleCommands:
        host = self.firewalls[name]
        assert (config, firewall) == (self.run.config, host.firewall)
        assert resolved is host.resolved
        return {
            "etcd01": RuleCommands(add=["open"]),
            "etcd02": RuleCommands(remove=["close 1", "close 2"]),
        }.get(name, RuleCommands())


@pytest.fixture
def hosts(monkeypatch: pytest.MonkeyPatch) -> Hosts:
    return Hosts(monkeypatch)


@pytest.mark.parametrize(
    ("listed", "changed", "removes"),
    [
        (NAMES, None, True),
        ((*NAMES, "etcd04"), None, False),
        ((*NAMES, "etcd04"), member("etcd04"), True),
        ((*NAMES, "etcd04"), member("etcd03"), False),
    ],
)
def test_rules_are_only_added_while_a_member_has_an_unknown_address(
    listed: tuple[str, ...], changed, removes: bool
) -> None:
    changes = RuleChanges(Step(["add"], Mock()), Step(["remove"], Mock()))
    safe = changes.without_unsafe_removals(config(), map(member, listed), changed)
    assert safe == (changes if removes else RuleChanges(changes.add))


@pytest.mark.parametrize("is_new", [False, True])
@pytest.mark.parametrize("failing", ["", "open", REMOVAL])
def test_restore_removes_old_rules_only_after_adding_the_new_ones(
    hosts: Hosts, is_new: bool, failing: str
) -> None:
    hosts.failing = failing
    facts = {
        "etcd01": serving("etcd01"),
        "etcd02": (fresh if is_new else serving)("etcd02"),
    }
    rules = ports.for_restore(hosts.run, facts)
    assert rules.add.lines == ["etcd01  open"]
    assert rules.remove.lines == ["etcd02  close 1", "etcd02  close 2"]
    rules.add.do()
    rules.remove.do()
    assert hosts.log == [
        *[("check", hosts.run, facts)] * is_new,
        *[("etcd01", "open")] * (failing != "open"),
        *[("require_open", hosts.run, facts, "", ports.ONLY_RULES_ADDED)] * is_new,
        *[("etcd02", REMOVAL)] * (not failing),
    ]
    assert hosts.run.left_to_do == ([RULES_PENDING] if failing else [])


@pytest.mark.parametrize("is_readable", [False, True])
def test_restore_retests_a_new_host_whose_firewall_is_unreadable(
    hosts: Hosts, is_readable: bool
) -> None:
    if not is_readable:
        hosts.firewalls["etcd03"] = Unreachable("no route")
    rules = ports.for_restore(hosts.run, {"etcd03": fresh("etcd03")})
    rules.add.do()
    rules.remove.do()
    tests = ["check"] if is_readable else ["check", "require_open"]
    assert [entry[0] for entry in hosts.log] == tests
    hosts.run.ui.step.assert_not_called()


@pytest.mark.parametrize("failing", ["", REMOVAL])
def test_departing_member_loses_all_rules_or_causes_a_warning(
    hosts: Hosts, failing: str
) -> None:
    hosts.failing = failing
    commands = hosts.firewalls["etcd03"].firewall.commands
    commands.return_value = RuleCommands(["open"], ["close 1", "close 2"])
    ports.remove_all_rules(hosts.run, "etcd03").do()
    commands.assert_called_once_with([])
    assert hosts.log == ([] if failing else [("etcd03", REMOVAL)])
    assert hosts.run.ui.warn.called is bool(failing)


@pytest.mark.parametrize("host", [Unreachable("no route"), Mock(firewall=None)])
def test_no_rule_is_removed_without_a_readable_firewall(hosts: Hosts, host) -> None:
    hosts.firewalls["etcd03"] = host
    assert ports.remove_all_rules(hosts.run, "etcd03") is ports.EMPTY_STEP


def test_no_rule_is_removed_if_the_firewall_is_unmanaged(hosts: Hosts) -> None:
    hosts.run.config = config()
    assert ports.remove_all_rules(hosts.run, "etcd02") is ports.EMPTY_STEP
    assert not ports.for_restore(hosts.run, {"etcd02": serving("etcd02")}).remove.lines
