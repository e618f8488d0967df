"""Benchmark deploy and health on lab hosts against plain shell equivalents.

    ./inv dev.bench            # or: python bench/deploy.py [ROUNDS]

The baseline, called the *floor*, is measured in the same run. The measurements are:

(a) floor.sh, a hand-tuned parallel ssh script.
(b) `inv deploy` on fresh hosts.
(c) `inv deploy` with nothing to do.
(d) `inv health`, compared with the same etcdctl call over plain ssh.
(e) The overhead of the lock and the run record: (c) minus `inv deploy --dry-run`, which
    inspects the same things but has neither.
(f) One poll of the health gate, over open connections.

All except (f) time entire processes. The measurements are interleaved, and their
medians are reported.
"""

import io
import os
import statistics
import subprocess
import sys
import tarfile
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT))

from etcdops import paths as layout  # noqa: E402
from etcdops.config.load import load_config  # noqa: E402
from etcdops.config.settings import Config  # noqa: E402
from etcdops.remote.cluster import health_gate  # noqa: E402
from etcdops.remote.runs.run import Run  # noqa: E402
from etcdops.tasks.lab import lab_tasks  # noqa: E402
from etcdops.tasks.lab.lab import config_text  # noqa: E402

RESET = """systemctl stop etcd 2>/dev/null; systemctl disable --quiet etcd 2>/dev/null
rm -rf /etc/etcd /etc/systemd/system/etcd.service /etc/systemd/system/etcd.service.d /var/lib/etcd /opt/etcd
rm -f /usr/local/bin/etcd /usr/local/bin/etcdctl /usr/local/bin/etcdutl; userdel etcd 2>/dev/null
systemctl daemon-reload"""
HEALTH = (
    "etcdctl --endpoints=https://127.0.0.1:2379 --cacert=/etc/etcd/ssl/ca.pem"
    " --cert=/etc/etcd/ssl/server.pem --key=/etc/etcd/ssl/server-key.pem endpoint"
    " health -w json"
)


class Bench:
    """A lab with the given number of hosts, and the operations to measure on it."""

    def __init__(self, directory: Path, hosts: int) -> None:
        self._run = Run(lab_tasks.CONFIG)
        lab = lab_tasks.open_lab(self._run)
        if owner := lab.other_owner:
            raise SystemExit(f"the lab belongs to {owner}; delete it: inv lab.down")
        lab.down()  # leftover hosts would compete for this machine's resources
        lab_tasks.up(self._run, hosts, "", plain=True)
        machines = lab_tasks.open_lab(self._run).status()
        lab_tasks.CONFIG.write_text(config_text(machines, *self._release()))
        self._run = Run(lab_tasks.CONFIG)
        self._work_dir = directory
        self.config: Config = load_config(lab_tasks.CONFIG)
        self._names = [member.name for member in self.config.members]
        self._ssh = directory / f"ssh_config.{hosts}"
        self._ssh.write_text(
            "".join(
                self._host_block(member.name, member.address)
                for member in self.config.members
            )
        )

    def prepare(self) -> None:
        """Deploy once, and save the resulting files for floor.sh to install."""
        self.reset()
        self.deploy()
        for name in self._names:
            paths = f"{layout.CONF_DIR}/ssl {layout.CONF} {layout.UNIT}".replace(
                " /", " "
            ).removeprefix("/")
            host_files = subprocess.run(
                ["ssh", "-F", self._ssh, name, f"tar -cf - -C / {paths}"],
                stdout=subprocess.PIPE,
                check=True,
            ).stdout
            (self._work_dir / f"{name}.tar").write_bytes(self._payload(host_files))

    def floor(self) -> None:
        """Deploy with floor.sh (a)."""
        self._run_quietly(
            [
                ROOT / "bench" / "floor.sh",
                self._ssh,
                self.config.cluster.version,
                self._work_dir,
                *self._names,
            ]
        )

    def deploy(self) -> None:
        """Run `inv deploy`: (b) on fresh hosts, and (c) on deployed ones."""
        self._run_quietly([ROOT / "inv", "-f", lab_tasks.CONFIG, "deploy"])

    def dry_run(self) -> None:
        """Run (c) without the lock and the run record."""
        self._run_quietly([ROOT / "inv", "-f", lab_tasks.CONFIG, "deploy", "--dry-run"])

    def gate(self) -> None:
        """Poll the health gate (f)."""
        health_gate.wait_healthy(self._run)

    def health(self) -> None:
        """Run `inv health` (d)."""
        self._run_quietly([ROOT / "inv", "-f", lab_tasks.CONFIG, "health"])

    def plain_health(self) -> None:
        """Query every member in parallel over plain ssh, as the baseline for (d)."""
        running = [
            subprocess.Popen(
                ["ssh", "-F", self._ssh, name, HEALTH], stdout=subprocess.DEVNULL
            )
            for name in self._names
        ]
        if any(process.wait(60) for process in running):
            raise SystemExit("etcdctl endpoint health over ssh failed")

    def reset(self) -> None:
        """Reset the hosts to their state before the first deploy."""
        self._run.fleet.all(lambda host: host.run(RESET, check=False))

    def _release(self) -> tuple[str, Path]:
        old = load_config(lab_tasks.CONFIG)
        return old.cluster.version, Path(old.release.archive)

    def _host_block(self, name: str, address: str) -> str:
        return (
            f"Host {name}\n  HostName {address}\n  User root\n  IdentityFile"
            f" {layout.LAB / 'id_ed25519'}\n  UserKnownHostsFile"
            f" {layout.LAB / 'known_hosts'}\n  Ciphers aes128-gcm@openssh.com\n "
            " LogLevel ERROR\n"
        )

    def _payload(self, host_files: bytes) -> bytes:
        """Return a tar archive of the release and the files for a first start."""
        version = self.config.cluster.version
        archive = Path(self.config.release.archive.replace("{version}", version))
        digest = subprocess.run(
            ["sha256sum", archive], stdout=subprocess.PIPE, text=True, check=True
        ).stdout.split()[0]
        out = io.BytesIO()
        with (
            tarfile.open(fileobj=io.BytesIO(host_files)) as old,
            tarfile.open(fileobj=out, mode="w") as new,
        ):
            for entry in old:
                content = old.extractfile(entry).read() if entry.isfile() else b""  # type: ignore[union-attr]
                content = content.replace(
                    b'CLUSTER_STATE="existing"', b'CLUSTER_STATE="new"'
                )
                entry.size = len(content)
                new.addfile(entry, io.BytesIO(content))
            new.add(archive, "opt/etcd/archive.tar.gz")
            sums = tarfile.TarInfo("opt/etcd/archive.sha256")
            text = f"{digest}  archive.tar.gz\n".encode()
            sums.size = len(text)
            new.addfile(sums, io.BytesIO(text))
        return out.getvalue()

    def _run_quietly(self, argv: Sequence[str | Path]) -> None:
        done = subprocess.run(
            argv,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=300,
        )
        if done.returncode:
            raise SystemExit(
                f"{argv[0]} exited with status {done.returncode}:\n{done.stdout}"
            )


def seconds(work: Callable[[], None]) -> float:
    """Return the wall-clock time of ``work``."""
    started = time.monotonic()
    work()
    return time.monotonic() - started


def measure(directory: Path, hosts: int, rounds: int) -> dict[str, float]:
    """Print and return the median timings on a lab with ``hosts`` hosts."""
    bench = Bench(directory, hosts)
    bench.prepare()
    bench.reset()
    timings: dict[str, list[float]] = {}
    for _ in range(rounds):
        for name, work, fresh in (
            ("floor", bench.floor, True),
            ("deploy", bench.deploy, True),
            ("deploy again", bench.deploy, False),
            ("dry run", bench.dry_run, False),
            ("gate", bench.gate, False),
            ("ssh health", bench.plain_health, False),
            ("health", bench.health, False),
        ):
            if fresh:
                bench.reset()
            timings.setdefault(name, []).append(seconds(work))
    for name, values in timings.items():
        spread = f"{min(values):.2f} to {max(values):.2f}"
        print(
            f"{hosts} hosts  {name:<13} {statistics.median(values):6.2f} s  ({spread})",
            flush=True,
        )
    return {name: statistics.median(values) for name, values in timings.items()}


def main() -> None:
    """Print the medians, then each ratio next to its limit."""
    rounds = int(sys.argv[1]) if len(sys.argv) > 1 else 5
    os.environ.pop("ETCDOPS_CONFIG", None)
    with tempfile.TemporaryDirectory() as name:
        three = measure(Path(name), 3, rounds)
        nine = measure(Path(name), 9, max(1, rounds // 2 + 1))
    growth = {key: nine[key] - three[key] for key in ("floor", "deploy")}
    print(
        f"deploy / floor              {three['deploy'] / three['floor']:5.2f}  (at most"
        " 1.5)"
    )
    print(
        "nothing to do / ssh health "
        f" {three['deploy again'] / three['ssh health']:5.2f}  (at most 3)"
    )
    lock = three["deploy again"] - three["dry run"]
    parts = f"{lock:.2f} s and {three['gate']:.2f} s"
    print(
        f"lock and record, and a gate {lock + three['gate']:5.2f} s (at most 0.3 s;"
        f" {parts})"
    )
    print(
        f"health / etcdctl over ssh   {three['health'] / three['ssh health']:5.2f}  (at"
        " most 2)"
    )
    print(
        f"growth from 3 to 9 hosts    {growth['deploy']:5.2f} s, versus"
        f" {growth['floor']:.2f} s for the floor"
        f" (at most {growth['floor'] * 1.2:.2f} s)"
    )


if __name__ == "__main__":
    main()
