"""Measure how long routine tasks delay a client's writes, on three members.

    ./inv dev.bench --what=pauses   # or, as root: python bench/pauses.py ROUNDS [KEYS]

Each member has one client, which writes only to that member and retries until a write
succeeds. The figures are the slowest write of the leader's client and of the followers'
clients, as medians of the rounds. The baseline is `etcdctl snapshot save` on a
follower. Only the first upkeep includes a test restore. The hosts are those of the
tests, in a private network namespace.
"""

import os
import sys
import tempfile
import threading
import time
from collections import defaultdict
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from http.client import HTTPException, HTTPSConnection
from pathlib import Path
from statistics import median
from typing import NamedTuple

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT))

from tests.support import hosts  # noqa: E402
from tests.support.clients.writer import b64, context, post  # noqa: E402
from tests.support.cluster import scheduled_backups  # noqa: E402
from tests.support.cluster.hashes import hash_counts  # noqa: E402

KEYS = 200_000
VALUE_SIZE = 256  # bytes
PUTS = 100  # per transaction
WRITE_INTERVAL = 0.02  # seconds
IDLE_SECONDS = 5
BASELINE = "etcdctl snapshot save"


class Pauses(NamedTuple):
    """The slowest writes during one operation, in seconds, and its number of hashes."""

    leader: float
    followers: float
    hashes: int


class PauseBench:
    """A deployed cluster, and the operations to measure on it."""

    def __init__(self, project: hosts.Project) -> None:
        self._project = project
        self._tls = context(project.directory / "pki")
        self._addresses = {
            member["name"]: member["address"] for member in project.config["members"]
        }

    def fill(self, keys: int) -> None:
        with closing(self._connect(self._leader())) as etcd:
            for first in range(0, keys, PUTS):
                numbers = range(first, min(first + PUTS, keys))
                puts = [{"request_put": _put(f"/fill/{n}")} for n in numbers]
                post(etcd, "/v3/kv/txn", {"success": puts})

    def operations(self) -> dict[str, Callable[[], object]]:
        """Return one round's operations. The last one changes the leader."""
        leader = self._leader()
        follower = next(name for name in self._addresses if name != leader)
        save = "snapshot save /var/tmp/baseline.db"
        scheduled = partial(scheduled_backups.on_turn_of, self._project.hosts)
        tasks = ("upkeep", "status", "doctor", "check-data", "restart")
        return {
            "idle": partial(time.sleep, IDLE_SECONDS),
            BASELINE: partial(self._project.etcdctl, follower, save),
            "backup": partial(self._task, "backup"),
            "scheduled backup, by a follower": partial(scheduled, follower),
            "scheduled backup, by the leader": partial(scheduled, leader),
            **{task: partial(self._task, task) for task in tasks},
        }

    def measure(self, operation: Callable[[], object]) -> Pauses:
        leader = self._leader()
        before = hash_counts(self._project)
        stop = threading.Event()
        with ThreadPoolExecutor(len(self._addresses)) as pool:
            clients = {
                name: pool.submit(self._slowest_write, name, stop)
                for name in self._addresses
            }
            try:
                operation()
            finally:
                stop.set()
        slowest = {name: client.result() for name, client in clients.items()}
        hashes = (hash_counts(self._project) - before).total()
        return Pauses(slowest.pop(leader), max(slowest.values()), hashes)

    def _slowest_write(self, name: str, stop: threading.Event) -> float:
        slowest = 0.0
        failing_since = None
        with closing(self._connect(name)) as etcd:
            etcd.connect()
            while not stop.wait(WRITE_INTERVAL):
                started: float = failing_since or time.monotonic()
                try:
                    post(etcd, "/v3/kv/put", _put(f"/probe/{name}"))
                    failing_since = None
                except OSError, HTTPException:
                    etcd.close()  # the next request reconnects
                    failing_since = started
                slowest = max(slowest, time.monotonic() - started)
        return slowest

    def _task(self, name: str) -> None:
        self._project.inv(name).ok()

    def _connect(self, name: str) -> HTTPSConnection:
        address = self._addresses[name]
        return HTTPSConnection(address, 2379, timeout=30, context=self._tls)

    def _leader(self) -> str:
        for name in self._addresses:
            with closing(self._connect(name)) as etcd:
                status = post(etcd, "/v3/maintenance/status", {})
            if status.get("leader") == status["header"]["member_id"]:
                return str(name)
        raise SystemExit("the cluster has no leader")


def _put(key: str) -> dict[str, str]:
    return {"key": b64(key.encode()), "value": b64(os.urandom(VALUE_SIZE))}


def report(results: dict[str, list[Pauses]]) -> None:
    baseline = median(pauses.leader for pauses in results[BASELINE])
    print(f"\n{'Slowest write, in ms':<32} leader (max) followers (max) hashes  ratio")
    for label, rounds in results.items():
        leader, followers, hashes = zip(*rounds, strict=True)
        count = "-" if label == "restart" else max(hashes)  # it resets the metric
        target = "  (at most 2)" if "backup" in label else ""
        print(
            f"{label:<32} {1000 * median(leader):6.0f} {1000 * max(leader):5.0f}"
            f" {1000 * median(followers):9.0f} {1000 * max(followers):5.0f}"
            f" {count:>6} {median(leader) / baseline:6.1f}{target}"
        )


def main() -> None:
    if os.geteuid():
        raise SystemExit("this benchmark creates hosts, so run it as root")
    rounds = int(sys.argv[1]) if len(sys.argv) > 1 else 5
    keys = int(sys.argv[2]) if len(sys.argv) > 2 else KEYS
    results = defaultdict(list)
    with tempfile.TemporaryDirectory() as name, hosts.real(Path(name)) as lab:
        lab.bare()
        directory = Path(name) / "project"
        directory.mkdir()
        backup = {"keep": {"last": 2}, "schedule": {"keep": 1}}
        ssh = {"connect_timeout": 10, "command_timeout": 120}
        project = hosts.Project(lab, directory, backup=backup, ssh=ssh)
        project.inv("deploy").ok()
        scheduled_backups.schedule_only(project)
        bench = PauseBench(project)
        bench.fill(keys)
        for number in range(1, rounds + 1):
            print(f"round {number} of {rounds}, with {keys} keys", flush=True)
            for label, operation in bench.operations().items():
                results[label].append(bench.measure(operation))
    report(results)


if __name__ == "__main__":
    main()
