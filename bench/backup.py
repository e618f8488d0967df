"""Benchmark the time and network traffic of backup and restore on three hosts.

    ./inv dev.bench --what=backup [--size=MIB]   # or: python bench/backup.py ROUNDS MIB

The baseline is the manual procedure, measured in the same run. A manual backup is
`etcdctl snapshot save` and `scp`. A manual restore is `scp` and `etcdutl snapshot
restore` on all hosts in parallel, followed by a stop with the leader last, two renames
and a start. It runs etcd without the initial corruption check, as etcd's defaults do,
because that check delays members that start together.

The data is first a few keys, then values that compress to an eighth of their size, and
then incompressible ones. The figures are the medians of ROUNDS rounds, except on the
slow link and with incompressible data.
"""

import itertools
import json
import os
import resource
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import astuple, dataclass
from functools import partial
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT), str(ROOT / "bench")]

from deploy import Bench  # noqa: E402

from etcdops import paths  # noqa: E402
from etcdops.output import MIB  # noqa: E402
from etcdops.tasks.lab import lab_tasks  # noqa: E402
from etcdops.tasks.lab.network import BRIDGE  # noqa: E402

# tc limits only outgoing traffic, so incoming traffic is redirected through this
# device.
INCOMING = "etcdops-in"
ETCDCTL = (
    "etcdctl --cacert=/etc/etcd/ssl/ca.pem --cert=/etc/etcd/ssl/server.pem"
    " --key=/etc/etcd/ssl/server-key.pem"
)
LOCAL = f"{ETCDCTL} --endpoints=https://127.0.0.1:2379 --command-timeout=60s"
# Each value consists of 100 of these records. Only their IDs are random.
RECORD = (
    "{'uid':'%s','kind':'Pod','namespace':'shop','phase':'Running',"
    "'image':'registry.example/shop:1.2'}"
)
PUTS = 100  # per transaction
WRITE = """
while :; do
    ETCDCTL --endpoints=ENDPOINTS --command-timeout=1s --dial-timeout=200ms put /probe 1 >/dev/null 2>&1 &&
        { date +%s.%N || exit; } # nobody listens any more
    sleep 0.02
done
""".replace("ETCDCTL", ETCDCTL)
PREPARE = """set -e
rm -rf /var/lib/etcd/new /var/lib/etcd/old
etcdutl snapshot restore /root/floor.db --data-dir /var/lib/etcd/new --name {name} --initial-cluster {cluster} \
    --initial-cluster-token {token} --initial-advertise-peer-urls {url} >/dev/null 2>&1
chown -R etcd:etcd /var/lib/etcd/new
sed -i 's/^ETCD_INITIAL_CLUSTER_TOKEN=.*/ETCD_INITIAL_CLUSTER_TOKEN="{token}"/' /etc/etcd/etcd.conf
sed -i -e '/INITIAL_CORRUPT_CHECK/d' -e 's/InitialCorruptCheck=true/InitialCorruptCheck=false/' /etc/etcd/etcd.conf
sync"""
SWAP = (
    "mv /var/lib/etcd/default.etcd /var/lib/etcd/old && mv /var/lib/etcd/new"
    " /var/lib/etcd/default.etcd"
)


@dataclass(frozen=True)
class Cost:
    """The resources that one operation used.

    Attributes:
        seconds: The wall-clock time.
        time_to_serve: Seconds until the cluster served again, or the same as
            ``seconds`` if the operation does not report that.
        cpu: CPU seconds on this machine and all hosts.
        link: Bytes transferred to and from the hosts.
    """

    seconds: float
    time_to_serve: float
    cpu: float
    link: float

    def __str__(self) -> str:
        return (
            f"{self.seconds:7.1f} {self.time_to_serve:7.1f} {self.cpu:10.1f}"
            f" {self.link / MIB:8.1f}"
        )


class BackupBench(Bench):
    """A lab of three hosts with a large database."""

    @property
    def names(self) -> list[str]:
        return [member.name for member in self.config.members]

    def fill_with_text(self, size: int) -> None:
        """Fill the database with 10 kB values that compress to an eighth."""
        for batch in range(size // MIB):  # each adds more than a MiB
            if batch % 5 == 0 and self._database_size() >= size:
                return
            puts = "".join(f'put /fill/{batch}/{n} "{text()}"\n' for n in range(PUTS))
            self.ssh(self.names[0], f"{LOCAL} txn", f"\n{puts}\n\n")

    def fill_with_noise(self, size: int) -> None:
        """Fill the database with incompressible 1 MiB values."""
        put = f"head -c {MIB} /dev/urandom | {LOCAL} put /fill/$n || exit"
        self.ssh(self.names[0], f"for n in $(seq {size // MIB}); do {put}; done")

    def _database_size(self) -> int:
        status = self.ssh(self.names[0], f"{LOCAL} endpoint status --write-out=json")
        return int(json.loads(status)[0]["Status"]["dbSizeInUse"])

    def ssh(self, name: str, command: str, stdin: str = "") -> str:
        """Run a command on a host and return its output."""
        argv = ["ssh", "-F", str(self._ssh), name, command]
        return subprocess.run(
            argv, check=True, input=stdin, stdout=subprocess.PIPE, text=True
        ).stdout

    def all(self, command: str, *names: str) -> None:
        """Run a command in parallel on the named hosts, or on all of them."""
        run_parallel(
            [["ssh", "-F", self._ssh, name, command] for name in names or self.names]
        )

    @property
    def saved(self) -> Path:
        """The path of the manual backup."""
        return self._work_dir / "floor.db"

    def manual_backup(self) -> None:
        name = self.names[1]
        self.ssh(name, f"{LOCAL} snapshot save /root/floor.db 2>/dev/null")
        run_parallel([["scp", "-qF", self._ssh, f"{name}:/root/floor.db", self.saved]])

    def manual_restore(self) -> None:
        self.manual_stage()
        self.manual_swap()

    def manual_stage(self) -> None:
        """Restore the snapshot next to the current data directory on every host."""
        token = f"floor-{time.time():.0f}"
        urls = {
            member.name: member.peer_endpoint.url("https")
            for member in self.config.members
        }
        cluster = ",".join(f"{name}={url}" for name, url in urls.items())
        run_parallel(
            [["scp", "-qF", self._ssh, self.saved, f"{name}:/root/"] for name in urls]
        )
        prepare = partial(PREPARE.format, cluster=cluster, token=token)
        run_parallel(
            [
                ["ssh", "-F", self._ssh, name, prepare(name=name, url=url)]
                for name, url in urls.items()
            ]
        )

    def manual_swap(self) -> None:
        """Stop etcd, swap the data directories, start it and wait until it serves."""
        leader = self._leader()
        self.all(
            "systemctl stop etcd", *(name for name in self.names if name != leader)
        )
        self.all("systemctl stop etcd", leader)
        self.all(f"{SWAP} && systemctl start etcd")

    def _leader(self) -> str:
        endpoints = ",".join(self.config.client_urls)
        query = f"{ETCDCTL} --endpoints={endpoints} endpoint status --write-out=json"
        statuses = [row["Status"] for row in json.loads(self.ssh(self.names[0], query))]
        ids = [status["header"]["member_id"] for status in statuses]
        return self.names[ids.index(statuses[0]["leader"])]

    def project(self, name: str) -> Project:
        """Create a project directory for these hosts, with its own store."""
        directory = self._work_dir / name
        directory.mkdir()
        (directory / "config.yaml").write_text(
            lab_tasks.CONFIG.read_text().replace(
                "dir: pki", f"dir: {self._work_dir}/pki"
            )
        )
        for file in ("id_ed25519", "known_hosts"):
            (directory / file).symlink_to(paths.LAB / file)
        return Project(directory / "config.yaml")

    def measure(self, work: Callable[[], float | None]) -> Cost:
        """Run ``work`` and return its cost.

        ``work`` may return the monotonic time at which the cluster served again.
        """
        cpu = -self._host_cpu_seconds() - local_cpu_seconds()
        link = -link_bytes()
        started = time.monotonic()
        served = work()
        ended = time.monotonic()
        link += link_bytes()
        cpu += local_cpu_seconds() + self._host_cpu_seconds()
        return Cost(ended - started, (served or ended) - started, cpu, link)

    def _host_cpu_seconds(self) -> float:
        read = "sed -n 's/^usage_usec //p' /sys/fs/cgroup/cpu.stat"
        return sum(int(self.ssh(name, read)) for name in self.names) / 1e6

    @contextmanager
    def writer(self) -> Iterator[list[float]]:
        """Write to the cluster continuously while the block runs.

        Afterward, the yielded list holds the longest gap between successful writes.
        """
        endpoints = ",".join(self.config.client_urls)
        argv = [
            "ssh",
            "-F",
            str(self._ssh),
            self.names[0],
            WRITE.replace("ENDPOINTS", endpoints),
        ]
        gap: list[float] = []
        with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) as process:
            time.sleep(1)  # collect some writes before the gap
            yield gap
            time.sleep(1)  # and some after it
            process.terminate()
            times = [float(line) for line in process.communicate()[0].split()]
        gap.append(max(late - early for early, late in itertools.pairwise(times)))


@dataclass(frozen=True)
class Project:
    """A config.yaml, and the tasks to measure with it."""

    config: Path

    def inv(self, *arguments: str) -> float | None:
        """Run a task, and return when it reported a completed restore, if it did.

        The result is a monotonic time. The task has checked the cluster by then.
        """
        main = "from etcdops.cli import main; main()"
        argv = [sys.executable, "-c", main, "-f", str(self.config), *arguments]
        served = None
        output = ""
        with subprocess.Popen(
            argv,
            cwd=ROOT,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        ) as process:
            for line in process.stdout or ():
                output += line
                if line.startswith("restored in"):
                    served = time.monotonic()
        if process.returncode:
            raise SystemExit(
                f"{arguments[0]} exited with status {process.returncode}:\n{output}"
            )
        return served

    def backup(self) -> None:
        self.inv("backup", "--new-timeline")

    def restore(self) -> float | None:
        """Restore the first backup by name."""
        return self.inv("restore", self._stored("*[0-9].json")[0], "--yes")

    def undo(self) -> float | None:
        """Restore the newest rescue backup, as restore-undo advises."""
        return self.inv("restore", self._stored("*-rescue.json")[-1], "--yes")

    def _stored(self, pattern: str) -> list[str]:
        return sorted(
            path.stem for path in self.config.parent.glob(f"backups/{pattern}")
        )


def text() -> str:
    return "".join(RECORD % os.urandom(9).hex() for _ in range(100))


def run_parallel(commands: Sequence[Sequence[str | Path]]) -> None:
    running = [subprocess.Popen(argv) for argv in commands]
    codes = [process.wait(3600) for process in running]
    if any(codes):
        raise SystemExit(f"failed: {commands[0]}")


def local_cpu_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def link_bytes() -> int:
    """Return the bytes sent to and from the hosts, excluding traffic between them."""
    counters = Path("/sys/class/net", BRIDGE, "statistics")
    return sum(int((counters / name).read_text()) for name in ("rx_bytes", "tx_bytes"))


@contextmanager
def limited_link(megabits: int) -> Iterator[None]:
    """Limit the bandwidth between this machine and the hosts, in each direction."""
    tbf = f"root tbf rate {megabits}mbit burst 128k latency 50ms"
    try:
        for command in (
            f"ip link add {INCOMING} up type ifb",
            f"tc qdisc add dev {INCOMING} {tbf}",
            f"tc qdisc add dev {BRIDGE} {tbf}",
            f"tc qdisc add dev {BRIDGE} ingress",
            f"tc filter add dev {BRIDGE} ingress u32 match u32 0 0"
            f" action mirred egress redirect dev {INCOMING}",
        ):
            subprocess.run(command.split(), check=True)
        yield
    finally:
        for command in (
            f"tc qdisc del dev {BRIDGE} ingress",
            f"tc qdisc del dev {BRIDGE} root",
            f"ip link del {INCOMING}",
        ):
            subprocess.run(command.split(), check=False)


def heading(title: str) -> None:
    print(f"\n{title:<42} seconds  serves        CPU MiB sent", flush=True)


def print_medians(what: str, *costs: Cost) -> Cost:
    """Print and return the median of each figure."""
    cost = Cost(*map(statistics.median, zip(*map(astuple, costs), strict=True)))
    print(f"{what:<42} {cost}", flush=True)
    return cost


def ratio(what: str, value: float, limit: float) -> None:
    verdict = "" if value <= limit else "  MISSED"
    print(f"{what:<42} {value:7.2f}  (at most {limit}){verdict}", flush=True)


@dataclass(frozen=True)
class Costs:
    """The median cost of each operation on one kind of data."""

    backup: Cost
    restore: Cost
    undo: Cost
    manual_backup: Cost
    manual_restore: Cost


def measure_rounds(bench: BackupBench, project: Project, rounds: int) -> Costs:
    """Measure each operation in turn, so that all meet the same conditions."""
    operations = {
        "inv backup": project.backup,
        "inv restore": project.restore,
        "the undo": project.undo,
        "backup by hand": bench.manual_backup,
        "restore by hand": bench.manual_restore,
    }
    rows = []
    for _ in range(rounds):
        rows.append([bench.measure(work) for work in operations.values()])
        bench.all("rm -rf /var/lib/etcd/aside-* /var/lib/etcd/old")
        take_back(project)
    columns = zip(operations, zip(*rows, strict=True), strict=True)
    costs = Costs(*(print_medians(what, *column) for what, column in columns))
    print(f"the database has {bench.saved.stat().st_size / MIB:.0f} MiB")
    ratio("CPU: undo / restore", costs.undo.cpu / costs.restore.cpu, 1.2)
    return costs


def take_back(project: Project) -> None:
    """Bring the hosts back to our settings and records after a manual restore."""
    project.inv("deploy", "--yes")


def measure_small(bench: BackupBench, rounds: int) -> None:
    project = bench.project("small")
    project.inv("deploy")
    bench.ssh(bench.names[0], f"{LOCAL} put /fill value")
    heading("a few keys")
    measure_rounds(bench, project, rounds)


def measure_compressible(bench: BackupBench, size: int, rounds: int) -> None:
    project = bench.project("text")
    project.inv("deploy")
    bench.fill_with_text(size)
    heading("compressible data")
    costs = measure_rounds(bench, project, rounds)
    downtime(bench, project)
    with limited_link(100):
        slow = print_medians("inv restore, 100 Mbit/s", bench.measure(project.restore))
        slow_by_hand = print_medians(
            "restore by hand, 100 Mbit/s", bench.measure(bench.manual_restore)
        )
    bench.reset()
    onto_empty = print_medians(
        "inv restore onto empty hosts", bench.measure(project.restore)
    )
    memory = resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss / 1024
    print(f"peak memory of any local process: {memory:.0f} MiB")
    by_hand = costs.manual_restore
    ratio("bytes: backup / by hand", costs.backup.link / costs.manual_backup.link, 0.25)
    ratio("bytes: restore / by hand", costs.restore.link / by_hand.link, 0.3)
    ratio("bytes: onto empty hosts / by hand", onto_empty.link / by_hand.link, 0.4)
    ratio("time to serve / by hand", costs.restore.time_to_serve / by_hand.seconds, 1.5)
    ratio(
        "time to serve at 100 Mbit/s / by hand",
        slow.time_to_serve / slow_by_hand.seconds,
        0.25,
    )


def measure_incompressible(bench: BackupBench, size: int) -> None:
    project = bench.project("noise")
    project.inv("deploy")
    bench.fill_with_noise(size)
    heading("incompressible data")
    measure_rounds(bench, project, 1)


def downtime(bench: BackupBench, project: Project) -> None:
    """Measure the write downtime of a restore.

    This is a separate measurement because the writer uses a lot of CPU.
    """
    bench.manual_stage()
    with bench.writer() as by_hand:
        bench.manual_swap()
    take_back(project)
    with bench.writer() as ours:
        project.restore()
    print(f"write downtime: by hand {by_hand[0]:.1f} s, inv restore {ours[0]:.1f} s")
    ratio("write downtime: restore / by hand", ours[0] / by_hand[0], 1.3)


def main() -> None:
    """Print the cost of each operation, and each ratio next to its limit."""
    rounds = int(sys.argv[1]) if len(sys.argv) > 1 else 3
    size = (int(sys.argv[2]) if len(sys.argv) > 2 else 300) * MIB
    os.environ.pop("ETCDOPS_CONFIG", None)
    with tempfile.TemporaryDirectory() as name:
        bench = BackupBench(Path(name), 3)
        measure_small(bench, rounds)
        bench.reset()
        measure_compressible(bench, size, rounds)
        bench.reset()
        measure_incompressible(bench, size)
        bench.reset()


if __name__ == "__main__":
    main()
