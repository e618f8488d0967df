"""Services that systemd stops together with etcd."""

import re
import signal
from dataclasses import replace

import pytest

from tests.support.hosts import NAMES, members
from tests.support.phrases import phrase
from tests.support.scenarios import guide
from tests.support.scenarios.installations import built
from tests.support.scenarios.layouts import PLAIN

FIRST = NAMES[0]
ALL = ("test-requires", "test-binds", "test-part", "test-indirect")
RESTORE = ("restore", "latest", "--yes")


@pytest.fixture
def single(project):
    ours = project(members=members(FIRST))
    ours.inv("deploy").ok()
    ours.inv("backup").ok()
    return ours


def add_services(hosts, etcd="etcd.service"):
    """Start one service for each kind of dependency, and leave test-off stopped."""
    dependencies = {
        "test-requires": f"Requires={etcd}",
        "test-binds": f"BindsTo={etcd}",
        "test-part": f"PartOf={etcd}",
        "test-indirect": "Requires=test-requires.service",
        "test-wants": f"Wants={etcd}",
        "test-off": f"Requires={etcd}",
    }
    for name, line in dependencies.items():
        unit = f"[Unit]\n{line}\nAfter={etcd}\nStartLimitIntervalSec=0\n[Service]\n"
        unit += "ExecStartPre=/bin/test ! -e /run/broken-%N\nExecStart=/bin/sleep 900\n"
        unit += "[Install]\nWantedBy=multi-user.target"
        hosts.put(FIRST, f"/etc/systemd/system/{name}.service", unit, 0o644)
    hosts.sh(FIRST, "systemctl enable --quiet test-off test-requires")
    hosts.sh(FIRST, f"systemctl start test-wants {' '.join(ALL)}")


def running(hosts):
    units = hosts.sh(FIRST, "systemctl list-units --state=active 'test-*'")
    return {*re.findall(r"test-\w+", units)} - {"test-wants"}


def started_by(done):
    """Return the services that a task reports having started, each only once."""
    ending = phrase(", which had stopped with etcd")
    lines = [line for line in done.stderr.splitlines() if ending in line]
    names = re.findall(r"test-\w+", " ".join(lines))
    assert len(names) == len({*names}), done
    return {*names}


def follow_advice(hosts, done, unit):
    (command,) = re.findall(f"systemctl start {unit}.*", done.stderr)
    hosts.sh(FIRST, command)
    assert unit in running(hosts)


def kill_at_start(project, *task):
    """Kill a task when it runs ``systemctl start etcd``, which still takes effect."""
    held = project.hosts.hold(FIRST, "systemctl", '[ "$*" = "start etcd.service" ]')
    process = project.start(*task)
    held.reached()
    process.signal(signal.SIGKILL)
    held.release()
    process.end()


def assert_named(done, hint="Wants="):
    (line,) = [line for line in done.stderr.splitlines() if hint in line]
    assert {*re.findall(r"test-\w+", line)} == {*ALL}


@pytest.mark.slow
def test_tasks_name_dependents_and_leave_them_running(single, bare):
    ours = single
    add_services(bare)
    assert "Wants=" not in ours.inv("deploy").ok().stderr
    for task in ("restart --dry-run", "restart"):
        assert_named(ours.inv(*task.split()).ok())
        assert running(bare) == {*ALL}, task
    assert_named(ours.inv(*RESTORE).ok(), "only if it has BindsTo=")
    assert running(bare) == {*ALL}

    with ours.changed("cluster", unit={"Service": {"ExecStartPre": "/bin/false"}}):
        assert_named(ours.inv("deploy").failed(4))
    assert running(bare) == {*ALL}

    assert_named(ours.inv("stop", "--yes").ok())
    assert not running(bare)
    assert started_by(ours.inv("start").ok()) == running(bare) == {*ALL}
    assert_named(ours.inv("destroy", "--yes").ok())
    assert not running(bare)


@pytest.mark.slow
def test_start_skips_what_the_operator_has_changed(single, bare):
    add_services(bare)
    single.inv("stop", "--yes").ok()
    bare.sh(FIRST, "touch /run/broken-test-part")
    done = single.inv("deploy").ok()
    assert running(bare) == started_by(done) == {*ALL} - {"test-part"}
    bare.sh(FIRST, "rm /run/broken-test-part")
    follow_advice(bare, done, "test-part")
    assert running(bare) == {*ALL}

    bare.sh(FIRST, "systemctl stop test-indirect")
    single.inv("stop", "--yes").ok()
    bare.sh(FIRST, "systemctl disable --quiet test-requires")
    bare.sh(FIRST, "rm /etc/systemd/system/test-binds.*; systemctl daemon-reload")
    assert started_by(single.inv("start").ok()) == running(bare) == {"test-part"}


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_record_ends_when_someone_else_starts_etcd(single, bare):
    add_services(bare)
    for by_hand in ("start", "start stop"):
        single.inv("stop", "--yes").ok()
        for verb in by_hand.split():
            bare.sh(FIRST, f"systemctl {verb} etcd")
        for task in ("deploy", "restart"):
            single.inv(task).ok()
            assert not running(bare), (by_hand, task)
        bare.sh(FIRST, f"systemctl start {' '.join(ALL)}")

    single.inv("stop", "--yes").ok()
    bare.lab.off(FIRST)
    bare.lab.on(FIRST)
    bare.eventually(lambda: running(bare) == {"test-requires", "test-off"})
    bare.sh(FIRST, "systemctl disable --quiet --now test-requires test-off")
    single.inv("deploy").ok()
    assert not running(bare)


@pytest.mark.slow
def test_record_survives_a_failed_and_a_killed_start(single, bare):
    add_services(bare)
    single.inv("stop", "--yes").ok()
    bare.sh(FIRST, "mv /etc/etcd/ssl/peer.pem /root")
    single.inv("start", FIRST).failed(4)
    retries = "systemctl show etcd --property=NRestarts --value"
    bare.eventually(lambda: bare.sh(FIRST, retries) != "0")
    bare.sh(FIRST, "mv /root/peer.pem /etc/etcd/ssl")
    assert started_by(single.inv("start").ok()) == running(bare) == {*ALL}

    single.inv("stop", "--yes").ok()
    kill_at_start(single, "start")
    bare.eventually(lambda: single.inv("health").code == 0)
    single.inv("compact").ok()
    assert not running(bare)
    assert started_by(single.inv("start").ok()) == running(bare) == {*ALL}


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_restore_starts_only_what_it_has_stopped(single, bare):
    add_services(bare)
    done = single.inv(*RESTORE, "--as-it-is").ok()
    assert running(bare) == {*ALL} - {"test-binds"}
    follow_advice(bare, done, "test-binds")

    kill_at_start(single, *RESTORE)
    bare.eventually(lambda: bare.sh(FIRST, "systemctl is-active etcd; :") == "active")
    assert "test-binds" not in running(bare)  # the data has not been verified
    bare.sh(FIRST, "systemctl stop test-part")
    assert started_by(single.inv(*RESTORE).ok()) == {"test-binds"}
    assert running(bare) == {*ALL} - {"test-part"}

    single.inv("stop", "--yes").ok()
    done = single.inv(*RESTORE).ok()
    single.inv("start").ok()
    assert not running(bare)
    follow_advice(bare, done, "test-indirect")

    bare.sh(FIRST, "rm -r /var/lib/etcd/default.etcd; systemctl kill -s KILL etcd")
    bare.eventually(lambda: not running(bare))
    done = single.inv(*RESTORE).ok()
    assert not running(bare)
    follow_advice(bare, done, "test-requires")


@pytest.mark.slow
def test_tasks_do_not_run_the_job_of_a_timer(single, bare):
    job = "[Unit]\nRequires=etcd.service\nAfter=etcd.service\n[Service]\nType=oneshot\n"
    job += "ExecStart=/bin/sh -c 'echo run >>/run/test-job'"
    timer = "[Unit]\nRequires=test-job.service\n[Timer]\nOnActiveSec=1d"
    bare.put(FIRST, "/etc/systemd/system/test-job.service", job, 0o644)
    bare.put(FIRST, "/etc/systemd/system/test-job.timer", timer, 0o644)
    bare.sh(FIRST, "systemctl start test-job.timer test-job; : >/run/test-job")
    for task in (["restart"], RESTORE, ["stop", "--yes"], ["start"]):
        done = single.inv(*task).ok()
        assert bare.sh(FIRST, "cat /run/test-job") == "", task
        bare.sh(FIRST, "systemctl is-active test-job.timer")
        assert ("systemctl stop test-job.timer" in done.stderr) == ("stop" in task)


def add_restarting_service(hosts, dependency, etcd="etcd.service"):
    """Make etcd slow to stop, and add a service that restarts until etcd is back."""
    slow = "[Service]\nExecStop=/bin/sleep 3"
    hosts.put(FIRST, f"/etc/systemd/system/{etcd}.d/slow.conf", slow, 0o644)
    unit = f"""[Unit]
{dependency}={etcd}
After={etcd}
StartLimitIntervalSec=0
[Service]
ExecStart=/bin/sh -c 'while systemctl is-active {etcd} etcd; do sleep .3; done; false'
Restart=on-failure
RestartSec=1"""
    hosts.put(FIRST, "/etc/systemd/system/test-app.service", unit, 0o644)
    hosts.sh(FIRST, "systemctl daemon-reload; systemctl start test-app")


@pytest.mark.slow
@pytest.mark.parametrize("dependency", ["Requires", "Wants"])
def test_restarting_service_cannot_fail_a_restore(single, bare, dependency):
    add_restarting_service(bare, dependency)
    single.inv(*RESTORE).ok()
    bare.eventually(lambda: running(bare) == {"test-app"})


@pytest.mark.slow
@pytest.mark.parametrize("name", ["etcd.service", "etcd3.service"])
def test_restarting_service_cannot_fail_a_takeover(project, bare, name):
    kind = replace(PLAIN, unit=f"/etc/systemd/system/{name}")
    ours = built(project, bare, kind, [FIRST])
    add_restarting_service(bare, "Wants", name)
    for task in (f"adopt {guide.ALL[0]}", "put /kept yes", "deploy"):
        ours.inv(*task.split()).ok()
    assert ours.inv("get", "/kept").ok().lines == ["yes"]
    assert bare.sh(FIRST, "find /run/systemd/system -name '*etcdops*'") == ""
    bare.eventually(lambda: running(bare) == {"test-app"})


@pytest.mark.slow
def test_stop_and_destroy_name_the_service_that_starts_etcd(single, bare):
    add_restarting_service(bare, "Wants")
    for task in ("destroy", "stop"):
        done = single.inv(task, "--yes").failed(4, "test-app.service started it again")
        bare.eventually(lambda: running(bare) == {"test-app"})
    (command,) = re.findall("systemctl stop test-app.*", done.stderr)
    bare.sh(FIRST, command)
    assert "test-app" not in single.inv("stop", "--yes").ok().stderr


@pytest.mark.slow
@pytest.mark.parametrize(
    "kind",
    [
        replace(PLAIN, unit="/etc/systemd/system/etcd3.service"),
        replace(PLAIN, head="[Install]\nAlias=etcd3.service"),
    ],
    ids=["other unit", "alias"],
)
def test_dependents_survive_the_end_of_the_old_unit(project, bare, kind):
    ours = built(project, bare, kind, [FIRST])
    add_services(bare, "etcd3.service")
    assert_named(ours.inv("adopt", guide.ALL[0]).ok())
    for task in ("deploy", "restart"):
        assert_named(ours.inv(task).ok())
        assert running(bare) == {*ALL}, task


@pytest.mark.slow
def test_record_survives_a_start_that_waits_for_another_unit(project, bare):
    """With several members, the task first only queues each start."""
    first = dict.fromkeys(("Wants", "After"), "test-slow.service")
    ours = project(members=members(*NAMES[:2]), cluster={"unit": {"Unit": first}})
    ours.inv("deploy").ok()
    add_services(bare)
    ours.inv("stop", "--yes").ok()
    job = "[Service]\nType=oneshot\nExecStart=/bin/sh -c"
    job += " 'until [ -e /run/test-go ]; do sleep .1; done; rm /run/test-go'"
    bare.put(FIRST, "/etc/systemd/system/test-slow.service", job, 0o644)
    bare.sh(FIRST, "systemctl daemon-reload")
    held = bare.hold(NAMES[1], "systemctl", '[ "$2" = --no-block ]')
    process = ours.start("start")
    held.reached()
    bare.sh(FIRST, "touch /run/test-go")
    bare.eventually(lambda: bare.sh(FIRST, "pidof etcd; :"))
    bare.sh(FIRST, "rm /etc/systemd/system/test-slow.service; systemctl daemon-reload")
    held.release()
    assert started_by(process.end().ok()) == running(bare) == {*ALL}


@pytest.mark.slow
def test_restarting_service_cannot_fail_a_restore_over_another_unit(single, bare):
    """Another tool's unit has no assertion that blocks it during the restore."""
    bare.sh(FIRST, "sed -i '/^#/d; /^Assert/d' /etc/systemd/system/etcd.service")
    add_restarting_service(bare, "Wants")
    single.inv(*RESTORE).ok()
    assert bare.sh(FIRST, "find /run/systemd/system -name '*etcdops*'") == ""
    bare.eventually(lambda: running(bare) == {"test-app"})


def add_service(hosts, name, dependency, command, extra=""):
    unit = f"[Unit]\n{dependency}\nStartLimitIntervalSec=0\n[Service]\n{extra}\n"
    unit += f"ExecStart=/bin/sh -c '{command}'\n[Install]\nWantedBy=multi-user.target"
    hosts.put(FIRST, f"/etc/systemd/system/{name}.service", unit, 0o644)


def listed_by(done):
    marker = phrase(" depends on etcd, and is not running on ")
    return {*re.findall(rf"(test-\w+)\S*{marker}", done.stderr)}


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_services_come_back_or_are_named_after_a_failed_or_killed_restart(single, bare):
    """Without After=, systemd restarts a service while etcd is still down."""
    needs_etcd = "sleep .3; systemctl is-active etcd || exit {}; exec sleep 900"
    commands = {"test-fails": needs_etcd.format(1), "test-exits": needs_etcd.format(0)}
    for name, command in (commands | {"test-stopped": "exec sleep 900"}).items():
        add_service(bare, name, "Requires=etcd.service", command)
    gate = "until [ ! -e /run/test-gate ]; do sleep .1; done"
    drop_in = f"[Service]\nExecStartPre=/bin/sh -c '{gate}'"
    bare.put(FIRST, "/etc/systemd/system/etcd.service.d/gate.conf", drop_in, 0o644)
    units = "test-fails test-exits test-stopped"
    bare.sh(FIRST, f"systemctl daemon-reload; systemctl enable --quiet {units}")

    for how, task in (("fails", "deploy"), ("killed", "start"), ("killed", "deploy")):
        bare.sh(FIRST, f"systemctl start {units}; sleep 1; touch /run/test-gate")
        if how == "fails":
            with single.changed("cluster", start_timeout=5):
                assert listed_by(single.inv("restart").failed(4)) == {*commands}
        else:
            kill_at_start(single, "restart")
        bare.eventually(lambda: running(bare) == {"test-stopped"})
        bare.sh(FIRST, "systemctl stop test-stopped; rm /run/test-gate")
        bare.eventually(lambda: single.inv("health").code == 0)

        done = single.inv(task).ok()
        assert running(bare) == started_by(done) == {"test-fails"}, (how, task)
        assert listed_by(done) == {"test-exits", "test-stopped"}, (how, task)
        follow_advice(bare, done, "test-exits")
    assert not listed_by(single.inv("deploy").ok())


@pytest.mark.slow
def test_job_that_systemd_has_repeated_is_neither_started_nor_listed(single, bare):
    """systemd unloads the job that is not enabled as soon as it has ended."""
    jobs = ("test-enabled", "test-unloaded")
    job = "echo run >>/run/%N; [ $$(wc -l </run/%N) != 1 ] || exec sleep 900"
    for name in jobs:
        add_service(bare, name, "Requires=etcd.service\nAfter=etcd.service", job)
        bare.sh(FIRST, f"rm -f /run/{name}; systemctl start {name}")
    bare.sh(FIRST, "systemctl enable --quiet test-enabled")

    done = single.inv("restart").ok()

    assert not started_by(done) | listed_by(done)
    for name in jobs:
        assert bare.sh(FIRST, f"cat /run/{name}") == "run\nrun", name


@pytest.mark.slow
def test_escaped_names_are_started_and_stopped_starters_are_listed(single, bare):
    sleep = "exec sleep 900"
    add_service(bare, "test-wants@", "Wants=etcd.service", sleep, "Restart=always")
    bare.sh(FIRST, r"systemctl enable --quiet --now 'test-wants@shop\x2deu'")
    for task in ("start", "deploy"):
        done = single.inv("stop", "--yes").ok()
        (command,) = re.findall("systemctl stop 'test-wants.*", done.stderr)
        bare.sh(FIRST, command)
        done = single.inv(task).ok()
        assert "test-wants" not in bare.sh(FIRST, "systemctl list-units 'test-*'")
        (command,) = re.findall("systemctl start 'test-wants.*", done.stderr)
        bare.sh(FIRST, rf"{command}; systemctl is-active 'test-wants@shop\x2deu'")

    add_service(bare, "test-app@", "Requires=etcd.service", sleep)
    bare.sh(FIRST, r"systemctl enable --quiet --now 'test-app@shop\x2deu'")
    assert r"test-app@shop\x2deu.service" in single.inv("stop", "--yes").ok().stderr
    assert not running(bare)
    assert started_by(single.inv("start").ok()) == running(bare) == {"test-app"}
