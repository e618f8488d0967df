"""Backup and restore over a slow link: they move few bytes, and end only if those
stand still."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

import pyrage
import pytest

from etcdops.tasks.lab.network import BRIDGE
from tests.hosts import VERSION, Hosts, Project, members
from tests.lab import kept
from tests.lab.archiver import CONTINUOUS, ArchiverProcess
from tests.lab.conftest import NewProject
from tests.lab.notifications import add_program
from tests.lab.restores import nothing_staged
from tests.phrases import phrase

NAME = "etcd01"
LIMIT = 10  # seconds
MB = 1_000_000
# for values that do not pack, and for those that do
NOISE = "head -c 1000000 /dev/urandom"
TEXT = "yes 'phase: Running' | head -c 1000000"
RATE_AND_TIME = r"etcd01: [\d.]+ MiB .* [\d.]+ MiB, [\d.]+ [KM]iB/s, \d+ s"


def shows_progress(step: str, output: str) -> bool:
    return bool(re.search(f"{step} {RATE_AND_TIME}", output))


def one_member(project: NewProject, hosts: Hosts, source: str, count: int) -> Project:
    """With ``count`` values that the command ``source`` prints."""
    new = project(members=members(NAME))
    new.inv("deploy").ok()
    put_values(new, hosts, source, count)
    return new


def put_values(project: Project, hosts: Hosts, source: str, count: int) -> None:
    for number in range(count):
        hosts.sh(NAME, f"{source} >/run/big")
        project.etcdctl(NAME, f"put /big/{number} </run/big")


def tc(hosts: Hosts, where: str, words: str) -> str:
    """``where``: 'up' for what goes to the hosts, 'down' for what the host sends."""
    enter = ["nsenter", "--target", str(hosts.pid(NAME)), "--net"]
    device = BRIDGE if where == "up" else "host0"
    argv = ["tc", "-s", "qdisc", *words.replace("DEVICE", device).split()]
    return subprocess.check_output(
        argv if where == "up" else [*enter, *argv], text=True, timeout=30
    )


@contextmanager
def limited(hosts: Hosts, where: str, rate: str) -> Iterator[list[int]]:
    """Afterwards the list has the number of bytes that have passed."""
    tc(hosts, where, f"add dev DEVICE root tbf rate {rate} burst 64k latency 100ms")
    passed: list[int] = []
    try:
        yield passed
        shown = tc(hosts, where, "show dev DEVICE")
        passed += map(int, re.findall(r"Sent (\d+) bytes", shown))
    finally:
        tc(hosts, where, "del dev DEVICE root")


@pytest.mark.slow
def test_transfers_outlast_the_limit_and_end_at_a_standstill(
    project: NewProject, hosts: Hosts
) -> None:
    new = one_member(project, hosts, NOISE, 12)
    then = kept.keys(new)
    with new.changed("ssh", command_timeout=LIMIT):
        with limited(hosts, "down", "6mbit"):
            backup = new.inv("backup", "--json").ok()
        assert shows_progress(phrase("fetch from"), backup.stderr), backup
        kept.fill(new, "later")
        later = kept.keys(new)
        restore = "restore", backup.json()["name"], "--yes"

        held = hosts.hold(NAME, "dd", "case $* in *fullblock*) ;; *) false ;; esac")
        run = new.start(*restore)
        held.reached()
        # the step that deletes the new files waits for the one that hangs
        hosts.eventually(lambda: hosts.sh(NAME, "pgrep -x flock", check=False))
        held.release()
        run.end().failed(4, phrase("no byte has moved"), "ssh.command_timeout")
        nothing_staged(hosts)
        assert kept.keys(new) == later

        with limited(hosts, "up", "4mbit"):
            restored = new.inv(*restore).ok()
        assert shows_progress(phrase("send to"), restored.stderr), restored
    assert kept.keys(new) == then


@pytest.mark.slow
def test_data_that_packs_takes_few_bytes(project: NewProject, hosts: Hosts) -> None:
    """The restore also fetches a backup of the old cluster, and one of the new."""
    new = one_member(project, hosts, TEXT, 20)
    then = kept.keys(new)
    with limited(hosts, "up", "1gbit") as up, limited(hosts, "down", "1gbit") as down:
        name = new.inv("backup", "--json").ok().json()["name"]
        kept.wipe(new)
        new.inv("restore", name, "--yes").ok()
    assert kept.keys(new) == then
    assert 0 < up[0] + down[0] < 10 * MB  # of 80


@pytest.mark.slow
@pytest.mark.parametrize("version", ["3.4.23", VERSION])
def test_a_replay_on_a_host_takes_few_bytes(
    project: NewProject, hosts: Hosts, version: str
) -> None:
    """With a file in the place of the cache, no etcd runs on this machine."""
    key = pyrage.x25519.Identity.generate()  # the archiver needs it for etcd 3.4
    age = {"recipients": [str(key.to_public())], "identity": "age.txt"}
    backup = {"continuous": CONTINUOUS, "age": age}
    new = project(version=version, members=members(NAME), backup=backup)
    (new.folder / "age.txt").write_text(f"{key}\n")
    new.inv("deploy").ok()
    with ArchiverProcess(new) as archiver:
        archiver.catches_up()
        put_values(new, hosts, TEXT, 20)
        archiver.catches_up()
    new.env["XDG_CACHE_HOME"] = str(new.folder / "config.yaml")

    def bytes_of_test_restore() -> int:
        with (
            limited(hosts, "up", "1gbit") as up,
            limited(hosts, "down", "1gbit") as down,
        ):
            said = new.inv("snapshot.verify", "latest", "--drill").ok()
        assert phrase(f"etcd {version} on {NAME}") in said.stderr, said
        assert phrase("confirmed by") in said.stderr, said
        print(f"{up[0]:,} bytes up, {down[0]:,} down")
        return up[0] + down[0]

    assert bytes_of_test_restore() > 20 * MB
    for program in ("curl", "wget"):
        add_program(hosts, program)
        try:
            assert bytes_of_test_restore() < 2 * MB
        finally:
            hosts.each(f"rm -r /usr/local/bin/{program} /usr/local/lib/etcdops-test")


@pytest.mark.slow
def test_a_whole_wal_shows_the_time_that_is_left(
    project: NewProject, hosts: Hosts
) -> None:
    new = project(members=members(NAME, "etcd02"), ssh={"connect_timeout": 1})
    new.inv("deploy").ok()
    put_values(new, hosts, NOISE, 12)
    hosts.lab.off("etcd02")
    with limited(hosts, "down", "12mbit"):
        said = new.inv("recover", "--yes").ok()
    assert shows_progress(phrase("fetch the WAL from"), said.stderr), said
