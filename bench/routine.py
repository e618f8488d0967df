"""Compare routine tasks with the manual procedures, on three hosts with etcd 3.5.

    ./inv dev.bench --what=routine [--size=MIB]
    python bench/routine.py ROUNDS [MIB]   # the same, as root

The manual procedures use one ssh command for each step, and never wait for a fixed
time. They change the leader last, and check the cluster's health before the first
member and after each one. A new member's certificates and settings are prepared
beforehand.

Each round creates a new cluster, and the figures are medians. CPU time is the total
for the control machine and all hosts. The hosts are those of the tests, in a private
network namespace.
"""

import json
import os
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from http.client import HTTPSConnection
from itertools import count
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT))

from etcdops import paths  # noqa: E402
from etcdops.output import MIB  # noqa: E402
from etcdops.remote.hosts.release_archives import sha256_of  # noqa: E402
from etcdops.tasks.lab.cgroup import ControlGroup  # noqa: E402
from tests.support import hosts  # noqa: E402
from tests.support.clients.writer import b64, context, post  # noqa: E402
from tests.support.cluster.releases import archives  # noqa: E402

# The first upgrade crosses 3.5.26, so etcdops restarts each member twice.
OLD, NEW, NEWEST = "3.5.16", "3.5.30", hosts.OLD
SMALL_SIZE = 21  # MiB
KEYS = 200_000  # approximately; the values grow with the database
PUTS = 100  # per transaction
TIMEOUT = 600  # seconds for one command
# etcd rejects a new member until the others have been connected for five seconds.
MEMBERSHIP_DELAY = 5
# Each task's limit, as a multiple of the manual procedure.
TARGETS = {
    "add-member": ("seconds", 1.5),
    "restart": ("cpu", 2.5),
    "defrag": ("cpu", 2.5),
    f"upgrade to {NEW}": ("cpu", 2.5),
    f"upgrade to {NEWEST}": ("cpu", 2.5),
}

ADDRESSES = {member["name"]: member["address"] for member in hosts.members()}
FIRST, SECOND, JOINING = ADDRESSES
ETCDCTL = (
    f"etcdctl --endpoints=https://127.0.0.1:2379 --cacert={paths.CLIENT_CA}"
    f" --cert={paths.CLIENT} --key={paths.CLIENT_KEY} --command-timeout=60s"
)
RETRY = "for try in $(seq 600); do {} && exit; sleep 0.1; done; exit 1"
WAIT_HEALTHY = RETRY.format(f"{ETCDCTL} endpoint health --cluster")
UNPACK = (
    "mkdir -p /opt/etcd/{0} &&"
    " tar -xzf - -C /opt/etcd/{0} --strip-components=1 --no-same-owner"
)
SET_UP = f"""set -e
useradd --system --user-group --no-create-home --home-dir /var/lib/etcd etcd
tar -xf - -C /
ln -sfn {OLD} {paths.CURRENT}
ln -sf {paths.CURRENT}/etcd {paths.CURRENT}/etcdctl {paths.CURRENT}/etcdutl {paths.BIN_DIR}
systemctl daemon-reload
systemctl enable --now etcd"""


class Cost(NamedTuple):
    """The elapsed time and the CPU time of one operation, in seconds."""

    seconds: float
    cpu: float


class RoutineBench:
    """A new cluster of two members, and both ways to perform each task on it."""

    def __init__(self, lab: hosts.Hosts, directory: Path) -> None:
        self._lab = lab
        self._directory = directory
        self._project = hosts.Project(
            lab,
            directory,
            version=OLD,
            members=hosts.members(FIRST, SECOND),
            ssh={"connect_timeout": 10, "command_timeout": 120},
        )
        # As by default, add-member finds the release in the download cache.
        archive = lab.archive(OLD)
        release = {"url": archive.as_uri(), "sha256": sha256_of(archive)}
        self._configure(release=release)
        self._project.own_python = True  # a user pays for the interpreter's startup
        lab.bare(releases=False)
        self._task("deploy")

    def fill(self, size: int) -> None:
        """Write keys until the database has ``size`` bytes."""
        value_size = size // KEYS * 3 // 4
        tls = context(self._directory / "pki")
        connection = HTTPSConnection(ADDRESSES[FIRST], 2379, timeout=60, context=tls)
        with closing(connection) as etcd:
            for batch in count():
                if int(post(etcd, "/v3/maintenance/status", {})["dbSize"]) >= size:
                    return
                puts = [_put(f"/fill/{batch:05}/{n}", value_size) for n in range(PUTS)]
                post(etcd, "/v3/kv/txn", {"success": puts})

    def compare(self) -> Iterator[tuple[str, Cost, Cost]]:
        """Yield each task's name, its cost, and the cost of the manual procedure."""
        time.sleep(MEMBERSHIP_DELAY)
        ours = self._measure_task("add-member", JOINING, ADDRESSES[JOINING])
        files = self._remove_new_member()
        time.sleep(MEMBERSHIP_DELAY)
        yield "add-member", ours, measure(partial(self._add_member, files))
        self._task("add-member", JOINING)  # records the member's new ID

        restart = partial(self._on_each_member, "systemctl restart etcd")
        yield "restart", self._measure_task("restart"), measure(restart)

        defrag = partial(self._on_each_member, f"{ETCDCTL} defrag")
        defrag()  # so that both ways start with the same file
        yield "defrag", self._measure_task("defrag", "--force"), measure(defrag)

        release = archives(self._lab, OLD, NEW, NEWEST)
        self._configure(release=release, members=hosts.members())
        for old, new in ((OLD, NEW), (NEW, NEWEST)):
            manual = measure(partial(self._upgrade, new))
            self._switch_release(old)
            self._lab.each(f"rm -rf /opt/etcd/{new} /var/tmp/backup.db")
            ours = self._measure_task("upgrade", f"--to={new}")
            yield f"upgrade to {new}", ours, manual

    def _configure(self, **sections: object) -> None:
        self._project.config |= sections
        self._project.write()

    def _measure_task(self, *words: str) -> Cost:
        return measure(partial(self._task, *words))

    def _task(self, *words: str) -> None:
        self._project.start(*words).end(TIMEOUT).ok()

    def _remove_new_member(self) -> bytes:
        """Undo add-member, and return the host's certificates and settings as a tar."""
        files = self._ssh(
            JOINING,
            f"tar -cf - {paths.SSL_DIR} {paths.CONF} {paths.TRUST} {paths.UNIT}",
        )
        id_ = self._find_statuses()[JOINING]["header"]["member_id"]
        self._ssh(FIRST, RETRY.format(f"{ETCDCTL} member remove {id_:x}"))
        self._lab.sh(JOINING, f"rm -rf /opt/etcd\n{hosts.BARE}")
        return files

    def _add_member(self, files: bytes) -> None:
        self._install(JOINING, OLD)
        url = f"https://{ADDRESSES[JOINING]}:2380"
        add = f"{ETCDCTL} member add {JOINING} --learner --peer-urls={url} -w json"
        id_ = json.loads(self._ssh(FIRST, add))["member"]["ID"]
        self._ssh(JOINING, SET_UP, files)
        promote = RETRY.format(f"{ETCDCTL} member promote {id_:x}")
        self._ssh(FIRST, f"({promote}) && {WAIT_HEALTHY}")

    def _upgrade(self, version: str) -> None:
        """Follow etcd's upgrade guide, which starts with a backup."""
        save = (
            f"{ETCDCTL} snapshot save /var/tmp/backup.db >&2 && cat /var/tmp/backup.db"
        )
        (self._directory / "backup.db").write_bytes(self._ssh(SECOND, save))
        with ThreadPoolExecutor(len(ADDRESSES)) as pool:
            list(pool.map(partial(self._install, version=version), ADDRESSES))
        self._switch_release(version)

    def _install(self, name: str, version: str) -> None:
        self._ssh(name, UNPACK.format(version), self._lab.archive(version).read_bytes())

    def _switch_release(self, version: str) -> None:
        link = f"ln -sfn {version} {paths.CURRENT}"
        self._on_each_member(f"{link} && systemctl restart etcd")

    def _on_each_member(self, command: str) -> None:
        """Run ``command`` on one host at a time, with the leader last."""
        statuses = self._find_statuses()

        def is_leader(name: str) -> bool:
            return bool(
                statuses[name]["leader"] == statuses[name]["header"]["member_id"]
            )

        for name in sorted(ADDRESSES, key=is_leader):
            self._ssh(name, f"{command} && {WAIT_HEALTHY}")

    def _find_statuses(self) -> dict[str, Any]:
        """Check the cluster's health, and return the status of each member."""
        query = f"({WAIT_HEALTHY}) >&2 && {ETCDCTL} endpoint status --cluster -w json"
        rows = json.loads(self._ssh(FIRST, query))
        by_url = {row["Endpoint"]: row["Status"] for row in rows}
        return {name: by_url[f"https://{ADDRESSES[name]}:2379"] for name in ADDRESSES}

    def _ssh(self, name: str, command: str, stdin: bytes = b"") -> bytes:
        ssh = self._project.config["ssh"]
        argv = [
            *("ssh", "-F", os.devnull, "-c", "aes128-gcm@openssh.com"),
            *("-i", ssh["key"], f"-oUserKnownHostsFile={ssh['known_hosts']}"),
            *(f"root@{ADDRESSES[name]}", command),
        ]
        done = subprocess.run(argv, input=stdin, capture_output=True, timeout=TIMEOUT)
        if done.returncode:
            raise SystemExit(f"{command} failed on {name}:\n{done.stderr.decode()}")
        return done.stdout


def _put(key: str, size: int) -> dict[str, dict[str, str]]:
    """Return a transaction's put of a value that is one eighth random."""
    value = os.urandom(size // 8).ljust(size, b".")
    return {"request_put": {"key": b64(key.encode()), "value": b64(value)}}


def cpu_seconds() -> float:
    """Return the CPU time so far of the hosts and of this process's children."""
    statistics = (ControlGroup(hosts.PLACE.name).directory / "cpu.stat").read_text()
    microseconds = dict(map(str.split, statistics.splitlines()))["usage_usec"]
    times = os.times()
    return int(microseconds) / 1e6 + times.children_user + times.children_system


def measure(operation: Callable[[], None]) -> Cost:
    started, cpu = time.monotonic(), cpu_seconds()
    operation()
    return Cost(time.monotonic() - started, cpu_seconds() - cpu)


def report(results: dict[str, list[tuple[Cost, Cost]]]) -> None:
    print(f"\n{'In seconds':<27} etcdops  manual  ratio")
    for task, rounds in results.items():
        for field, label in (("seconds", "elapsed"), ("cpu", "CPU")):
            ours, manual = (
                median(getattr(cost, field) for cost in costs)
                for costs in zip(*rounds, strict=True)
            )
            row = (
                f"{task:<18} {label:<8} {ours:7.1f} {manual:7.1f} {ours / manual:6.2f}"
            )
            limited_field, limit = TARGETS[task]
            if field == limited_field:
                row += f"  (at most {limit})"
                row += "  MISSED" if ours / manual > limit else ""
            print(row)


def main() -> None:
    if os.geteuid():
        raise SystemExit("this benchmark creates hosts, so run it as root")
    rounds = int(sys.argv[1]) if len(sys.argv) > 1 else 1
    size = int(sys.argv[2]) if len(sys.argv) > 2 else SMALL_SIZE
    results = defaultdict(list)
    with tempfile.TemporaryDirectory() as name, hosts.real(Path(name)) as lab:
        # The tests' usual hosts add greetings to the output of ssh.
        lab.lab.down()
        lab.lab.up(len(ADDRESSES), kinds=["plain"])
        for number in range(1, rounds + 1):
            print(f"round {number} of {rounds}, with {size} MiB", flush=True)
            with tempfile.TemporaryDirectory(dir=name) as directory:
                bench = RoutineBench(lab, Path(directory))
                bench.fill(size * MIB)
                for task, ours, manual in bench.compare():
                    results[task].append((ours, manual))
    report(results)


if __name__ == "__main__":
    main()
