"""Faults in the middle of a rolling change, while clients write.

The run must stop, report the cause, and take no other member down. After the
repair, the same command must finish the change.
"""

import signal
from collections.abc import Callable
from dataclasses import dataclass

import pytest

from tests.support.clients.writer import Writer
from tests.support.cluster.archiver import hinted
from tests.support.cluster.deployment import settled
from tests.support.cluster.held_commands import AT_RESTART
from tests.support.cluster.outages import LED
from tests.support.cluster.releases import BREAK, MEND, archives, goes
from tests.support.cluster.restarts import PROCESS, leader
from tests.support.hosts import NAMES, NEW, OLD, PATCH, VERSION, Hosts, Project
from tests.support.phrases import phrase
from tests.support.process import Process
from tests.support.projects import NewProject

pytestmark = pytest.mark.slow

MEMBER = "/var/lib/etcd/default.etcd/member"
# Rules that drop connections from peers (INBOUND) or responses from them (ANSWERS).
INBOUND, ANSWERS = (
    f"ip saddr 198.18.40.0/24 tcp {port} 2380 drop" for port in ("dport", "sport")
)


@dataclass(frozen=True)
class Scene:
    """A run, and the members in the order in which it restarts them."""

    hosts: Hosts
    first: str
    second: str
    led: str
    run: Process


Act = Callable[[Scene], object]


@dataclass(frozen=True)
class Fault:
    """A fault just before ``first`` restarts, its repair, and the expected error."""

    strikes: Act
    mend: Act
    code: int
    words: tuple[str, ...] = ()


def on_first(script: str) -> Act:
    return lambda scene: scene.hosts.sh(scene.first, script)


def on_second(script: str) -> Act:
    return lambda scene: scene.hosts.sh(scene.second, script)


UNREADABLE = (
    on_first(f"chown root {MEMBER}; chmod 000 {MEMBER}"),
    on_first(f"chown etcd {MEMBER}; chmod 700 {MEMBER}"),
)
CUT = (
    lambda scene: scene.hosts.lab.cut(scene.first),
    lambda scene: scene.hosts.lab.heal(scene.first),
)
OFF = (
    lambda scene: scene.hosts.lab.off(scene.second),
    lambda scene: scene.hosts.lab.on(scene.second),
)
STOPPED = (on_second("systemctl stop etcd"), on_second("systemctl start etcd"))
KILLED = Fault(
    lambda scene: scene.run.signal(signal.SIGKILL), lambda scene: None, -signal.SIGKILL
)

FAULTS = {
    "it does not come back": Fault(
        *UNREADABLE, 4, ("{first}: ", MEMBER, "{second}, {led}")
    ),
    "its link is cut": Fault(*CUT, 4, ("{first}: ", "{second}, {led}")),
    "another loses power": Fault(*OFF, 5, ("{second}: ",)),
    "another's etcd stops": Fault(*STOPPED, 5, ("{second}: ",)),
}


def stops(project: Project, fault: Fault, *task: str) -> None:
    """Inject ``fault`` at the first restart of ``task``, and repair it afterwards.

    Clients must be able to write throughout, no other member may restart, and no
    write may be lost.
    """
    hosts = project.hosts
    led = leader(project)
    first, second = sorted(set(NAMES) - {led})
    before = hosts.each(PROCESS)
    with Writer(project) as writer:
        hosts.eventually(lambda: writer.acknowledged)
        held = hosts.hold(first, "timeout", when=AT_RESTART)
        scene = Scene(hosts, first, second, led, project.start(*task))
        held.reached(180)  # an upgrade starts with a backup
        fault.strikes(scene)
        held.release()
        done = scene.run.end(300)
        print(f"{' '.join(task)} ended with {done.code}:\n{done.stderr}")
        hosts.sh(first, "rm -f /usr/local/sbin/timeout")
        written = len(writer.acknowledged)
        hosts.eventually(lambda: len(writer.acknowledged) > written + 5, 60)
        on = [name for name in (second, led) if hosts.pid(name)]
        after = hosts.each(
            f"[ $(systemctl show etcd -P MainPID) = 0 ] || {PROCESS}", on
        )
        assert {name: process for name, process in after.items() if process} == {
            name: before[name] for name in on if after[name]
        }
        fault.mend(scene)
        hosts.eventually(lambda: set(hosts.each(LED).values()) == {"yes"}, 60)
    assert writer.lost() == {}
    done.failed(
        fault.code,
        *(text.format(first=first, second=second, led=led) for text in fault.words),
    )


@pytest.mark.parametrize(
    "rule", [INBOUND, ANSWERS], ids=["what they dial", "what they answer"]
)
def test_restart_survives_or_reports_a_one_way_partition(
    cluster: Project, hosts: Hosts, rule: str
) -> None:
    """Either etcd copes with the partition, or the run names the affected member."""
    led = leader(cluster)
    first, second = sorted(set(NAMES) - {led})
    with Writer(cluster) as writer:
        held = hosts.hold(first, "timeout", when=AT_RESTART)
        run = cluster.start("restart")
        held.reached()
        hosts.firewall(first, rule)
        held.release()
        done = run.end(300)
        print(f"ended with {done.code}:\n{done.stderr}")
        hosts.firewall(first, "")
        hosts.sh(first, "rm -f /usr/local/sbin/timeout")
        hosts.eventually(lambda: set(hosts.each(LED).values()) == {"yes"}, 60)
    assert writer.lost() == {}
    if done.code:
        done.failed(done.code, f"{first}: ", f"{second}, {led}")
    cluster.inv("restart").ok()
    settled(cluster)


CRASH = "/opt/etcd/{end}/etcd"


def crash(end: str) -> Fault:
    """Return a fault that overwrites the new binary after its preflight check."""
    program = CRASH.format(end=end)
    return Fault(
        on_first(BREAK.format(program)),
        on_first(MEND.format(program)),
        4,
        (
            "{first}: ",
            f"the program of etcd {end}",  # from etcd-status.sh
            phrase("; rolled back to "),
            "{second}, {led}",
        ),
    )


# An older 3.5 would restart once more before its upgrade, to write a Raft snapshot.
WAYS = {"upgrade": (OLD, VERSION), "downgrade": (VERSION, "3.5.30")}


CASES = [
    *(
        pytest.param(task, fault, id=f"{task}-{name}")
        for task in ("restart", "deploy", *WAYS)
        for name, fault in FAULTS.items()
        if not (task in WAYS and name == "it does not come back")
    ),
    *(
        pytest.param(task, crash(end), id=f"{task}-it crashes")
        for task, (_, end) in WAYS.items()
    ),
    # The crash matrix kills the other three tasks.
    pytest.param("downgrade", KILLED, id="downgrade-killed"),
]


@pytest.mark.parametrize(("task", "fault"), CASES)
def test_rolling_change_stops_at_a_fault_and_resumes(
    project: NewProject, hosts: Hosts, task: str, fault: Fault
) -> None:
    if task in WAYS:
        start, end = WAYS[task]
        new = project(version=start, release=archives(hosts, start, end))
        new.inv("deploy").ok()
        stops(new, fault, task, f"--to={end}")
        goes(new, hosts, task, end)
        return

    new = project()
    new.inv("deploy").ok()
    if task == "deploy":
        new.config["cluster"]["settings"] = {"snapshot-count": 9000}
        new.write()
    stops(new, fault, task)
    before = hosts.each(PROCESS)
    with Writer(new) as writer:
        new.inv(task).ok()
    assert writer.lost() == {}
    if task == "restart":
        assert not set(hosts.each(PROCESS).items()) & set(before.items())
    settled(new)


def test_partial_downgrade_can_be_canceled(project: NewProject, hosts: Hosts) -> None:
    """Until the downgrade is canceled, etcd keeps the older cluster version."""
    start, end = WAYS["downgrade"]
    new = project(version=start, release=archives(hosts, start, end))
    new.inv("deploy").ok()
    led = leader(new)
    second = sorted(set(NAMES) - {led})[1]
    with Writer(new) as writer:
        held = hosts.hold(second, "timeout", when=AT_RESTART)
        run = new.start("downgrade", f"--to={end}")
        held.reached(180)
        run.signal(signal.SIGKILL)
        run.end()
        held.release()
        hosts.eventually(lambda: set(hosts.each(LED).values()) == {"yes"}, 60)
        for task in ("doctor", "status"):
            text = " ".join(new.inv(task).stdout.split())
            assert f"inv downgrade --to={end}" in text
        done = new.start("upgrade", f"--to={start}").end(300).ok()
        assert phrase("Cancel the downgrade") in done.stderr
    assert writer.lost() == {}
    goes(new, hosts, "upgrade", start)


def test_upgrade_killed_at_an_intermediate_release_gives_advice(
    project: NewProject, hosts: Hosts
) -> None:
    """config.yaml still has the previous release, which `inv start` must tolerate."""
    new = project(version=OLD, release=archives(hosts, OLD, PATCH, NEW))
    new.inv("deploy").ok()
    led, program = leader(new), CRASH.format(end=PATCH)
    with Writer(new) as writer:
        held = hosts.hold(led, "timeout", when=AT_RESTART)
        run = new.start("upgrade", f"--to={NEW}")
        held.reached(240)
        run.signal(signal.SIGKILL)
        run.end()
        hosts.sh(led, BREAK.format(program))
        held.release()
        hosts.eventually(
            lambda: hosts.sh(led, "systemctl show etcd -P ActiveState") == "activating"
        )
        done = new.inv("upgrade", f"--to={NEW}")
        done.failed(5, led, phrase(f"down, with etcd {PATCH}"))
        hosts.sh(led, MEND.format(program))
        new.inv(*hinted(done.stderr, "start ")).ok()
    assert writer.lost() == {}
    goes(new, hosts, "upgrade", NEW)
