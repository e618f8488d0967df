"""The cluster lock, the run record, and interrupted runs, on real hosts."""

import json
import signal
import time
from collections.abc import Iterator, Sequence
from typing import Any

import pytest

from etcdops.tasks.lab.image import SUDO_PASSWORD
from tests.support.hosts import NAMES, Held, Hosts, Process, Project
from tests.support.phrases import phrase

EARLIER_COMMAND = phrase("a command from an earlier run is still running on ")
JOURNAL = "journalctl --quiet --output=cat --identifier=etcdops --since=-10min"


@pytest.fixture
def tidy(cluster: Project, hosts: Hosts) -> Iterator[None]:
    """Allow time for held commands, and release them all after the test."""
    with cluster.changed("ssh", command_timeout=100):
        yield
    hosts.each("rm -f /run/etcdops-hold /usr/local/sbin/*")


def looking(hosts: Hosts) -> Held:
    """Block any run while it collects the host facts of etcd02."""
    return hosts.hold("etcd02", "sha256sum")


def first_to_end(runs: Sequence[Process]) -> Process:
    deadline = time.monotonic() + 60
    while time.monotonic() < deadline:
        if ended := [run for run in runs if run.ends_within(0.05)]:
            return ended[0]
    raise AssertionError("both go on, or wait")


def followers(cluster: Project) -> list[str]:
    """Return the followers in restart order."""
    rows = cluster.inv("status", "--json").ok().json()["members"]
    return [
        name for name, row in zip(NAMES, rows, strict=True) if row["role"] == "follower"
    ]


def records(cluster: Project) -> list[list[dict[str, Any]]]:
    """Return all run records, oldest first."""
    paths = sorted((cluster.directory / ".etcdops" / "runs").iterdir())
    return [
        [json.loads(line) for line in path.read_text().splitlines()] for path in paths
    ]


def told(cluster: Project, words: str) -> None:
    """Wait until the newest run has recorded a message that contains ``words``."""
    cluster.hosts.eventually(
        lambda: any(words in entry.get("text", "") for entry in records(cluster)[-1]),
        60,
    )


@pytest.mark.parametrize("rounds", [2, pytest.param(10, marks=pytest.mark.slow)])
def test_only_one_of_two_simultaneous_runs_proceeds(
    cluster: Project, hosts: Hosts, tidy: None, rounds: int
) -> None:
    for _ in range(rounds):
        held = looking(hosts)
        both = cluster.start("install"), cluster.start("install")
        held.reached()
        second = first_to_end(both)
        (first,) = (run for run in both if run is not second)
        second.end().failed(3, "root@", str(first.pid), "--break-lock")
        assert not first.ends_within(0.2)
        held.release()
        first.end().ok()


def test_lock_blocks_only_changes_and_expires_after_a_kill(
    cluster: Project, hosts: Hosts, tidy: None
) -> None:
    held = looking(hosts)
    run = cluster.start("install")
    held.reached()
    for words in (["health"], ["put", "/while", "locked"], ["get", "/while"]):
        cluster.inv(*words).ok()
    newest, *_ = cluster.inv("history", "--json").ok().json()
    assert (newest["task"], newest["state"], newest["exit"]) == (
        "install",
        "running",
        None,
    )
    cluster.inv("compact").failed(3, "install", "root@")
    assert "locked" in cluster.refusal_kinds()
    cluster.inv("compact", "--dry-run").ok()
    assert not run.ends_within(0)
    run.signal(signal.SIGKILL)
    run.end()
    states = [past["state"] for past in cluster.inv("history", "--json").ok().json()]
    assert states.count("cut short") == 1
    assert (
        phrase("outcome unknown") in cluster.inv("history", newest["run"]).ok().stdout
    )
    # The next run waits for the command left on etcd02, and needs no --break-lock.
    again = cluster.start("install")
    told(cluster, f"{EARLIER_COMMAND}etcd02")
    held.release()
    again.end().ok()
    for line in hosts.each(f"{JOURNAL} | tail -n 2").values():
        first, second = line.splitlines()
        assert newest["run"] in first and first.endswith(
            "the machine that ran it no longer answers"
        )
        assert "install" in second and "root@" in second
        assert phrase(f"ended with {0} after") in second


@pytest.mark.slow
def test_upkeep_waits_until_another_run_has_ended(
    cluster: Project, hosts: Hosts, tidy: None
) -> None:
    held = looking(hosts)
    first = cluster.start("install")
    held.reached()
    second = cluster.start("upkeep")
    told(cluster, phrase("another run has locked"))
    held.release()
    first.end().ok()
    second.end().ok()


def test_breaking_the_lock_stops_its_holder(
    cluster: Project, hosts: Hosts, tidy: None
) -> None:
    """A running command finishes first, and the holder stops before its next one."""
    first, *_ = followers(cluster)
    held = hosts.hold(first, "systemctl", when='[ "$1" = restart ]')
    run = cluster.start("restart")
    held.reached()
    other = cluster.start("compact", "--break-lock")
    hosts.eventually(lambda: "was broken by compact" in hosts.sh("etcd01", JOURNAL))
    assert not other.ends_within(1)
    held.release()
    other.end().ok()
    run.end().failed(4, "compact", "root@")


@pytest.mark.slow
def test_host_rebooted_during_a_run_is_locked_again(
    cluster: Project, hosts: Hosts, tidy: None
) -> None:
    first, second = followers(cluster)
    held = hosts.hold(first, "systemctl", when='[ "$1" = restart ]')
    run = cluster.start("restart")
    held.reached()
    hosts.lab.off(second)
    hosts.lab.on(second)
    hosts.eventually(
        lambda: hosts.sh(second, "systemctl is-active etcd", check=False) == "active"
    )
    held.release()
    run.end().ok()
    assert phrase(f"ended with {0} after") in hosts.sh(second, f"{JOURNAL} | tail -n 1")
    lines = [
        (entry["what"], entry["host"])
        for entry in records(cluster)[-1]
        if entry["event"] == "call"
    ]
    assert lines.count(("lock", second)) == 2


@pytest.mark.slow
def test_passwords_appear_in_no_record_or_journal(
    cluster: Project, hosts: Hosts
) -> None:
    word = "s3cret-of-etcd"
    cluster.env = {
        "ETCDOPS_SUDO_PASSWORD": SUDO_PASSWORD,
        "ETCDOPS_ETCD_PASSWORD": word,
    }
    try:
        with cluster.changed("ssh", user="opspw"):
            cluster.config["auth"] = {"user": "root"}
            cluster.write()
            cluster.inv("auth-enable", "--yes").ok()
            cluster.inv("restart").ok()
            cluster.inv("auth-disable", "--yes").ok()
            cluster.inv("etcdctl", "--", "user", "delete", "root").ok()
    finally:
        cluster.env = {}
        cluster.config.pop("auth", None)
        cluster.write()
    written = "".join(
        path.read_text() for path in (cluster.directory / ".etcdops" / "runs").iterdir()
    )
    told = cluster.inv("history", "auth-enable", "--calls").ok().stdout
    for secret in (word, SUDO_PASSWORD):
        assert secret not in written and secret not in told
        assert set(
            hosts.each(
                f"journalctl --quiet -t etcdops | grep -c -- {secret} || true"
            ).values()
        ) == {"0"}
    for path in (cluster.directory / ".etcdops" / "runs").iterdir():
        assert path.stat().st_mode & 0o777 == 0o600


def test_ctrl_c_stops_between_two_members(
    cluster: Project, hosts: Hosts, tidy: None
) -> None:
    """The current member recovers, the rest are listed, and a rerun succeeds."""
    first, second = followers(cluster)
    (leader,) = {*NAMES} - {first, second}
    uptime = "systemctl show etcd --property=InvocationID"
    before = hosts.each(uptime)
    held = hosts.hold(first, "systemctl", when='[ "$1" = restart ]')
    run = cluster.start("restart")
    held.reached()
    run.signal(signal.SIGINT)
    hosts.eventually(lambda: "Ctrl-C" in run.complaints)
    held.release()
    summary = run.end().failed(130).stderr.splitlines()[-1]
    for detail in (first, f"{second}, {leader}", "inv restart"):
        assert detail in summary
    cluster.inv("health").ok()
    after = hosts.each(uptime)
    assert {name for name in NAMES if after[name] != before[name]} == {first}
    assert records(cluster)[-1][-1]["code"] == 130
    last_entry = hosts.sh(leader, f"{JOURNAL} | tail -n 1")
    assert phrase(f"ended with {130} after") in last_entry
    cluster.inv("restart").ok()


@pytest.mark.slow
def test_a_second_ctrl_c_stops_at_once(
    cluster: Project, hosts: Hosts, tidy: None
) -> None:
    """The command on the host keeps running, and the next run waits for it."""
    first, *_ = followers(cluster)
    held = hosts.hold(first, "systemctl", when='[ "$1" = restart ]')
    run = cluster.start("restart")
    held.reached()
    run.signal(signal.SIGINT)
    hosts.eventually(lambda: "Ctrl-C" in run.complaints)
    assert not run.ends_within(1)
    run.signal(signal.SIGINT)
    assert run.ends_within(5)
    run.end().failed(
        130, phrase("in the middle of a step"), f"{first}, ", "inv restart"
    )
    again = cluster.start("deploy")
    told(cluster, f"{EARLIER_COMMAND}{first}")
    held.release()
    again.end().ok()
    cluster.inv("health").ok()


@pytest.mark.slow
@pytest.mark.parametrize("how", ["the connection ends", "the cable is cut for a while"])
def test_run_continues_after_losing_a_connection(
    cluster: Project, hosts: Hosts, tidy: None, how: str
) -> None:
    """The run reconnects, locks again, waits for the command, and repeats it."""
    first, *_ = followers(cluster)
    held = hosts.hold(first, "systemctl", when='[ "$1" = restart ]')
    run = cluster.start("restart")
    held.reached()
    if how == "the connection ends":
        hosts.sh(first, "pkill -f '[s]shd: root@'")
    else:
        hosts.lab.cut(first)
        assert not run.ends_within(3)
        hosts.lab.heal(first)
    held.release()
    run.end().ok()
    cluster.inv("health").ok()
    if how == "the connection ends":
        lost = [
            entry
            for entry in records(cluster)[-1]
            if phrase("connection was lost") in entry.get("error", "")
        ]
        assert {entry["host"] for entry in lost} == {first}


@pytest.mark.slow
@pytest.mark.parametrize("taken", [False, True])
def test_suspended_run_resumes_unless_its_lock_was_taken(
    cluster: Project, hosts: Hosts, tidy: None, taken: bool
) -> None:
    first, *_ = followers(cluster)
    held = hosts.hold(first, "systemctl", when='[ "$1" = restart ]')
    run = cluster.start("restart")
    held.reached()
    run.signal(signal.SIGSTOP)
    silent = f"{JOURNAL} | tail -n 1 | grep -c 'no longer answers' || true"
    hosts.eventually(lambda: set(hosts.each(silent).values()) == {"1"}, 90)
    held.release()
    if taken:
        cluster.inv("compact").ok()
    run.signal(signal.SIGCONT)
    done = run.end()
    done.failed(4, "compact", "root@") if taken else done.ok()
