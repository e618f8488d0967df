"""Hosts and an etcd cluster in memory, on which whole tasks run in milliseconds.

Only the functions that reach a host are replaced, so a test can assert the state in
which a task leaves the hosts and the member list:

    etcd.deploy()
    etcd.configure(settings={"log-level": "warn"})
    deploy(etcd.run())
    assert etcd["etcd02"].facts.running["ETCD_LOG_LEVEL"] == "warn"

The host scripts do not run here; ``fake_hosts`` and the lab tests cover those.
"""

import copy
import io
import itertools
import json
import re
import shutil
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cache
from ipaddress import ip_address, ip_network
from pathlib import Path
from types import SimpleNamespace
from typing import Any, ClassVar

import pytest
from ruamel.yaml import YAML

from etcdops import host_scripts, paths
from etcdops.config.settings import Config, Member
from etcdops.errors import HostError, OpsError, Refused, Unreachable
from etcdops.formats.etcd import messages
from etcdops.formats.etcd.etcdctl_output import ClusterMember, View, parse_object
from etcdops.formats.etcd.quorum_and_leader import quorum
from etcdops.formats.etcd.restore_state import NO_RESTORE, RestoreState
from etcdops.formats.etcd.runtime import Runtime
from etcdops.formats.etcd.why_down import ServiceFacts
from etcdops.host_results import HostResults
from etcdops.host_scripts import HostScript
from etcdops.recovery.lost_writes import rollback
from etcdops.remote.cluster import compare_data, query_members
from etcdops.remote.firewall import host_ports
from etcdops.remote.firewall.rules import Allowance, Firewall, Rule, RuleCommands
from etcdops.remote.hosts import apply, effective_settings, facts, resources
from etcdops.remote.hosts.facts import HostFacts
from etcdops.remote.hosts.release_archives import ReleaseArchives
from etcdops.remote.hosts.script_report import Report, parse_conf
from etcdops.remote.runs import run as run_module
from etcdops.remote.runs.client_impact import Effect
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import CommandResult
from etcdops.task_spec import TaskSpec
from etcdops.tasks.deploy import reboot
from etcdops.tasks.deploy.deploy import deploy
from etcdops.tasks.members.clean_host import facts_after
from tests.support.builders import cluster_state
from tests.support.builders.cluster_state import NAMES, address
from tests.support.fakes.fleet import FakeFleet

CERTIFICATE = re.compile(r"-----BEGIN CERT.*?END CERTIFICATE-----\n", re.DOTALL)


@dataclass
class RuleSet(Firewall):
    """A firewall that has only the rules of etcdops."""

    name: ClassVar[str] = "ufw"
    rules: set[Rule] = field(default_factory=set)
    is_permanent: bool = True

    def allowances(self, *, after_boot: bool) -> list[Allowance]:
        rules = self.rules if self.is_permanent or not after_boot else ()
        return [Allowance([one.source], range(one.port, one.port + 1)) for one in rules]

    def commands(self, wanted: Sequence[Rule]) -> RuleCommands:
        return RuleCommands(
            [f"allow {rule.source} {rule.port}" for rule in {*wanted} - self.rules],
            [f"deny {rule.source} {rule.port}" for rule in self.rules - {*wanted}],
        )

    def managed_rules(self) -> list[Rule]:
        return [*self.rules]

    def without_managed_rules(self) -> Firewall:
        return RuleSet()

    def for_interface(self, interface: str) -> Firewall:
        return self

    def command_to_open(self, port: int) -> str:
        return f"allow {port}"

    def admits(self, source: str, port: int) -> bool:
        return any(rule.admits(ip_network(source), port) for rule in self.rules)


@dataclass
class Machine:
    """One host. A test may change any field.

    Attributes:
        id: The member ID in its data directory, or 0.
        set_aside: The member IDs of the data that has been set aside.
        crashes_with: etcd exits if any of its variables has this value.
        rejects: etcd's validation fails if etcd.conf contains this text.
        view: A fixed response, in place of the one that follows from the cluster.
        timeouts: The timeout with which each script has last run.
        clients: The addresses of the connected clients.
        old_clients: Those that connected before the revocation list changed.
    """

    facts: HostFacts
    files: dict[str, bytes] = field(default_factory=dict)
    firewall: RuleSet = field(default_factory=RuleSet)
    id: int = 0
    data_hash: int = 1
    set_aside: list[int] = field(default_factory=list)
    is_reachable: bool = True
    is_blocked: bool = False  # by a firewall that etcdops does not manage
    blocked_port: int = 0
    hangs: bool = False
    has_crashed: bool = False
    crashes_with: str | None = None
    rejects: str | None = None
    clients: list[str] = field(default_factory=list)
    old_clients: list[str] = field(default_factory=list)
    reboot_marker: str = ""
    restore: RestoreState = NO_RESTORE
    view: View | None = None
    timeouts: dict[object, Any] = field(default_factory=dict, compare=False)

    def update(self, **known: Any) -> None:
        self.facts = replace(self.facts, **known)

    def update_unit(self, **known: Any) -> None:
        self.update(unit=replace(self.facts.unit, **known))

    def update_next_start(self, **known: Any) -> None:
        self.update(next_start=replace(self.facts.next_start, **known))

    def stop(self) -> None:
        self.update(running={}, executable="")
        self.update_unit(active="inactive", pid=0)
        self.hangs = False
        self.clients = []
        self.old_clients = []

    def lose_data(self) -> None:
        self.stop()
        self.update(data="")
        self.id = 0

    def edit(self, path: str, content: bytes) -> None:
        """Change a file by hand."""
        old = self.facts.paths[path]
        self.apply(resources.File(path, content, old.mode, old.owner))
        self._mark(path, is_ours=False)

    def _mark(self, path: str, *, is_ours: bool) -> None:
        fact = replace(self.facts.paths[path], is_ours=is_ours)
        self.update(paths={**self.facts.paths, path: fact})

    def apply(self, resource: resources.Resource) -> None:
        change = resources.Change(resource, "")
        self.facts = resources.facts_after([change], self.facts)
        match resource:
            case resources.User():
                self.update(has_user=True)
            case resources.Release(version, sha256):
                self.update(releases={**self.facts.releases, version: sha256 or "aa"})
            case resources.DataDirMount(directory):
                self.update(data_path=directory)
            case resources.WalDir(path):
                self.update(wal_path=path)
            case resources.Enabled():
                self.update_unit(enabled="enabled")
            case resources.File(path, content):
                if path == paths.REVOKED:
                    self.old_clients = [*self.clients]
                self.files[path] = content
                self._mark(path, is_ours=True)
                self.read_files()

    def read_files(self) -> None:
        def texts(*wanted: str) -> dict[str, str]:
            return {
                one: self.files[one].decode() for one in wanted if one in self.files
            }

        pairs = texts(paths.SERVER, paths.PEER, paths.CLIENT)
        self.update(
            identity=parse_object(self.files.get(paths.IDENTITY, b"").decode()),
            previous_settings=parse_object(
                self.files.get(paths.PREVIOUS_SETTINGS, b"").decode()
            ),
            unit_text=self.files.get(paths.UNIT, b"").decode(),
            revocation_list=self.files.get(paths.REVOKED, b""),
            ca_files=texts(paths.CLIENT_CA, paths.PEER_CA),
            setting_files=texts(paths.CONF, paths.UNIT, paths.GUARD),
            certificates={
                path: "".join(CERTIFICATE.findall(pem)) for path, pem in pairs.items()
            },
        )
        self.update_unit(fragment=paths.UNIT if paths.UNIT in self.files else "")


class SimulatedCluster:
    """The hosts, the member list, and a project directory for them.

    Attributes:
        history: What has happened so far, such as ``"restart etcd02"``.
        effects: The effects on clients that the runs have announced.
        after: Functions to call after an event in the history.
        scripts: The behavior of further scripts, by a fragment of their text. Each
            function gets the ``Machine`` and the arguments, and returns the output.
        probes: Functions that return a probe's result for a ``Machine``.
        etcdctl_errors: The errors with which the next changes of membership fail.
        had_outage: Whether an action has taken the quorum away.
    """

    _deployed: ClassVar[dict[str, Any]] = {}

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.path = directory / "config.yaml"
        self.pki = directory / "pki"
        self.machines: dict[str, Machine] = {}
        self.members: dict[int, ClusterMember] = {}
        self.leader = 0
        self.alarm = ""
        self.revision = 41
        self.has_release = True
        self.history: list[str] = []
        self.effects: set[Effect] = set()
        self.after: dict[str, Callable[[], object]] = {}
        self.scripts: dict[str, Callable[..., str | None]] = {}
        self.probes: dict[object, Callable[[Machine], object]] = {}
        self.etcdctl_errors: list[str] = []
        self.had_outage = False
        self._numbers = itertools.count(0x1000)
        self._settings: dict[str, Any] = {}
        self.set_members(*NAMES)
        self.configure(name="etcd-cluster", version=cluster_state.VERSION, tls=False)
        self.configure("ssh", command_timeout=6)  # a wait that times out polls less
        self._install(monkeypatch)

    def __getitem__(self, name: str) -> Machine:
        """Return the host at the usual address of the member ``name``."""
        return self._machine_at(address(name))

    def configure(self, section: str = "cluster", /, **settings: Any) -> None:
        """Change config.yaml, discarding any edits that a task has made."""
        self._settings[section] = self._settings.get(section, {}) | settings
        self.path.write_text(_to_yaml(json.dumps(self._settings)))

    def set_members(self, *members: Any) -> None:
        """Set the members in config.yaml, given as for ``cluster_state.config``."""
        keys = {"name", "address", "client_port", "peer_port", "data_dir", "wal_dir"}
        keys.update(key for one in members if isinstance(one, dict) for key in one)
        self._settings["members"] = [
            member.model_dump(include=keys, exclude_defaults=True, mode="json")
            for member in cluster_state.config(members=members).members
        ]
        self.path.write_text(_to_yaml(json.dumps(self._settings)))

    @property
    def config(self) -> Config:
        return Run(self.path).config

    def run(self, **options: Any) -> Run:
        listener = SimpleNamespace(
            announce=lambda run, effects: self.effects.update(effects),
            gateway_clients=lambda run: [],
        )
        options.setdefault("task", TaskSpec(runtimes=(Runtime,)))
        return Run(self.path, listener=listener, **options)

    def deploy(self, **settings: Any) -> None:
        """Create a serving cluster with an empty history. etcd01 is its leader."""
        self.configure(**settings)
        key = self.path.read_text()
        if key not in self._deployed:
            self.machines, self.members = {}, {}
            deploy(self.run())
            files = {
                file.relative_to(self.pki): (file.read_bytes(), file.stat().st_mode)
                for file in self.pki.rglob("*")
                if file.is_file()
            }
            self._deployed[key] = (self.machines, self.members, files)
        self.machines, self.members, files = copy.deepcopy(self._deployed[key])
        shutil.rmtree(self.pki, ignore_errors=True)
        for name, (content, mode) in files.items():
            (self.pki / name).parent.mkdir(0o700, parents=True, exist_ok=True)
            (self.pki / name).write_bytes(content)
            (self.pki / name).chmod(mode)
        self.leader = self["etcd01"].id
        self._numbers = itertools.count(0x2000)
        self.history.clear()
        self.effects.clear()

    def refuses(self, task: Callable[[], object], *kinds: str) -> Refused:
        """Assert that ``task`` is refused for these reasons, and changes no host."""
        before = copy.deepcopy((self.machines, self.members))
        with pytest.raises(Refused) as caught:
            task()
        refusal = caught.value
        assert {reason.kind for reason in refusal.reasons or [refusal]} == {*kinds}
        assert all(self.machines[at] == before[0][at] for at in before[0])
        assert self.members == before[1]
        return refusal

    def did(self, verb: str) -> list[str]:
        """Return the names in the history's events with this verb, in order."""
        events = map(str.split, self.history)
        return [name for action, name in events if action == verb]

    @property
    def serving(self) -> list[str]:
        """The names of the members that have a quorum."""
        views = {one.id: self.view_of(one) for one in self.machines.values()}
        return sorted(self.members[id_].name for id_ in views if views[id_].has_quorum)

    @property
    def voters(self) -> list[str]:
        return sorted(one.name for one in self.members.values() if one.is_voter)

    def add_learner(self, url: str) -> int:
        id_ = next(self._numbers)
        self.members[id_] = ClusterMember(id_, "", (url,), (), learner=True)
        return id_

    def start(self, machine: Machine) -> None:
        """Start etcd with the files that the host has now."""
        conf = machine.facts.conf
        machine.has_crashed = machine.crashes_with in conf.values()
        if machine.has_crashed:
            raise HostError("etcd did not start")
        if not self.members:
            for _, url in machine.facts.initial_members:
                id_ = self.add_learner(url)
                self.members[id_] = replace(self.members[id_], learner=False)
        own_url = (conf["ETCD_INITIAL_ADVERTISE_PEER_URLS"],)
        listed = {member.peer_urls: id_ for id_, member in self.members.items()}
        machine.id = machine.id or listed[own_url]
        if machine.id not in self.members:
            raise HostError("the member has been permanently removed")
        self.members[machine.id] = replace(
            self.members[machine.id],
            name=conf["ETCD_NAME"],
            client_urls=(conf["ETCD_ADVERTISE_CLIENT_URLS"],),
        )
        release = machine.facts.paths[paths.CURRENT].target
        trust = parse_conf(machine.files.get(paths.TRUST, b"").decode())
        machine.update(
            data="wal",
            running={**conf, **trust},
            executable=f"{paths.RELEASES}/{release}/etcd",
        )
        loaded = effective_settings.read([], conf, None)
        machine.update_next_start(running=loaded)
        machine.update_unit(active="active", pid=next(self._numbers))

    def _machine_at(self, at: str) -> Machine:
        if at not in self.machines:
            name = f"etcd{int(at.rpartition('.')[2]) - 10:02}"
            room = {
                directory: 8 << 30
                for member in cluster_state.config().members
                for directory in (member.wal_path, paths.DATA_DIR, paths.RELEASES)
            }
            self.machines[at] = Machine(cluster_state.fresh(name, free_space=room))
        return self.machines[at]

    def _running_voters(self) -> list[int]:
        running = {one.id for one in self.machines.values() if one.facts.is_running}
        ids = [id_ for id_, member in self.members.items() if not member.learner]
        voters = [id_ for id_ in ids if id_ in running]
        return voters if len(voters) >= quorum(len(ids)) else []

    def view_of(self, machine: Machine) -> View:
        host = machine.facts
        if machine.view:
            return machine.view
        if not host.is_running:
            return cluster_state.silent(
                is_new=not host.conf,
                lost_data=bool(host.identity) and not host.data,
                result="signal" if machine.has_crashed else "success",
            )
        if machine.hangs:
            return cluster_state.hanging()
        voters = self._running_voters()
        if self.leader not in voters:
            self.leader = next(iter(voters), 0)
        status = replace(
            cluster_state.status(version=host.running_version),
            member_id=machine.id,
            leader=self.leader,
            revision=self.revision,
            learner=self.members[machine.id].learner,
        )
        if not voters:
            service = ServiceFacts("active", runs=True, responds=True)
            return View(False, 0, status, error=messages.TIMED_OUT, service=service)
        error = self.alarm and f"Active Alarm(s): {self.alarm}"
        return View(not error, 2.0, status, (*self.members.values(),), error)

    def _record(self, verb: str, name: str) -> None:
        self.history.append(f"{verb} {name}")
        self.after.pop(self.history[-1], lambda: None)()

    def _stop(self, machine: Machine) -> None:
        had_quorum = bool(self._running_voters())
        machine.stop()
        self.had_outage |= had_quorum and not self._running_voters()

    def _install(self, monkeypatch: pytest.MonkeyPatch) -> None:
        def view(report: Report, also: Sequence[Any]) -> View:
            machine = self.machines[report["at"]]
            probed = {probe: probe.parse(report) for probe in also}
            for probe in self.probes.keys() & probed.keys():
                probed[probe] = self.probes[probe](machine)
            return replace(
                self.view_of(machine),
                probed=probed,
                restore=machine.restore,
                exports_metrics=paths.METRICS_TIMER in machine.files,
            )

        def parse_facts(name: str, report: Report, *, also: Any, **_: Any) -> HostFacts:
            host = self.machines[report["at"]].facts
            asked = {path for (path,) in report.of_kind("argument")}
            known = {path: host.paths[path] for path in host.paths if path in asked}
            return replace(host, name=name, paths=known, view=view(report, also))

        def obtain(_: ReleaseArchives, version: str, architecture: str) -> str:
            if not self.has_release:
                raise OpsError(f"could not download etcd {version}")
            return f"etcd-{version}-{architecture}"

        def member_data(host: Connection, revision: int, _: int) -> Any:
            return compare_data.MemberData(revision, 1, host.machine.data_hash, 0)

        def fleet(members: Sequence[Member], *_: Any, **options: Any) -> Fleet:
            return Fleet({one.name: Connection(self, one, options) for one in members})

        monkeypatch.setattr(run_module, "Fleet", fleet)
        monkeypatch.setattr(facts, "parse", parse_facts)
        monkeypatch.setattr(query_members, "parse_member_view", view)
        monkeypatch.setattr(apply, "push", Connection.push)
        monkeypatch.setattr(apply, "control_etcd", Connection.control_etcd)
        monkeypatch.setattr(host_ports, "ask", Connection.test_ports)
        monkeypatch.setattr(compare_data, "query_member_data", member_data)
        monkeypatch.setattr(ReleaseArchives, "obtain", obtain)
        monkeypatch.setattr(ReleaseArchives, "check_available", obtain)


class Fleet(FakeFleet):
    closed = False

    def __init__(self, hosts: Mapping[str, Connection]) -> None:
        super().__init__(hosts.__getitem__)
        self._names = [*hosts]

    def try_all(
        self, work: Callable[..., Any], names: Collection[str] | None = None, *_: Any
    ) -> HostResults[Any]:
        order = self._names if names is None else sorted(names, key=self._names.index)
        return super().try_all(work, order)


class Connection:
    """The replacement for ``Host``, through which a run reaches a ``Machine``."""

    dns_names = ()

    def __init__(
        self, cluster: SimulatedCluster, member: Member, options: Mapping[str, Any]
    ) -> None:
        self.member = member
        self.name = member.name
        self.task = options["task"]
        self.credentials = options["credentials"]
        self.on_facts = options["on_facts"]
        self.open = self.record_facts = self.record_clock_offset = lambda *_: None
        self._cluster = cluster
        self._address = member.ssh or member.address

    @property
    def machine(self) -> Machine:
        machine = self._cluster._machine_at(self._address)
        if not machine.is_reachable:
            raise Unreachable("no response", host=self.name)
        return machine

    def push(self, changes: Sequence[Any], archive: Any = None, *_: Any) -> None:
        for change in changes:
            assert archive or not isinstance(change.resource, resources.Release)
            self.machine.apply(change.resource)
        self._cluster._record("change", self.name)

    def control_etcd(self, action: str, *, seconds: int) -> bool:
        machine = self.machine
        assert action in ("begin", "start", "restart", "stop")
        assert seconds > 0
        if action in ("stop", "restart"):
            self._cluster._stop(machine)
        elif machine.facts.is_running:
            return True
        try:
            if action != "stop":
                self._cluster.start(machine)
        finally:
            verb = "start" if action == "begin" else action
            self._cluster._record(verb, self.name)
        return True

    def test_ports(self, targets: Sequence[Member], *, with_firewall: bool) -> Any:
        def connect(target: Member, port: int) -> host_ports.Connection:
            other = self._cluster._machine_at(target.ssh or target.address)
            is_blocked = other.is_blocked or port == other.blocked_port
            is_open = other is self.machine or not is_blocked
            if other is not self.machine and other.firewall.rules:
                is_open &= other.firewall.admits(self.member.address, port)
            state = ("open", "") if is_open else ("blocked", "no response")
            return host_ports.Connection(*state)

        connections = {
            (target.name, at.port): connect(target, at.port)
            for target in targets
            for at in (target.client_endpoint, target.peer_endpoint)
        }
        has_firewall = with_firewall and "firewall" in self._cluster._settings
        firewall = copy.deepcopy(self.machine.firewall) if has_firewall else None
        return host_ports.HostPorts(connections, firewall)

    def run_with_credentials(self, script: Any, *args: str, **_: Any) -> CommandResult:
        if args and args[0] in ("member", "move-leader"):
            assert self._cluster.view_of(self.machine).has_quorum
            if self._cluster.etcdctl_errors:
                return CommandResult(1, "", self._cluster.etcdctl_errors.pop(0), 0.0)
            self._etcdctl(*args)
        assert self.machine
        rows = [f"at\t{self._address}", *(f"argument\t{word}" for word in args)]
        return CommandResult(0, "\n".join(rows), "", 0.0)

    def _etcdctl(self, *args: str) -> None:
        cluster = self._cluster
        members = cluster.members
        url = args[-1].removeprefix("--peer-urls=")
        if args[:2] == ("member", "add"):
            assert "--learner" in args
            cluster.add_learner(url)
            cluster._record("add", args[2])
            return
        verb, hexadecimal, *_ = args[args[0] == "member" :]
        member = members[int(hexadecimal, 16)]
        if verb == "move-leader":
            cluster.leader = member.id
        elif verb == "promote":
            members[member.id] = replace(member, learner=False)
        elif verb == "update":
            members[member.id] = replace(member, peer_urls=(url,))
        else:
            assert verb == "remove"
            del members[member.id]
            for machine in cluster.machines.values():
                if machine.id == member.id:
                    machine.stop()
        cluster._record(verb, member.name or "unnamed")

    def run(
        self, script: Any, *args: str, stdin: bytes = b"", timeout: Any = None, **_: Any
    ) -> CommandResult:
        self.machine.timeouts[script] = timeout
        text = script.text if isinstance(script, HostScript) else script
        for fragment, respond in self._cluster.scripts.items():
            if fragment in text:
                return CommandResult(0, respond(self.machine, *args) or "", "", 0.0)
        if isinstance(script, HostScript):
            output = self._run_script(script, args, stdin)
        else:
            output = self._run_command(script, args)
        return CommandResult(0, output, "", 0.0)

    def _run_script(self, script: HostScript, args: Sequence[str], stdin: bytes) -> str:
        machine = self.machine
        if script == host_scripts.TEST_CONFIG:
            releases = [
                f"{paths.RELEASES}/{one}/etcd" for one in machine.facts.releases
            ]
            if args[0] not in (*releases, machine.facts.executable):
                return "no such file"
            is_rejected = machine.rejects and machine.rejects in stdin.decode()
            return "invalid value" if is_rejected else ""
        if script == host_scripts.CLEAN_HOST:
            self._cluster._stop(machine)
            machine.set_aside += [machine.id] if machine.id else []
            machine.facts = facts_after(machine.facts)
            machine.files.clear()
            machine.read_files()
            machine.id = 0
            self._cluster._record("clean", self.name)
        elif script.scripts == host_scripts.ACCESS.scripts:
            own = _socket(self.member.address, self.member.client_endpoint.port)
            rows = [f"socket\t{own}\t{_socket(at, 1)}\t{at}" for at in machine.clients]
            return "\n".join([*rows, *(f"earlier\t{at}" for at in machine.old_clients)])
        elif script == rollback.DATABASE_SIZE:
            return "0"
        elif "source_to" in "".join(script.tail):
            return "".join(f"{at}\t{self.member.address}\n" for at in args)
        return ""

    def _run_command(self, command: str, args: Sequence[str]) -> str:
        machine = self.machine
        cluster = self._cluster
        for verb, source, port in re.findall(r"(allow|deny) (\S+) (\d+)", command):
            change = set.add if verb == "allow" else set.remove
            change(machine.firewall.rules, Rule(ip_network(source), int(port)))
        match command:
            case reboot.READ_BOOT_ID:
                return machine.facts.boot_id
            case reboot.READ_MARKER:
                return machine.reboot_marker
            case reboot.WRITE_MARKER:
                machine.reboot_marker = machine.facts.boot_id
            case reboot.DELETE_MARKER:
                machine.reboot_marker = ""
            case reboot.REBOOT:
                cluster._stop(machine)
                machine.update(boot_id=f"{next(cluster._numbers)}", wants_reboot="")
                if machine.crashes_with not in machine.facts.conf.values():
                    cluster.start(machine)
                cluster._record("reboot", self.name)
            case 'sh -c "$1"':
                cluster._record(args[0], self.name)
        return ""


@cache
def _to_yaml(document: str) -> str:
    stream = io.StringIO()
    YAML().dump(json.loads(document), stream)
    return stream.getvalue()


def _socket(at: str, port: int) -> str:
    """Return an address as /proc/net/tcp shows it."""
    return f"{ip_address(at).packed[::-1].hex().upper()}:{port:04X}"
