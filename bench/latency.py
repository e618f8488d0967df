"""Benchmark tasks with a month-old SFTP store, across a link with latency.

    ./inv dev.bench --what=latency   # or, as root: python bench/latency.py

The main figure is the number of sequential round trips, which does not depend on this
machine's speed, so each task runs once. ``ssh`` and ``sftp`` are measured on the same
link. The hosts are those of the tests, in a private network namespace.
"""

import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT))

from etcdops.output import MIB  # noqa: E402
from etcdops.tasks.lab import network  # noqa: E402
from tests.support import hosts  # noqa: E402
from tests.support.machines.distant_link import delayed  # noqa: E402
from tests.support.scenarios.aged_store import (  # noqa: E402
    SERVER_ADDRESS,
    TENFOLD,
    USER,
    USUAL,
    AgedCluster,
    production,
)

ROUND_TRIP_MS = 80
TIMEOUT = 1800  # seconds for one command


class LatencyBench:
    """The commands to measure on one cluster."""

    def __init__(self, cluster: AgedCluster, work: Path) -> None:
        self._cluster = cluster
        self._work = work
        ssh = cluster.project.config["ssh"]
        self._login = ["-i", ssh["key"], f"-oUserKnownHostsFile={ssh['known_hosts']}"]

    def task(
        self,
        command: str,
        note: str = "",
        milliseconds: int = ROUND_TRIP_MS,
        **env: str,
    ) -> None:
        self._cluster.catch_up()
        argv = [str(ROOT / "inv"), *command.split()]
        self._measure(f"{command}{note}", argv, env, milliseconds)

    def ssh(self) -> None:
        argv = ["ssh", *self._login, f"root@{network.address(1)}", "true"]
        self._measure("ssh true", argv)

    def sftp(self, command: str) -> None:
        batch = self._work / "batch"
        batch.write_text(f"lcd {self._work}\n{command}\n")
        argv = ["sftp", *self._login, "-b", str(batch), f"{USER}@{SERVER_ADDRESS}"]
        self._measure(f"sftp: {command}", argv)

    def _measure(
        self,
        label: str,
        argv: list[str],
        env: Mapping[str, str] = {},
        milliseconds: int = ROUND_TRIP_MS,
    ) -> None:
        with delayed(milliseconds) as traffic:
            started, cpu = time.monotonic(), _cpu_of_children()
            done = subprocess.run(
                argv,
                env={**self._cluster.project.environment, **env},
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
                timeout=TIMEOUT,
            )
            seconds, cpu = time.monotonic() - started, _cpu_of_children() - cpu
        if done.returncode:
            raise SystemExit(f"{label} exited with {done.returncode}:\n{done.stdout}")
        print(
            f"{label:<46} {traffic.round_trips:11}"
            f" {traffic.connections[SERVER_ADDRESS]:6} {seconds:7.1f} {cpu:5.1f}"
            f" {traffic.size / MIB:5.1f}",
            flush=True,
        )


def _cpu_of_children() -> float:
    times = os.times()
    return times.children_user + times.children_system


def heading(title: str) -> None:
    print(f"\n{title:<46} round trips logins seconds   CPU   MiB", flush=True)


def measure(cluster: AgedCluster, work: Path) -> None:
    bench = LatencyBench(cluster, work)
    cluster.age_store(USUAL)
    heading(f"The usual store, at {ROUND_TRIP_MS} ms")
    bench.ssh()
    bench.sftp("ls -l prod/log")
    bench.sftp("get prod/*.json")
    for command in ("health", "status", "snapshot.list", "deploy"):
        bench.task(command)
    bench.task("restore latest --dry-run")
    # Without a usable cache directory, etcd cannot run on the control machine.
    bench.task("restore latest --dry-run", ", on a host", XDG_CACHE_HOME=os.devnull)
    bench.task("upkeep", ", with a backup and a new archive")
    bench.task("upkeep", ", again")
    bench.task("backup")

    cluster.age_store(TENFOLD)
    heading("Ten times the store")
    bench.sftp("ls -l prod/log")
    bench.task("status")
    bench.task("status", ", at 200 ms", milliseconds=200)
    for command in ("snapshot.list", "deploy", "restore latest --dry-run", "backup"):
        bench.task(command)

    cluster.age_store(USUAL)
    heading("The usual store")
    bench.task("restore latest --yes")


def main() -> None:
    if os.geteuid():
        raise SystemExit("this benchmark creates hosts, so run it as root")
    with tempfile.TemporaryDirectory() as name:
        work = Path(name)
        with hosts.real(work) as lab, production(lab, work) as project:
            project.inv("deploy").ok()
            measure(AgedCluster(project), work)


if __name__ == "__main__":
    main()
