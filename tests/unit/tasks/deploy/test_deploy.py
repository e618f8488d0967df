"""deploy with fake hosts: what is sent, started and restarted, and in what order."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops import paths
from etcdops.config.settings import PkiSection
from etcdops.errors import HostsFailed, OpsError, Refused, Unhealthy, Unreachable
from etcdops.formats.etcd import messages
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.why_down import STATUS_HINT
from etcdops.host_results import HostResults
from etcdops.pki import revocation
from etcdops.pki.keystore import Keystore
from etcdops.remote.cluster import (
    compare_data,
    health_gate,
    host_changes,
    rolling_restart,
)
from etcdops.remote.hosts import desired
from etcdops.remote.hosts.facts import HostFacts, UnitFact
from etcdops.remote.hosts.resources import Change, File
from etcdops.remote.runs.client_impact import ClientImpact
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step
from etcdops.task_spec import TaskSpec
from etcdops.tasks.deploy import deploy, guide_steps, phases, start_stop_restart
from etcdops.tasks.deploy.plan import members_to_restart, members_to_start, plan_deploy
from tests.support.builders.cluster_state import (
    NAMES,
    VERSION,
    address,
    client_url,
    config,
    cut_short,
    fresh,
    hanging,
    identity,
    member,
    peer_url,
    serving,
    silent,
    status,
    three,
    view,
)
from tests.support.builders.keystore import NOW, make_ca
from tests.support.fakes.fleet import PresetFleet

pytestmark = pytest.mark.usefixtures("open_ports")

Log = list[tuple[str, Any]]
WAITING = UnitFact("activating", pid=700)


def plain(name: str) -> HostFacts:
    """Return a member that serves plain http, with settings unlike config.yaml's."""
    running = {
        "ETCD_LISTEN_CLIENT_URLS": client_url(name, "http"),
        "ETCDOPS_STARTED_WITH": "0",
    }
    members = tuple(member(peer, peer_urls=(peer_url(peer, "http"),)) for peer in NAMES)
    return serving(name, running=running, view=view(name, members=members))


@pytest.fixture
def log(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Log:
    """The actions performed on the hosts, in order."""
    monkeypatch.chdir(tmp_path)  # a mutant may create pki/
    done: Log = []

    def push(
        run: Run,
        changes: Mapping[str, Sequence[Change]],
        archives: Any = (),
        conf_is_tested: bool = False,
    ) -> None:
        done.append(
            (
                "push",
                {
                    name: [change.resource for change in those]
                    for name, those in changes.items()
                    if those
                },
            )
        )

    def restart(
        run: Run, name: str, rest: Sequence[str], prepare: Any, way_back: Any
    ) -> None:
        prepare()
        done.append(("restart", name))

    monkeypatch.setattr(host_changes, "push", push)
    monkeypatch.setattr(host_changes, "fetch_archives", lambda *known: {})
    monkeypatch.setattr(
        host_changes,
        "test_config",
        lambda run, changes, etcd={}: done.append(("test", [*changes])),
    )
    monkeypatch.setattr(
        phases,
        "start_members",
        lambda run, facts, start, changes: done.append(("start", [*start])),
    )
    monkeypatch.setattr(
        health_gate,
        "wait_healthy",
        lambda run, **known: HostResults({name: view(name) for name in NAMES}),
    )
    monkeypatch.setattr(
        compare_data,
        "require_same_data",
        lambda run, views: done.append(("compare", "")),
    )
    monkeypatch.setattr(
        rolling_restart,
        "one_by_one",
        lambda run, order: ((name, ()) for name in order),
    )
    monkeypatch.setattr(rolling_restart, "restart_member", restart)
    return done


def run_with(facts: Mapping[str, HostFacts | OpsError], **known: Any) -> Run:
    run = Run(Path("config.yaml"), **known)
    run.config = config(tls=False)
    run._fleet = PresetFleet(facts)
    return run


def files(sent: Sequence[Any]) -> set[str]:
    return {resource.path for resource in sent if isinstance(resource, File)}


def test_a_new_cluster_is_installed_started_and_recorded(
    log: Log, capsys: pytest.CaptureFixture[str]
) -> None:
    deploy.deploy(run_with(three(fresh)))
    assert [what for what, _ in log] == ["test", "push", "test", "start", "push"]
    assert {
        name: paths.CONF in files(sent) for name, sent in log[1][1].items()
    } == dict.fromkeys(NAMES, True)
    assert log[3][1] == [*NAMES]
    assert [*log[4][1]] == [*NAMES]
    assert all(
        files(sent) == {paths.IDENTITY, paths.CONF} for sent in log[4][1].values()
    )
    assert capsys.readouterr().out.endswith(f": 3 members healthy, etcd {VERSION}\n")


def test_running_members_get_new_files_right_before_their_restart(log: Log) -> None:
    deploy.deploy(run_with(three(plain)))
    assert log[0] == ("test", [*NAMES])
    (what, first), *rest = log[1:]
    assert what == "push"
    assert all(paths.CONF not in files(sent) for sent in first.values())
    order = ["etcd02", "etcd03", "etcd01"]  # the leader last
    assert [value for what, value in rest if what == "restart"] == order
    sent = [value for what, value in rest if what == "push"]
    assert [[*push] for push in sent] == [[name] for name in order]
    assert all(
        paths.CONF in files(push[name]) for name, push in zip(order, sent, strict=True)
    )
    assert rest[-1] == ("compare", "")


@pytest.mark.parametrize("host", [fresh, plain], ids=["start", "restart"])
def test_old_rules_and_timers_come_last_even_if_certificates_change_the_plan(
    log: Log, monkeypatch: pytest.MonkeyPatch, host: Any
) -> None:
    def step(name: str) -> Step:
        return Step([name], lambda: log.append((name, "")))

    rules = replace(phases.ports.NO_CHANGES, remove=step("remove rules"))
    monkeypatch.setattr(phases.ports, "plan_rules", lambda *_, **__: rules)
    monkeypatch.setattr(phases, "timer_steps", lambda *_: [step("timers")])
    monkeypatch.setattr(phases, "uses_certificates", lambda *_: True)
    monkeypatch.setattr(phases.certificates, "issue", lambda *_, **__: True)
    deploy.deploy(run_with(three(host)))
    actions = [what for what, _ in log if what not in ("push", "compare")]
    assert actions[-3:] in (
        ["start", "remove rules", "timers"],
        ["restart", "remove rules", "timers"],
    )


def test_new_release_tests_the_config_before_the_first_restart(
    log: Log,
) -> None:
    deploy.deploy(
        run_with(
            {name: replace(fact, releases={}) for name, fact in three(plain).items()}
        )
    )
    assert [what for what, _ in log[:4]] == ["test", "push", "test", "push"]
    assert (log[0][1], log[2][1]) == ([], [*NAMES])


@pytest.mark.parametrize(
    "sha256", ["", "b" * 64], ids=["the same archive", "another one"]
)
def test_members_restart_if_the_release_archive_differs(
    monkeypatch: pytest.MonkeyPatch, sha256: str
) -> None:
    monkeypatch.setattr(desired, "restart_reason", lambda want, sends_cas: "")
    run = run_with({})
    run.config = config(tls=False, release={"sha256": sha256})
    plan = plan_deploy(run, three(plain))
    reason = "its release was installed from a different archive"
    assert [*plan.restart.values()] == [reason] * (3 if sha256 else 0)


def test_single_step_only_warns_about_needed_restarts(
    log: Log, capsys: pytest.CaptureFixture[str]
) -> None:
    guide_steps.change_files(run_with(three(plain)), desired.configure)
    assert [what for what, _ in log] == ["test", "push", "test"]
    assert paths.CONF in files(log[1][1]["etcd01"])
    warnings = [
        line
        for line in capsys.readouterr().err.splitlines()
        if line.startswith("warning: ")
    ]
    first, with_wal_dir = warnings
    assert first.startswith("warning: etcd01: etcd still runs")
    assert with_wal_dir.startswith("warning: etcd02, etcd03: etcd still runs")
    assert with_wal_dir.endswith("; inv restart")


def test_install_is_advised_only_for_the_host_without_the_release(
    log: Log, capsys: pytest.CaptureFixture[str]
) -> None:
    facts = three(plain, replace(plain("etcd03"), releases={}))
    guide_steps.change_files(run_with(facts), desired.configure)
    (advice,) = (
        line for line in capsys.readouterr().err.splitlines() if "inv install" in line
    )
    assert advice.startswith("warning: etcd03: ")


@pytest.mark.parametrize("is_installed", [False, True])
def test_configure_applies_the_version_only_if_it_is_installed(
    log: Log, monkeypatch: pytest.MonkeyPatch, is_installed: bool
) -> None:
    if is_installed:
        monkeypatch.setattr(desired, "install", lambda target: [])
    run = run_with(three(plain))
    guide_steps.change_files(run, desired.install)
    assert not run.sync.applied
    guide_steps.change_files(run, desired.configure)
    applied = run.sync.applied
    assert applied & {"cluster", "cluster.settings"}
    assert bool(applied & {"cluster", "cluster.version", "release"}) is is_installed


def test_unattended_change_skips_a_host_that_is_down(log: Log) -> None:
    run = run_with({**three(plain), "etcd02": Unreachable("no answer")})
    with pytest.raises(HostsFailed):
        guide_steps.change_files(run, desired.configure)
    assert log == []
    guide_steps.change_files(run, desired.configure, unattended=True)
    assert [*log[1][1]] == ["etcd01", "etcd03"]
    with pytest.raises(HostsFailed):
        guide_steps.change_files(
            run_with(dict.fromkeys(NAMES, Unreachable("no answer"))),
            desired.configure,
            unattended=True,
        )


def test_hosts_without_data_are_handled_last(
    log: Log, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The cluster is down because the unit is missing on etcd03.

    It is therefore not yet known whether the empty host was a member.
    """
    alone = replace(plain("etcd01"), view=View(False, error=messages.TIMED_OUT))
    down = replace(cut_short("etcd03", identity=identity("etcd03")), unit=UnitFact())
    missing = silent(is_new=True)
    views = HostResults(
        {"etcd01": view("etcd01"), "etcd02": missing, "etcd03": view("etcd03")}
    )
    run = run_with({"etcd01": alone, "etcd02": fresh("etcd02"), "etcd03": down})
    monkeypatch.setattr(
        phases,
        "start_members",
        lambda *known: setattr(run, "_fleet", PresetFleet(views)),
    )
    with pytest.raises(
        Unhealthy,
        match=r"^the cluster is not healthy: etcd02: nothing is deployed here$",
    ):
        deploy.deploy(run)
    assert [[*value] for what, value in log if what == "push"] == [["etcd03"]]


def test_a_dry_run_changes_nothing(
    log: Log, capsys: pytest.CaptureFixture[str]
) -> None:
    deploy.deploy(run_with(three(fresh), dry_run=True))
    assert log == [("test", [])]
    assert "etcd01  systemctl start etcd\n" in capsys.readouterr().out


def test_a_dry_run_has_etcd_test_a_new_configuration(log: Log) -> None:
    deploy.deploy(run_with(three(plain), dry_run=True))
    assert log == [("test", [*NAMES])]


def test_start_skips_a_member_that_has_lost_its_data(
    log: Log, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        start_stop_restart,
        "start_existing_members",
        lambda run, away: log.append(("start all but", away)),
    )
    down = {
        name: cut_short(name, identity=identity(name)) for name in ("etcd02", "etcd03")
    }
    facts = {
        "etcd01": serving("etcd01"),
        **down,
        "etcd03": replace(down["etcd03"], data=""),
    }
    with pytest.raises(HostsFailed) as caught:
        start_stop_restart.start(run_with(facts))
    assert log == [("start all but", {"etcd03"})]
    (reason,) = caught.value.reasons
    assert (reason.kind, reason.hint) == ("data-gone", STATUS_HINT)


def test_only_sending_certificates_needs_a_current_pki_dir(tmp_path: Path) -> None:
    """pki.dir is empty, as it may be on the machine of an on-call operator."""
    run = Run(Path("config.yaml"))
    run.config = config().model_copy(update={"pki": PkiSection(dir=str(tmp_path))})
    cas = Keystore(tmp_path / "theirs", run.config.pki)
    make_ca(cas, run.now())
    ca = (cas.directory / "ca.pem").read_text()
    facts = three(lambda name: serving(name, ca_files={paths.CLIENT_CA: ca}))
    for step in (desired.start, desired.configure, desired.install):
        assert plan_deploy(run, facts, step)
    with pytest.raises(Refused, match="nothing was changed"):
        plan_deploy(run, facts, desired.distribute)


def test_start_is_refused_on_a_host_without_etcd(log: Log) -> None:
    with pytest.raises(Refused):
        start_stop_restart.start(run_with(three(fresh)))
    assert log == []


@pytest.mark.parametrize("leader", NAMES)
def test_the_leader_is_restarted_last(leader: str) -> None:
    facts = three(
        lambda name: serving(name, view=view(name, status=status(name, leader=leader)))
    )
    order = list(members_to_restart(facts, dict.fromkeys(NAMES, "unit")))
    assert order == [*(name for name in NAMES if name != leader), leader]


def test_only_members_with_a_reason_are_restarted() -> None:
    facts, reasons = (
        three(serving),
        {"etcd01": "log-level", "etcd02": "", "etcd03": "etcd 3.6.15 -> 3.6.16"},
    )
    restart = members_to_restart(facts, reasons)
    assert list(restart.items()) == [
        ("etcd03", "etcd 3.6.15 -> 3.6.16"),
        ("etcd01", "log-level"),
    ]
    assert members_to_start(facts, reasons) == {}


def test_a_member_that_serves_is_not_restarted_without_a_reason() -> None:
    assert (
        members_to_start(three(serving), {}),
        members_to_restart(three(serving), {}),
    ) == ({}, {})


def with_unit(unit: UnitFact) -> HostFacts:
    return serving("etcd02", unit=unit)


# Each case has the facts of etcd02, the reason to restart it, and the expected
# systemctl command. An empty string means none.
START: dict[str, tuple[HostFacts, str, str]] = {
    "new": (fresh("etcd02"), "", "start"),
    "stopped": (with_unit(UnitFact("inactive")), "", "start"),
    "failed": (with_unit(UnitFact("failed")), "", "start"),
    "between two attempts": (with_unit(UnitFact("activating")), "", "start"),
    "waits for its peers": (with_unit(WAITING), "", "start"),
    "waits for its peers with an old configuration": (
        with_unit(WAITING),
        "log-level",
        "restart",
    ),
    "is stopping": (with_unit(UnitFact("deactivating", pid=700)), "", "start"),
    "serves": (with_unit(UnitFact("active", pid=700)), "", ""),
    "runs, and does not answer": (serving("etcd02", view=hanging()), "", "restart"),
}


@pytest.mark.parametrize(
    ("facts", "reason", "command"), START.values(), ids=START.keys()
)
def test_member_that_is_not_serving_is_started_or_restarted(
    facts: HostFacts, reason: str, command: str
) -> None:
    assert members_to_start(three(serving, facts), {"etcd02": reason}) == (
        {"etcd02": command} if command else {}
    )
    assert members_to_restart(three(serving, facts), {"etcd02": reason}) == {}


@pytest.mark.parametrize(
    ("state", "command"), [("activating", "restart"), ("inactive", "start")]
)
def test_member_that_systemd_retries_cannot_keep_its_old_settings(
    log: Log, state: str, command: str
) -> None:
    down = serving("etcd02", unit=UnitFact(state), view=silent(), paths={})
    facts = three(serving, down)
    assert plan_deploy(run_with(facts), facts).start == {"etcd02": command}


def test_members_of_an_overloaded_cluster_keep_running() -> None:
    busy = three(lambda name: serving(name, view=hanging()))
    assert members_to_start(busy, {}) == {}


def test_members_that_hang_are_restarted_one_after_the_other(
    log: Log, monkeypatch: pytest.MonkeyPatch
) -> None:
    """They may still be voting, and the quorum may depend on them."""
    monkeypatch.setattr(
        "etcdops.remote.cluster.start.start_members", phases.start_members
    )
    facts = three(
        serving,
        serving("etcd01", view=hanging()),
        serving("etcd02", view=hanging()),
    )
    run = run_with(facts)
    phases.start_stopped_members(run, plan_deploy(run, facts))
    assert log == [("start", ["etcd01"]), ("start", ["etcd02"])]


@pytest.mark.parametrize(("result", "seconds"), [("success", 0), ("signal", 4)])
def test_only_a_member_that_has_failed_before_is_watched_for_a_while(
    log: Log, monkeypatch: pytest.MonkeyPatch, result: str, seconds: int
) -> None:
    waits = []
    monkeypatch.setattr(
        health_gate,
        "wait_healthy",
        lambda run, settle: waits.append(settle) or HostResults({}),
    )
    stopped = serving("etcd02", unit=UnitFact(), view=silent(result=result))
    run = run_with(three(serving, stopped))
    phases.check_cluster(run, plan_deploy(run, three(serving, stopped)))
    assert waits == [seconds]


@pytest.mark.parametrize(
    ("start", "restart", "was_healthy", "is_checked"),
    [
        ({}, {}, True, False),
        ({"etcd02": "start"}, {}, True, True),
        ({}, {"etcd02": "unit"}, True, True),
        ({}, {}, False, True),
    ],
    ids=["no change", "start", "restart", "unhealthy before"],
)
def test_final_health_check_is_skipped_only_for_an_untouched_healthy_cluster(
    log: Log,
    monkeypatch: pytest.MonkeyPatch,
    start: dict[str, str],
    restart: dict[str, str],
    was_healthy: bool,
    is_checked: bool,
) -> None:
    later = HostResults(
        {name: view(name, status=status(name, revision=50)) for name in NAMES}
    )
    waits, compared = [], []
    monkeypatch.setattr(
        health_gate, "wait_healthy", lambda run, settle: waits.append(settle) or later
    )
    monkeypatch.setattr(
        compare_data, "require_same_data", lambda run, views: compared.append(views)
    )
    facts = three(serving, serving(view=view(healthy=was_healthy)))
    run = run_with(facts)
    plan = replace(plan_deploy(run, facts), start=start, restart=restart)
    phases.check_cluster(run, plan)
    assert bool(waits) == is_checked
    assert compared == ([later] if restart else [])


@pytest.mark.parametrize("has_list", [False, True])
def test_dry_run_without_pki_plans_the_setting_for_an_unused_revocation_list(
    tmp_path: Path, has_list: bool
) -> None:
    store = Keystore(tmp_path / "elsewhere", PkiSection())
    make_ca(store, NOW)
    pem = (store.directory / "ca.pem").read_text()
    cas = {paths.CLIENT_CA: pem, paths.PEER_CA: pem}
    crl = revocation.empty() if has_list else b""
    facts = three(
        lambda name: serving(name, ca_files=cas),
        serving("etcd02", ca_files=cas, revocation_list=crl),
    )
    run = run_with(facts, dry_run=True, task=TaskSpec(name="deploy"))
    run.config = config()
    run.keystore = Keystore(tmp_path / "pki", PkiSection())
    with_setting = [
        name
        for name, changes in plan_deploy(run, facts).changes.items()
        for file in (change.resource for change in changes)
        if isinstance(file, File) and file.path == paths.CONF
        if desired.CLIENT_CRL_VARIABLE.encode() in file.content
    ]
    assert with_setting == (["etcd02"] if has_list else [])


def test_all_members_of_a_new_cluster_are_started_together() -> None:
    assert members_to_start(three(fresh), {}) == dict.fromkeys(NAMES, "start")
    assert members_to_restart(three(fresh), {}) == {}


def test_no_member_is_both_started_and_restarted() -> None:
    facts, reasons = three(serving, with_unit(WAITING)), dict.fromkeys(NAMES, "unit")
    assert members_to_start(facts, reasons) == {"etcd02": "restart"}
    assert list(members_to_restart(facts, reasons)) == ["etcd03", "etcd01"]


def test_unresponsive_member_does_not_count_as_leader() -> None:
    facts = three(serving, serving("etcd01", view=view("etcd01", status=None)))
    assert list(members_to_restart(facts, dict.fromkeys(NAMES, "unit"))) == [
        "etcd01",
        "etcd02",
        "etcd03",
    ]


@pytest.mark.parametrize("port", [2479, 2379, 4001])
def test_closing_a_client_port_is_announced(log: Log, port: int) -> None:
    def listening(name: str) -> HostFacts:
        urls = f"http://{address(name)}:{port},http://[::1]:{port}"
        fact = plain(name)
        return replace(fact, running={**fact.running, "ETCD_LISTEN_CLIENT_URLS": urls})

    announced = set()
    listener = SimpleNamespace(announce=lambda run, effects: announced.update(effects))
    deploy.deploy(
        run_with(three(plain, listening("etcd02")), dry_run=True, listener=listener)
    )
    assert (ClientImpact.CLOSED_PORT in announced) == (port != 2479)
