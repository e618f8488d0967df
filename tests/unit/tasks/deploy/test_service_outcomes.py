"""The state in which start, stop, restart and reboot leave a simulated cluster."""

import json
from contextlib import nullcontext

import pytest

from etcdops import paths
from etcdops.errors import HostError, HostsFailed, Unhealthy
from etcdops.formats.etcd.restore_state import RestoreState
from etcdops.formats.etcd.runtime import Runtime
from etcdops.recovery.repository.repository import Repository
from etcdops.remote.cluster import health_gate
from etcdops.remote.hosts import desired
from etcdops.remote.hosts.resources import Symlink
from etcdops.remote.hosts.restart_state import DangerousSetting
from etcdops.remote.runs import dependents
from etcdops.remote.runs.client_impact import ClientImpact
from etcdops.tasks.deploy import reboot as reboot_module
from etcdops.tasks.deploy.guide_steps import change_files
from etcdops.tasks.deploy.reboot import reboot
from etcdops.tasks.deploy.start_stop_restart import (
    require_running,
    restart,
    start,
    stop,
)
from tests.support.builders.cluster_state import (
    NAMES,
    VERSION,
    prepared,
    serving,
    three,
)
from tests.support.builders.wal_archives import at
from tests.support.recordings import snapshots

LEADER_LAST = ["etcd02", "etcd03", "etcd01"]
DANGEROUS = (DangerousSetting("force-new-cluster", "/etc/a.conf"),)


@pytest.fixture(autouse=True)
def _deployed(etcd):
    etcd.deploy()


def stop_by_hand(etcd, *names: str) -> None:
    for name in names:
        etcd[name].stop()


def use_original_setup(etcd) -> None:
    for name in NAMES:
        etcd[name].update(runtime=Runtime(version=VERSION))


def interrupt_upgrade(etcd) -> None:
    etcd.configure(version="3.7.3")
    etcd["etcd03"].apply(Symlink(paths.CURRENT, "3.7.3"))


@pytest.mark.parametrize("members", [(), ["etcd02"]])
def test_start_leaves_the_running_members_alone(etcd, members):
    stop_by_hand(etcd, "etcd02")
    assert start(etcd.run(dry_run=True), members) is False
    assert not etcd.history
    assert start(etcd.run(), members) is False
    assert (etcd.history, etcd.serving) == (["start etcd02"], [*NAMES])
    assert etcd.effects == {ClientImpact.START}


@pytest.mark.parametrize(
    ("is_down", "is_dry", "reports"),
    [(False, False, 1), (True, False, 0), (False, True, 1), (True, True, 0)],
)
def test_start_reports_once_that_there_is_nothing_to_do(
    etcd, capsys, is_down, is_dry, reports
):
    if is_down:
        stop_by_hand(etcd, "etcd02")
    capsys.readouterr()
    start(etcd.run(dry_run=is_dry), ["etcd02"])
    output = capsys.readouterr().out
    assert output.count("nothing to do") == reports
    assert output.count("etcd is running") == (not is_dry)


def test_start_of_a_stopped_cluster_checks_its_health(etcd, capsys):
    stop_by_hand(etcd, *NAMES)
    start(etcd.run())
    assert etcd.serving == [*NAMES]
    assert "3 members healthy" in capsys.readouterr().out


def test_start_of_one_member_leaves_another_stopped(etcd):
    stop_by_hand(etcd, "etcd02", "etcd03")
    start(etcd.run(), ["etcd03"])
    assert etcd.serving == ["etcd01", "etcd03"]


@pytest.mark.parametrize("members", [(), ["etcd02"]])
def test_start_restarts_a_member_that_hangs(etcd, members):
    etcd["etcd02"].hangs = True
    start(etcd.run(), members)
    assert (etcd.history, etcd.serving) == (["restart etcd02"], [*NAMES])


def test_start_fails_at_once_if_every_member_hangs(etcd, clock):
    for name in NAMES:
        etcd[name].hangs = True
    clock.sleeps.clear()
    with pytest.raises(Unhealthy):
        start(etcd.run())
    assert (etcd.history, clock.sleeps) == ([], [])


@pytest.mark.parametrize("fault", ["unreachable", "lost data"])
def test_start_brings_up_the_intact_members_and_then_fails(etcd, fault):
    stop_by_hand(etcd, *NAMES)
    if fault == "unreachable":
        etcd["etcd02"].is_reachable = False
    else:
        etcd["etcd02"].lose_data()
    with pytest.raises(HostsFailed) as caught:
        start(etcd.run())
    assert [reason.host for reason in caught.value.reasons] == ["etcd02"]
    assert etcd.serving == ["etcd01", "etcd03"]


def test_start_is_refused_if_only_a_member_without_data_is_down(etcd):
    etcd["etcd02"].lose_data()
    etcd.refuses(lambda: start(etcd.run()), "data-gone")


@pytest.mark.parametrize("prepare", [use_original_setup, interrupt_upgrade])
def test_start_keeps_the_installed_files_and_waits_for_a_healthy_cluster(etcd, prepare):
    stop_by_hand(etcd, "etcd02")
    prepare(etcd)
    assert start(etcd.run(dry_run=True)) is False
    assert start(etcd.run()) is False
    assert etcd.history == ["start etcd02"]
    assert etcd["etcd02"].facts.running_version == VERSION

    stop_by_hand(etcd, "etcd02")
    etcd.after["start etcd02"] = etcd["etcd03"].stop
    with pytest.raises(Unhealthy, match="timed out"):
        start(etcd.run())


def test_start_refuses_another_minor_version_if_no_member_is_down(etcd):
    interrupt_upgrade(etcd)
    etcd.refuses(lambda: start(etcd.run()), "other-minor")


@pytest.mark.parametrize("state", ["stopped", "hanging"])
def test_member_is_not_started_with_a_dangerous_setting(etcd, state):
    etcd["etcd02"].hangs = True
    if state == "stopped":
        stop_by_hand(etcd, "etcd02")
    etcd["etcd02"].update_next_start(dangerous=DANGEROUS)
    etcd.refuses(lambda: start(etcd.run(), ["etcd02"]), "dangerous-setting")


def test_member_is_not_started_during_an_interrupted_restore(etcd):
    stop_by_hand(etcd, "etcd02")
    etcd["etcd03"].restore = RestoreState(blocked_by="1")
    etcd.refuses(lambda: start(etcd.run(), ["etcd02"]), "restore-cut-short")


@pytest.mark.parametrize(
    ("down", "is_rolled_back"), [(["etcd02", "etcd03"], True), (NAMES, False)]
)
def test_start_keeps_new_settings_that_only_lack_a_quorum(etcd, down, is_rolled_back):
    """etcd02 hangs after its start, which shows a fault only if it has a quorum."""
    stop_by_hand(etcd, *down)
    etcd.configure(settings={"log-level": "warn"})
    change_files(etcd.run(), desired.configure)
    machine = etcd["etcd02"]
    etcd.after["start etcd02"] = lambda: setattr(machine, "hangs", True)
    if is_rolled_back:
        with pytest.raises(HostError, match="rolled back"):
            start(etcd.run(), ["etcd02"])
    else:
        start(etcd.run(), ["etcd02"])
    assert (machine.facts.conf.get("ETCD_LOG_LEVEL") != "warn") == is_rolled_back


def test_start_creates_no_empty_cluster_if_the_store_has_its_data(etcd, tmp_path):
    members = at(etcd.config.member("etcd02").address)
    known = {"cluster": "etcd-cluster", "cluster_id": "c1", "members": members}
    backup = snapshots.make(tmp_path / "snapshot", 10, **known)
    store = Repository(etcd.run()).store
    store.add(tmp_path / "snapshot", backup, snapshots.no_progress)
    stop_by_hand(etcd, *NAMES)
    start(etcd.run())

    etcd.machines, etcd.members = {}, {}
    change_files(etcd.run(), desired.install)
    change_files(etcd.run(), desired.configure)
    etcd.refuses(lambda: start(etcd.run()), "store-has-data")


def test_stop_of_the_cluster_must_be_confirmed_and_stops_the_leader_last(etcd):
    etcd.refuses(lambda: stop(etcd.run()), "no-terminal")
    stop(etcd.run(yes=True))
    assert (etcd.history, etcd.serving) == ([f"stop {n}" for n in LEADER_LAST], [])
    assert etcd.effects == {ClientImpact.OUTAGE, ClientImpact.INTERRUPTION}


@pytest.mark.parametrize("alarm", ["", "NOSPACE"])
def test_stop_of_one_member_needs_no_confirmation(etcd, alarm):
    etcd.alarm = alarm
    stop(etcd.run(), ["etcd02"])
    assert etcd.serving == ["etcd01", "etcd03"]
    assert etcd.effects == {ClientImpact.INTERRUPTION}


def test_stop_names_the_dependent_services_before_it_asks(etcd, capsys, declines):
    etcd["etcd02"].update(dependents={"patroni.service": "running"})
    etcd.refuses(lambda: stop(etcd.run()), "not-confirmed")
    assert "patroni.service" in capsys.readouterr().err


def test_stop_includes_a_member_that_systemd_is_about_to_retry(etcd):
    stop_by_hand(etcd, "etcd02")
    etcd["etcd02"].update_unit(active="activating")
    stop(etcd.run(yes=True))
    assert etcd["etcd02"].facts.unit.active == "inactive"


def test_stop_of_a_majority_is_refused(etcd):
    etcd.refuses(lambda: stop(etcd.run(), NAMES[1:]), "would-lose-quorum")


@pytest.mark.parametrize("members", [(), ["etcd02"]])
def test_member_whose_files_were_deleted_is_not_stopped(etcd, members):
    etcd["etcd02"].update_next_start(lost=("database",))
    etcd.refuses(lambda: stop(etcd.run(yes=True), members), "files-lost")


@pytest.mark.parametrize(
    ("members", "order"), [("", LEADER_LAST), ("etcd01,etcd03", ["etcd03", "etcd01"])]
)
@pytest.mark.parametrize("alarm", ["", "NOSPACE"])
def test_restart_keeps_the_quorum(etcd, capsys, members, order, alarm):
    etcd.alarm = alarm
    etcd.after["restart etcd01"] = lambda: setattr(etcd, "alarm", "")
    capsys.readouterr()
    restart(etcd.run(json=True), members)
    assert (etcd.did("restart"), etcd.had_outage) == (order, False)
    document = json.loads(capsys.readouterr().out)
    assert document.pop("seconds") >= len(order)
    assert document == {"restarted": order, "canary": None}


def test_dry_run_of_restart_announces_the_restarts(etcd):
    restart(etcd.run(dry_run=True))
    assert (etcd.history, etcd.effects) == ([], {ClientImpact.RESTARTS})


def test_restart_warns_about_manual_changes(etcd, capsys):
    host = etcd["etcd02"]
    host.update_unit(drop_ins=("/etc/limits.conf",))
    host.edit(paths.UNIT, host.files[paths.UNIT] + b"# a note\n")
    restart(etcd.run())
    output = capsys.readouterr().err
    assert "/etc/limits.conf" in output
    assert f"{paths.UNIT} was changed by hand" in output


def test_restart_begins_with_the_member_that_hangs(etcd, capsys):
    etcd["etcd03"].hangs = True
    restart(etcd.run(dry_run=True))
    assert capsys.readouterr().out.count("systemctl restart etcd") == len(NAMES)
    restart(etcd.run())
    assert etcd.did("restart") == ["etcd03", "etcd02", "etcd01"]


def test_restart_fails_if_the_data_differs_afterward(etcd):
    etcd.after["restart etcd01"] = lambda: setattr(etcd["etcd01"], "data_hash", 2)
    with pytest.raises(Unhealthy, match="etcd01 holds different data"):
        restart(etcd.run())


def test_restart_is_refused_if_a_member_would_not_come_back(etcd):
    etcd["etcd03"].update_next_start(missing=(paths.CONF,))
    etcd.refuses(lambda: restart(etcd.run()), "would-not-start")


def test_restart_cannot_go_on_without_a_host_that_the_quorum_needs(etcd):
    etcd["etcd02"].is_reachable = False
    with pytest.raises(HostsFailed) as caught:
        restart(etcd.run(without=""))
    assert "--without" not in caught.value.hint
    run = etcd.run(without="etcd02", dry_run=True)
    etcd.refuses(lambda: restart(run), "would-lose-quorum")


@pytest.mark.parametrize("task", [restart, stop])
def test_host_of_another_cluster_is_refused(etcd, task):
    host = etcd["etcd02"]
    host.update(identity=host.facts.identity | {"cluster": "other"})
    etcd.refuses(lambda: task(etcd.run(yes=True)), "other-cluster")


def test_interrupted_upgrade_resumes_only_if_every_member_is_running(etcd):
    require_running(etcd.run(), three(serving), VERSION)
    with pytest.raises(Unhealthy, match=r"^etcd02 is down") as caught:
        require_running(etcd.run(), three(serving, prepared("etcd02")), VERSION)
    assert "`inv start etcd02`" in caught.value.hint


def reboot_hosts(etcd, members="", *, if_needed=False, before="", **options) -> None:
    reboot(etcd.run(**options), members, if_needed=if_needed, before=before)


@pytest.mark.parametrize(
    ("members", "if_needed", "order"),
    [
        ("", False, LEADER_LAST),
        ("etcd01,etcd02", False, ["etcd02", "etcd01"]),
        ("", True, ["etcd03"]),
        ("etcd02", True, []),
    ],
)
def test_reboot_keeps_the_quorum(etcd, capsys, members, if_needed, order):
    etcd["etcd03"].update(wants_reboot="linux-image")
    capsys.readouterr()
    reboot_hosts(etcd, members, if_needed=if_needed, json=True, dry_run=True)
    plan = json.loads(capsys.readouterr().out)["plan"]
    assert ([line.split()[0] for line in plan], etcd.history) == (order, [])
    assert etcd.effects == ({ClientImpact.RESTARTS} if order else set())

    reboot_hosts(etcd, members, if_needed=if_needed, json=True)
    assert (etcd.did("reboot"), etcd.had_outage) == (order, False)
    document = json.loads(capsys.readouterr().out)
    seconds = document.pop("seconds")
    assert seconds == len(order) * health_gate.SETTLE
    assert document == {"rebooted": order, **({"canary": None} if order else {})}
    assert not any(etcd[name].reboot_marker for name in NAMES)


def test_command_before_the_reboot_decides_which_hosts_need_one(etcd):
    etcd.after["upgrade etcd03"] = lambda: etcd["etcd03"].update(wants_reboot="glibc")
    reboot_hosts(etcd, if_needed=True, before="upgrade")
    assert (etcd.did("upgrade"), etcd.did("reboot")) == (LEADER_LAST, ["etcd03"])


@pytest.mark.parametrize(
    ("members", "if_needed", "order"),
    [
        ("", False, ["etcd03", "etcd01"]),
        ("etcd02", False, ["etcd02"]),
        ("", True, ["etcd02"]),
    ],
)
def test_only_a_plain_reboot_resumes_an_interrupted_one(
    etcd, members, if_needed, order
):
    etcd.after["reboot etcd02"] = etcd["etcd03"].stop
    with pytest.raises(Unhealthy):
        reboot_hosts(etcd)
    etcd.start(etcd["etcd03"])
    etcd["etcd02"].update(wants_reboot="glibc")
    etcd.history.clear()
    reboot_hosts(etcd, members, if_needed=if_needed, before="upgrade")
    assert etcd.did("reboot") == order


def test_failed_reboot_of_some_hosts_leaves_no_marker_on_the_others(etcd):
    etcd.after["reboot etcd02"] = etcd["etcd03"].stop
    with pytest.raises(Unhealthy):
        reboot_hosts(etcd, "etcd02,etcd03")
    assert [name for name in NAMES if etcd[name].reboot_marker] == ["etcd02", "etcd03"]


def test_failed_reboot_if_needed_leaves_nothing_to_resume(etcd):
    etcd["etcd02"].update(wants_reboot="glibc")
    etcd.after["reboot etcd02"] = etcd["etcd03"].stop
    with pytest.raises(Unhealthy):
        reboot_hosts(etcd, if_needed=True)
    assert not any(etcd[name].reboot_marker for name in NAMES)


def test_control_machine_is_not_rebooted(etcd, monkeypatch):
    own = etcd["etcd03"].facts.boot_id
    monkeypatch.setattr(reboot_module, "_local_boot_id", lambda: own)
    reboot_hosts(etcd)
    assert etcd.did("reboot") == ["etcd02", "etcd01"]


def test_reboot_is_refused_if_a_unit_would_not_start_at_boot(etcd):
    etcd["etcd03"].update_unit(enabled="disabled")
    etcd.refuses(lambda: reboot_hosts(etcd), "would-not-start")


def test_host_is_not_rebooted_if_the_command_has_deleted_its_files(etcd):
    host = etcd["etcd03"]
    etcd.after["upgrade etcd03"] = lambda: host.update_next_start(lost=("log",))
    with pytest.raises(HostsFailed) as caught:
        reboot_hosts(etcd, before="upgrade")
    assert [reason.kind for reason in caught.value.reasons] == ["files-lost"]
    assert etcd.did("reboot") == ["etcd02"]


def test_host_is_not_rebooted_if_the_command_fails(etcd):
    def fail() -> None:
        raise HostError("no space left")

    etcd.after["upgrade etcd03"] = fail
    with pytest.raises(HostError, match="no space left") as caught:
        reboot_hosts(etcd, before="upgrade")
    assert (caught.value.host, etcd.did("reboot")) == ("etcd03", ["etcd02"])


def test_command_may_take_hours(etcd):
    reboot_hosts(etcd, "etcd02", before="upgrade")
    assert etcd["etcd02"].timeouts['sh -c "$1"'] >= 3600


def test_reboot_fails_if_the_last_command_leaves_a_member_down(etcd):
    etcd.after["upgrade etcd01"] = etcd["etcd01"].stop
    with pytest.raises(Unhealthy):
        reboot_hosts(etcd, if_needed=True, before="upgrade")


def test_service_that_does_not_start_at_boot_stays_down_after_a_reboot(etcd):
    started = []
    units = "running\tpatroni.service\tenabled\nrunning\tdebug.service\tdisabled\n"
    etcd.scripts[dependents.NOTE.text] = lambda _: units
    etcd.scripts[dependents.START.text] = lambda _, scope, *units: started.extend(units)
    run = etcd.run()
    reboot(run, "etcd02", if_needed=False, before="")
    [*run.dependents.start(run.fleet, ["etcd02"])]
    assert started == ["patroni.service"]


def test_host_with_a_unit_that_was_edited_by_hand_is_rebooted(etcd):
    host = etcd["etcd02"]
    host.edit(paths.UNIT, host.files[paths.UNIT] + b"# a note\n")
    reboot_hosts(etcd, "etcd02")
    assert etcd.did("reboot") == ["etcd02"]


@pytest.mark.parametrize("hangs", [False, True])
def test_closed_client_port_of_another_host_is_not_blamed_on_the_reboot(etcd, hangs):
    def damage() -> None:
        etcd["etcd02"].hangs = hangs
        etcd["etcd03"].blocked_port = etcd.config.member("etcd03").client_endpoint.port

    etcd.after["reboot etcd02"] = damage
    with pytest.raises(Unhealthy) if hangs else nullcontext():
        reboot_hosts(etcd, "etcd02")


def test_dry_run_of_reboot_fails_on_an_unhealthy_cluster(etcd):
    stop_by_hand(etcd, "etcd03")
    with pytest.raises(Unhealthy, match="etcd03"):
        reboot_hosts(etcd, dry_run=True)


def test_reboot_waits_for_a_cluster_that_is_recovering(etcd, clock):
    stop_by_hand(etcd, "etcd03")
    clock.on_sleep = lambda _: etcd.start(etcd["etcd03"])
    reboot_hosts(etcd, "etcd02")
    assert (etcd.did("reboot"), etcd.had_outage) == (["etcd02"], False)


def test_reboot_is_refused_if_a_port_is_closed_or_will_be(etcd):
    etcd["etcd03"].is_blocked = True
    etcd.refuses(lambda: reboot_hosts(etcd, "etcd02"), "port-closed")
    etcd.configure("firewall", clients=[])
    etcd.deploy()
    etcd["etcd03"].firewall.is_permanent = False
    etcd.refuses(lambda: reboot_hosts(etcd), "port-closed")
    reboot_hosts(etcd, "etcd02")
    etcd["etcd02"].is_blocked = True
    etcd.refuses(lambda: reboot_hosts(etcd, "etcd02"), "port-closed")


@pytest.mark.parametrize("hangs", [False, True])
def test_port_that_a_reboot_has_closed_stops_the_next_reboot(etcd, hangs):
    fault = {"is_blocked": True, "hangs": hangs}
    etcd.after["reboot etcd02"] = lambda: vars(etcd["etcd02"]).update(fault)
    with pytest.raises(HostError, match="no further hosts") as caught:
        reboot_hosts(etcd)
    assert {reason.host for reason in caught.value.reasons} == {"etcd02"}
    assert etcd.did("reboot") == ["etcd02"]


def test_member_that_crashes_right_after_the_boot_stops_the_next_reboot(etcd, clock):
    def crash_soon() -> None:
        clock.on_sleep = lambda _: etcd["etcd02"].stop()

    etcd.after["reboot etcd02"] = crash_soon
    with pytest.raises(Unhealthy):
        reboot_hosts(etcd)
    assert etcd.did("reboot") == ["etcd02"]


def test_pending_settings_that_fail_after_the_boot_are_rolled_back(etcd, capsys):
    etcd.configure(settings={"log-level": "warn"})
    change_files(etcd.run(), desired.configure)
    etcd["etcd02"].crashes_with = "warn"
    with pytest.raises(HostError, match="rolled back"):
        reboot_hosts(etcd)
    assert (etcd.did("reboot"), etcd.serving) == (["etcd02"], [*NAMES])
    assert "this applies the change of log-level" in capsys.readouterr().err


def test_first_start_keeps_the_rule_of_a_connected_client(etcd):
    """Only deploy asks whether to lock a client out."""
    client = "198.51.100.7"
    etcd.configure("firewall", clients=[client])
    etcd.deploy()
    machine = etcd["etcd02"]
    machine.clients = [client]
    etcd["etcd03"].stop()
    etcd["etcd03"].update(identity={})
    etcd.configure("firewall", clients=[])
    assert start(etcd.run()) is True
    port = etcd.config.member("etcd02").client_endpoint.port
    assert machine.firewall.admits(client, port)
