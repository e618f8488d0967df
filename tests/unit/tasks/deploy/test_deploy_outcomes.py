"""The state in which deploy and the guide's steps leave a simulated cluster."""

import json
import shutil
from datetime import timedelta
from functools import partial

import pytest
from cryptography import x509

from etcdops import paths
from etcdops.errors import HostError, HostsFailed, OpsError, Refused, Unhealthy
from etcdops.formats.etcd.runtime import AdoptedUnit, Runtime
from etcdops.pki.auth_record import AuthRecord
from etcdops.pki.keystore import Keystore
from etcdops.pki.layout import REVOKED
from etcdops.recovery.repository.repository import Repository
from etcdops.remote.cluster import health_gate, revoke_member
from etcdops.remote.cluster.host_changes import desired_states
from etcdops.remote.cluster.revoked_connections import ConnectionsStayOpen
from etcdops.remote.cluster.rolling_restart import Rollback
from etcdops.remote.hosts import desired
from etcdops.remote.hosts.facts import read_facts
from etcdops.remote.hosts.resources import File
from etcdops.remote.hosts.restart_state import DangerousSetting
from etcdops.remote.runs.client_impact import ClientImpact
from etcdops.remote.runs.steps import Step
from etcdops.task_spec import TaskSpec
from etcdops.tasks.deploy import new_cluster
from etcdops.tasks.deploy.deploy import deploy
from etcdops.tasks.deploy.guide_steps import change_files
from etcdops.tasks.deploy.plan import (
    is_untouched,
    require_matching_pki_dir,
    skipped_comparisons,
    timer_steps,
)
from etcdops.tasks.deploy.start_stop_restart import start
from tests.support.builders.cluster_state import NAMES, fresh, path, serving, three
from tests.support.builders.keystore import make_ca
from tests.support.recordings.snapshots import put

LEADER_LAST = ["etcd02", "etcd03", "etcd01"]
CLIENT = "198.51.100.7"
STEPS = [desired.install, desired.distribute, desired.configure]


def change_log_level(etcd) -> None:
    etcd.configure(settings={"log-level": "warn"})


def log_levels(etcd, source: str = "running") -> list[str | None]:
    return [getattr(etcd[n].facts, source).get("ETCD_LOG_LEVEL") for n in NAMES]


def foreign_ca(etcd) -> bytes:
    other = Keystore(etcd.pki.with_name("other"), etcd.config.pki)
    make_ca(other, etcd.run().now())
    return (other.directory / "ca.pem").read_bytes()


def add_ca_by_hand(etcd, name: str) -> None:
    bundle = etcd[name].files[paths.CLIENT_CA] + foreign_ca(etcd)
    etcd[name].edit(paths.CLIENT_CA, bundle)


def revoke_former_member(etcd) -> None:
    """Add to the revocation list in pki.dir, without sending it."""
    run = etcd.run()
    gone = run.config.members[1].model_copy(update={"name": "etcd09"})
    run.keystore.update(run.now(), run.keystore.requests([gone]))
    revoke_member.revocation_step(run, [gone.name]).do()


def dry_run(etcd, capsys, task: str = "deploy", **options) -> dict:
    capsys.readouterr()
    run = etcd.run(dry_run=True, json=True, task=TaskSpec(name=task), **options)
    assert deploy(run) is False
    assert not etcd.history
    return json.loads(capsys.readouterr().out)


@pytest.mark.parametrize("tls", [False, True])
def test_only_the_first_deploy_creates_a_cluster(etcd, tls):
    etcd.configure(tls=tls)
    confirmed = []
    run = etcd.run()
    assert deploy(run, before_first=confirmed.append) is True
    assert etcd.serving == [*NAMES]
    assert (etcd.pki / "peer-ca.pem").exists() == tls
    hosts = [etcd[name].facts for name in NAMES]
    (token,) = {host.conf["ETCD_INITIAL_CLUSTER_TOKEN"] for host in hosts}
    assert {host.identity["token"] for host in hosts} == {token}
    assert {host.running["ETCD_INITIAL_CLUSTER_TOKEN"] for host in hosts} == {token}

    etcd.history.clear()
    assert deploy(etcd.run(), before_first=confirmed.append) is False
    assert (etcd.history, confirmed) == ([], [run])


def test_new_cluster_is_recorded_in_the_store(etcd):
    etcd.deploy()
    new_cluster.record_timeline(etcd.run())
    (record,) = Repository(etcd.run()).catalog().history.records
    assert record.cluster_id == etcd["etcd02"].facts.identity["cluster_id"]
    assert record.cause == "deploy"


@pytest.mark.parametrize("is_new", [False, True])
def test_only_a_new_cluster_forgets_when_authentication_was_disabled(etcd, is_new):
    etcd.configure(tls=True)
    if not is_new:
        etcd.deploy()
    etcd.pki.mkdir(exist_ok=True)
    AuthRecord(disabled_at=7).write(etcd.pki)
    deploy(etcd.run())
    assert bool(AuthRecord.read(etcd.run().keystore).disabled_at) != is_new


def test_dry_run_and_result_name_the_certificates_of_a_new_cluster(etcd, capsys):
    etcd.configure(tls=True)
    plan = dry_run(etcd, capsys)["plan"]
    assert not etcd.pki.exists()
    deploy(etcd.run(json=True))
    changes = json.loads(capsys.readouterr().out)["changes"]
    local = [line for line in plan if line.startswith("here")]
    assert any("peer-ca.pem" in line for line in local)
    assert [line for line in changes if line.startswith("here")] == local


def test_changed_setting_restarts_every_member_without_an_outage(etcd):
    etcd.deploy()
    change_log_level(etcd)
    deploy(etcd.run(dry_run=True))
    assert etcd.effects == {ClientImpact.RESTARTS}
    deploy(etcd.run())
    assert (etcd.did("restart"), etcd.had_outage) == (LEADER_LAST, False)
    assert log_levels(etcd) == ["warn"] * 3


@pytest.mark.parametrize(
    ("damage", "error"),
    [({"hangs": True}, "timed out"), ({"data_hash": 2}, "different data")],
)
def test_cluster_is_checked_again_after_the_last_restart(etcd, damage, error):
    etcd.deploy()
    change_log_level(etcd)
    done = Rollback("", "", bool, bool, lambda: vars(etcd["etcd02"]).update(damage))
    with pytest.raises(Unhealthy, match=error):
        deploy(etcd.run(), {LEADER_LAST[-1]: done})
    assert etcd.did("restart") == LEADER_LAST


def test_deploy_without_changes_fails_on_an_unhealthy_cluster(etcd):
    etcd.deploy()
    etcd.alarm = "NOSPACE"
    with pytest.raises(Unhealthy, match="quota is full"):
        deploy(etcd.run())


def test_deploy_without_changes_does_not_query_a_healthy_cluster_again(
    etcd, monkeypatch
):
    etcd.deploy()
    monkeypatch.delattr(health_gate, "wait_healthy")
    deploy(etcd.run())


@pytest.mark.parametrize("state", ["stopped", "hanging"])
def test_member_that_is_down_is_rolled_back_if_it_fails_with_new_settings(etcd, state):
    etcd.deploy()
    before = log_levels(etcd)
    machine = etcd["etcd02"]
    machine.crashes_with = "warn"
    machine.hangs = True
    if state == "stopped":
        machine.stop()
    change_log_level(etcd)
    with pytest.raises(HostError, match="rolled back"):
        deploy(etcd.run())
    assert (log_levels(etcd), etcd.serving) == (before, [*NAMES])


@pytest.mark.parametrize("is_dry", [False, True])
def test_rejected_settings_reach_no_host(etcd, is_dry):
    etcd.deploy()
    etcd["etcd03"].rejects = "warn"
    change_log_level(etcd)
    run = etcd.run(dry_run=is_dry)
    etcd.refuses(lambda: deploy(run), "config-rejected")
    etcd.refuses(lambda: change_files(run, desired.configure), "config-rejected")


def test_settings_that_a_new_release_rejects_restart_no_member(etcd):
    etcd.deploy(version="3.6.15")
    etcd["etcd03"].rejects = "warn"
    etcd.configure(version="3.6.16", settings={"log-level": "warn"})
    with pytest.raises(Refused, match="no member was changed"):
        deploy(etcd.run())
    assert not etcd.did("restart")
    assert "warn" not in log_levels(etcd, "conf")


def test_dry_run_fails_if_the_release_is_unavailable(etcd):
    etcd.has_release = False
    with pytest.raises(OpsError, match="could not download"):
        deploy(etcd.run(dry_run=True))


@pytest.mark.parametrize("task", [deploy, *STEPS])
def test_stray_data_must_be_confirmed_except_for_install(etcd, task):
    etcd["etcd02"].update(stray_data=("/srv/etcd",))
    call = deploy if task is deploy else partial(change_files, group=task)
    if task is not desired.install:
        etcd.refuses(lambda: call(etcd.run()), "no-terminal")
    call(etcd.run(yes=task is not desired.install))
    assert etcd.did("change")


def test_excluded_host_cannot_be_left_out_of_a_new_cluster(etcd):
    etcd.refuses(lambda: deploy(etcd.run(without="etcd02")), "all-hosts-needed")


def test_restarts_are_refused_if_the_excluded_host_is_needed_for_the_quorum(etcd):
    etcd.deploy()
    change_log_level(etcd)
    for is_dry in (True, False):
        run = etcd.run(without="etcd02", dry_run=is_dry)
        etcd.refuses(partial(deploy, run), "would-lose-quorum")


def test_dry_run_refuses_to_restart_a_cluster_of_two(etcd):
    etcd.set_members(*NAMES[:2])
    etcd.deploy()
    change_log_level(etcd)
    etcd.refuses(lambda: deploy(etcd.run(dry_run=True)), "would-lose-quorum")


def test_deploy_needs_every_host(etcd):
    etcd.deploy()
    etcd["etcd02"].is_reachable = False
    change_log_level(etcd)
    with pytest.raises(HostsFailed):
        deploy(etcd.run())
    assert not etcd.history


def test_single_step_does_not_skip_an_empty_host_of_a_stopped_cluster(etcd):
    etcd.deploy()
    for name in NAMES:
        etcd[name].stop()
    etcd["etcd02"].lose_data()
    etcd.refuses(lambda: change_files(etcd.run(), desired.configure), "data-gone")


IN_CONF = {"dangerous": (DangerousSetting("force-new-cluster", paths.CONF),)}
IN_DROP_IN = {"dangerous": (DangerousSetting("force-new-cluster", "/etc/a.conf"),)}


@pytest.mark.parametrize("is_running", [False, True])
def test_deploy_accepts_only_a_dangerous_setting_that_it_replaces(etcd, is_running):
    etcd.deploy()
    if is_running:
        change_log_level(etcd)
    else:
        etcd["etcd02"].stop()
    etcd["etcd02"].update_next_start(**IN_DROP_IN)
    etcd.refuses(lambda: deploy(etcd.run()), "dangerous-setting")
    etcd["etcd02"].update_next_start(**IN_CONF)
    deploy(etcd.run())
    assert etcd.serving == [*NAMES]


def test_start_refuses_a_dangerous_setting_that_deploy_would_replace(etcd):
    etcd.deploy()
    etcd["etcd02"].stop()
    etcd["etcd02"].update_next_start(**IN_CONF)
    etcd.refuses(lambda: start(etcd.run()), "dangerous-setting")


@pytest.mark.parametrize(("is_outdated", "verb"), [(False, "start"), (True, "restart")])
def test_member_that_systemd_retries_is_restarted_only_for_new_settings(
    etcd, is_outdated, verb
):
    etcd.deploy()
    etcd["etcd02"].stop()
    etcd["etcd02"].update_unit(active="activating")
    if is_outdated:
        change_log_level(etcd)
    deploy(etcd.run())
    assert next(event for event in etcd.history if "start" in event) == f"{verb} etcd02"


@pytest.mark.parametrize("change", ["new cluster", "restart"])
def test_closed_port_is_refused_before_members_join_or_restart(etcd, change):
    if change == "restart":
        etcd.deploy()
        change_log_level(etcd)
    etcd["etcd02"].is_blocked = True
    etcd.refuses(lambda: deploy(etcd.run()), "port-closed")


def test_closed_port_does_not_keep_a_stopped_member_down(etcd):
    etcd.deploy()
    etcd["etcd02"].is_blocked = True
    etcd["etcd03"].stop()
    deploy(etcd.run())
    assert etcd.serving == [*NAMES]


def test_removing_the_rule_of_a_connected_client_must_be_confirmed(etcd):
    etcd.configure("firewall", clients=[CLIENT])
    etcd.deploy()
    machine = etcd["etcd02"]
    machine.clients = [CLIENT]
    port = etcd.config.member("etcd02").client_endpoint.port
    etcd.configure("firewall", clients=["203.0.113.0/24"])
    etcd.refuses(lambda: deploy(etcd.run()), "no-terminal")
    deploy(etcd.run(yes=True))
    assert not machine.firewall.admits(CLIENT, port)
    assert machine.firewall.admits("203.0.113.1", port)


def move_client_port(etcd, name: str) -> None:
    members = [{"name": n, "address": etcd.config.member(n).address} for n in NAMES]
    members[NAMES.index(name)]["client_port"] = 4001
    etcd.set_members(*members)


def test_new_client_port_of_one_member_is_announced(etcd):
    etcd.deploy()
    move_client_port(etcd, "etcd02")
    deploy(etcd.run(yes=True))
    assert etcd.did("restart") == ["etcd02"]
    assert ClientImpact.CLOSED_PORT in etcd.effects


@pytest.mark.parametrize("moves_port", [False, True])
def test_restriction_must_be_confirmed_in_a_terminal(etcd, declines, moves_port):
    etcd.deploy()
    if moves_port:
        move_client_port(etcd, "etcd02")
    etcd.configure(settings={"enable-grpc-gateway": False})
    etcd.refuses(lambda: deploy(etcd.run()), "not-confirmed")
    etcd.refuses(lambda: change_files(etcd.run(), desired.configure), "not-confirmed")
    change_files(etcd.run(), desired.install)  # which does not apply the setting


def test_configure_only_warns_about_a_new_client_port(etcd, declines, capsys):
    etcd.deploy()
    move_client_port(etcd, "etcd02")
    old_port = etcd["etcd02"].facts.conf["ETCD_ADVERTISE_CLIENT_URLS"].split(":")[-1]
    change_files(etcd.run(), desired.configure)
    assert etcd.history == ["change etcd02"]
    assert old_port in capsys.readouterr().err.partition("warning: etcd02")[2]


@pytest.mark.parametrize("task", [deploy, desired.distribute])
def test_replacing_a_ca_that_was_added_by_hand_must_be_confirmed(etcd, task):
    etcd.deploy(tls=True)
    original = etcd["etcd02"].files[paths.CLIENT_CA]
    add_ca_by_hand(etcd, "etcd02")
    call = deploy if task is deploy else partial(change_files, group=task)
    etcd.refuses(lambda: call(etcd.run()), "no-terminal")
    call(etcd.run(yes=True))
    assert etcd["etcd02"].files[paths.CLIENT_CA] == original
    assert etcd.did("restart") == (["etcd02"] if task is deploy else [])


def test_configure_names_only_the_manual_changes_that_it_replaces(etcd, capsys):
    etcd.deploy(tls=True)
    add_ca_by_hand(etcd, "etcd02")
    machine = etcd["etcd03"]
    machine.edit(paths.UNIT, machine.files[paths.UNIT] + b"# a note\n")
    change_log_level(etcd)
    capsys.readouterr()
    change_files(etcd.run(), desired.configure)
    output = capsys.readouterr().err
    assert f"etcd03: {paths.UNIT} was changed by hand" in output
    assert paths.CLIENT_CA not in output


def test_install_does_not_warn_about_settings_that_it_keeps(etcd, capsys):
    etcd.deploy()
    machine = etcd["etcd03"]
    machine.edit(paths.CONF, machine.files[paths.CONF] + b"ETCD_MAX_WALS=9\n")
    capsys.readouterr()
    change_files(etcd.run(), desired.install)
    assert "warning" not in capsys.readouterr().err


def test_unattended_run_keeps_only_the_file_that_was_edited_by_hand(etcd, capsys):
    etcd.deploy()
    edited = etcd["etcd02"].files[paths.CONF] + b"# a note\n"
    etcd["etcd02"].edit(paths.CONF, edited)
    change_log_level(etcd)
    change_files(etcd.run(), desired.configure, unattended=True)
    assert etcd["etcd02"].files[paths.CONF] == edited
    assert log_levels(etcd, "conf")[::2] == ["warn", "warn"]
    assert "changed by hand" not in capsys.readouterr().err


def test_unattended_run_does_not_change_whom_the_hosts_trust(etcd):
    etcd.deploy(tls=True)
    trusted = etcd["etcd02"].facts.ca_files
    (etcd.pki / "trusted").mkdir()
    (etcd.pki / "trusted/other.pem").write_bytes(foreign_ca(etcd))
    with pytest.raises(Unhealthy, match="different CAs"):
        change_files(etcd.run(), desired.distribute, unattended=True)
    assert all(etcd[name].facts.ca_files == trusted for name in NAMES)
    change_files(etcd.run(), desired.distribute)
    assert all(etcd[name].facts.ca_files != trusted for name in NAMES)


def test_each_step_of_the_guide_changes_only_its_own_files(etcd):
    etcd.configure(tls=True)
    host = etcd["etcd02"]

    def state() -> list[bool]:
        files = [paths.CURRENT, paths.PEER, paths.CONF]
        return [*(file in host.facts.paths for file in files), host.facts.is_running]

    assert change_files(etcd.run(dry_run=True), desired.distribute) == ""
    assert (etcd.history, etcd.pki.exists()) == ([], False)
    assert change_files(etcd.run(), desired.distribute) == "install"
    assert state() == [False, True, False, False]
    assert change_files(etcd.run(), desired.install) == "configure"
    assert state() == [True, True, False, False]
    assert change_files(etcd.run(), desired.configure) == "start"
    assert state() == [True, True, True, False]
    assert start(etcd.run()) is True
    assert etcd.serving == [*NAMES]
    assert host.facts.conf["ETCD_INITIAL_CLUSTER_STATE"] == "existing"


def test_single_step_does_not_claim_a_start_or_a_healthy_cluster(etcd, capsys):
    etcd.deploy()
    etcd["etcd02"].stop()
    change_log_level(etcd)
    capsys.readouterr()
    run = etcd.run()
    run.sync.applied.add("firewall")
    change_files(run, desired.configure)
    assert "healthy" not in capsys.readouterr().out
    assert run.sync.applied == {"firewall", "cluster", "release"}
    change_files(etcd.run(json=True), desired.configure)
    assert json.loads(capsys.readouterr().out)["started"] == []


@pytest.mark.parametrize("group", [desired.install, desired.configure])
def test_dry_run_of_configure_warns_about_restarts_and_templates(etcd, capsys, group):
    etcd.deploy()
    change_log_level(etcd)
    etcd.path.with_name("templates").mkdir()
    change_files(etcd.run(dry_run=True), group)
    output = capsys.readouterr().err
    for warning in ("would need a restart", "templates"):
        assert (warning in output) == (group is desired.configure)
    assert not etcd.history


@pytest.mark.parametrize("task", [deploy, desired.distribute, desired.configure])
def test_settings_that_reject_the_members_certificates_are_refused(etcd, task):
    etcd.deploy(tls=True)
    etcd.configure(settings={"peer-cert-allowed-cn": "nobody"})
    call = deploy if task is deploy else partial(change_files, group=task)
    etcd.refuses(lambda: call(etcd.run(yes=True)), "config-rejected")
    change_files(etcd.run(), desired.install)


@pytest.mark.parametrize(
    ("is_dry", "task"), [(False, "deploy"), (True, "upgrade"), (False, "upgrade")]
)
def test_missing_pki_dir_is_refused(etcd, is_dry, task):
    etcd.deploy(tls=True)
    shutil.rmtree(etcd.pki)
    run = etcd.run(dry_run=is_dry, task=TaskSpec(name=task))
    etcd.refuses(lambda: deploy(run), "pki-of-other-cluster")
    assert not etcd.pki.exists()


def test_dry_run_without_pki_dir_compares_everything_else(etcd, capsys):
    etcd.deploy(tls=True)
    revoke_former_member(etcd)
    deploy(etcd.run())
    etcd.history.clear()
    assert "not_compared" not in dry_run(etcd, capsys)
    shutil.rmtree(etcd.pki)
    document = dry_run(etcd, capsys)
    assert (document["plan"], len(document["not_compared"])) == ([], 1)

    machine = etcd["etcd02"]
    for source in ("conf", "running"):
        settings = getattr(machine.facts, source)
        kept = {name: value for name, value in settings.items() if "CRL" not in name}
        machine.update(**{source: kept})
    plan = dry_run(etcd, capsys)["plan"]
    assert plan == ["etcd02  systemctl restart etcd  (client-crl-file, peer-crl-file)"]


@pytest.mark.parametrize("path", [paths.CLIENT_CA, paths.PEER_CA])
def test_dry_run_without_pki_dir_finds_a_ca_that_is_not_loaded(etcd, capsys, path):
    etcd.deploy(tls=True)
    add = etcd["etcd02"].files[path] + foreign_ca(etcd)
    etcd["etcd02"].edit(path, add)
    shutil.rmtree(etcd.pki)
    (line,) = dry_run(etcd, capsys)["plan"]
    assert line.startswith("etcd02  systemctl restart etcd")


def test_revocation_restarts_only_members_with_older_connections(etcd, capsys):
    etcd.deploy(tls=True)
    etcd["etcd03"].clients = [CLIENT]
    assert dry_run(etcd, capsys)["plan"] == []
    revoke_former_member(etcd)
    assert dry_run(etcd, capsys)["plan"][-1].startswith("etcd03  systemctl restart")
    deploy(etcd.run())
    assert etcd.did("restart") == ["etcd03"]


def test_revocation_adds_no_restart_to_a_rolling_restart(etcd, capsys):
    etcd.deploy(tls=True)
    etcd["etcd03"].clients = [CLIENT]
    revoke_former_member(etcd)
    change_log_level(etcd)
    plan = dry_run(etcd, capsys)["plan"]
    assert sum("systemctl restart" in line for line in plan) == len(NAMES)


def test_deploy_finishes_if_connections_cannot_be_closed(etcd, capsys):
    etcd.deploy(tls=True)
    etcd["etcd03"].clients = [CLIENT]
    etcd["etcd03"].update_next_start(is_masked=True)
    revoke_former_member(etcd)
    capsys.readouterr()
    with pytest.raises(ConnectionsStayOpen):
        deploy(etcd.run(json=True))
    assert json.loads(capsys.readouterr().out)["restarted"] == []


def test_timer_is_updated_only_on_deployed_hosts_that_have_it(etcd):
    has_timer = {paths.BACKUP_TIMER: path()}
    adopted = serving("etcd03", paths=has_timer, runtime=Runtime())
    facts = three(serving, serving("etcd02", paths=has_timer), adopted)
    run = etcd.run()
    updates = dict.fromkeys(
        [paths.BACKUP_TIMER, paths.METRICS_TIMER], lambda run, hosts: (run, hosts)
    )
    assert timer_steps(run, facts, updates) == [(run, ["etcd02"])]


def test_deploy_updates_the_timers(etcd):
    etcd.deploy()

    def update(run, hosts):
        return Step([], lambda: etcd.history.append(f"update {run.names[1]}"))

    deploy(etcd.run(), timers={paths.UNIT: update})
    assert etcd.history == ["update etcd02"]


@pytest.mark.parametrize(
    "known", [{"data": "wal"}, {"runtime": Runtime()}, {"ca_files": {"ca.pem": "pem"}}]
)
def test_one_sign_of_a_cluster_means_that_the_hosts_are_not_untouched(known):
    assert is_untouched(three(fresh))
    assert not is_untouched(three(fresh, fresh("etcd02", **known)))


def test_only_a_new_cluster_gets_a_separate_peer_ca(etcd, capsys):
    """The CA was created before the first deploy, for example by the operator."""
    etcd.configure(tls=True)
    run = etcd.run()
    make_ca(run.keystore, run.now())
    for file in etcd.pki.glob("peer-ca*"):
        file.unlink()
    assert any("pki/peer-ca.pem" in line for line in dry_run(etcd, capsys)["plan"])
    deploy(etcd.run())
    cas = etcd["etcd02"].facts.ca_files
    assert cas[paths.PEER_CA] != cas[paths.CLIENT_CA]


def test_diff_shows_the_changed_lines(etcd, capsys):
    etcd.deploy()
    change_log_level(etcd)
    diffs = dry_run(etcd, capsys, diff=True)["diffs"]
    assert any("+ETCD_LOG_LEVEL" in diff["diff"] for diff in diffs)


def test_start_keeps_the_settings_with_which_a_new_cluster_was_configured(etcd):
    change_files(etcd.run(), desired.install)
    change_files(etcd.run(), desired.configure)
    change_log_level(etcd)
    start(etcd.run())
    assert etcd["etcd02"].facts.identity
    assert "warn" not in log_levels(etcd, "conf")


def test_only_deploy_starts_a_member_that_is_down_with_stale_cas(etcd):
    etcd.deploy(tls=True)
    current = etcd["etcd02"].files[paths.CLIENT_CA]
    (etcd.pki / "trusted").mkdir()
    old_ca = put(etcd.pki / "trusted/old.pem", foreign_ca(etcd)).read_bytes()
    etcd["etcd02"].apply(File(paths.CLIENT_CA, old_ca))
    etcd["etcd02"].stop()
    etcd.refuses(lambda: start(etcd.run()), "member-has-older-cas")
    change_files(etcd.run(), desired.install)
    change_files(etcd.run(), desired.configure)
    deploy(etcd.run(yes=True))
    assert current in etcd["etcd02"].files[paths.CLIENT_CA]


def test_host_keeps_certificates_that_are_newer_than_those_in_pki_dir(etcd, capsys):
    etcd.deploy(tls=True)
    older = etcd.pki.with_name("older")
    shutil.copytree(etcd.pki, older)
    shutil.rmtree(etcd.pki / "members/etcd02")
    later = etcd.run()
    tomorrow = later.now() + timedelta(days=1)
    later.now = lambda: tomorrow
    deploy(later)
    newer = etcd["etcd02"].files[paths.PEER]
    etcd.configure("pki", dir=older.name)
    for group in (desired.configure, desired.distribute):
        capsys.readouterr()
        run = etcd.run()
        run.now = later.now
        change_files(run, group)
        has_warning = "keeping the certificates on etcd02:" in capsys.readouterr().err
        assert has_warning == (group is desired.distribute)
    assert etcd["etcd02"].files[paths.PEER] == newer
    revoke_member.revocation_step(run, ["etcd02"]).do()
    crl = x509.load_der_x509_crl(run.keystore.read(REVOKED))
    serial = x509.load_pem_x509_certificate(newer).serial_number
    assert crl.get_revoked_certificate_by_serial_number(serial)


def test_deploy_warns_about_a_drop_in_before_a_restart(etcd, capsys):
    etcd.deploy()
    etcd["etcd02"].update_unit(drop_ins=("/etc/limits.conf",))
    change_log_level(etcd)
    deploy(etcd.run())
    assert "/etc/limits.conf" in capsys.readouterr().err


def test_replacing_a_certificate_with_other_names_must_be_confirmed(etcd):
    etcd.deploy(tls=True)
    host = etcd["etcd02"]
    own = host.files[paths.SERVER]
    host.edit(paths.SERVER, etcd["etcd03"].files[paths.SERVER])
    etcd.refuses(lambda: deploy(etcd.run()), "no-terminal")
    deploy(etcd.run(yes=True))
    assert host.files[paths.SERVER] == own


def test_settings_of_an_adopted_member_are_tested_with_its_own_binary(etcd):
    etcd.deploy()
    host = etcd["etcd02"]
    own = AdoptedUnit(version=host.facts.running_version)
    host.update(runtime=own, releases={}, executable="/usr/bin/etcd")
    change_log_level(etcd)
    deploy(etcd.run(dry_run=True))
    host.rejects = "warn"
    etcd.refuses(lambda: deploy(etcd.run(dry_run=True)), "config-rejected")


def test_other_tasks_need_a_current_pki_dir_and_members_with_current_cas(etcd):
    etcd.deploy(tls=True)

    def check() -> None:
        run = etcd.run()
        require_matching_pki_dir(desired_states(run, run.fleet.all(read_facts)))

    (etcd.pki / "trusted").mkdir()
    old_ca = put(etcd.pki / "trusted/old.pem", foreign_ca(etcd)).read_bytes()
    etcd["etcd02"].apply(File(paths.CLIENT_CA, old_ca))
    etcd["etcd02"].stop()
    etcd.refuses(check, "member-has-older-cas")
    shutil.rmtree(etcd.pki)
    etcd.refuses(check, "pki-of-other-cluster")


@pytest.mark.parametrize("known", [{"data": ""}, {"ca_files": {}}])
def test_dry_run_needs_pki_dir_only_for_members_with_data_and_cas(etcd, known):
    member = {"ca_files": {paths.CLIENT_CA: "pem"}}
    etcd.configure(tls=True)
    run = etcd.run(dry_run=True, task=TaskSpec(name="deploy"))
    assert [*skipped_comparisons(run, three(partial(serving, **member)))]
    assert not [*skipped_comparisons(run, three(partial(serving, **member | known)))]
