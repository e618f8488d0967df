"""A soak test: backup --follow keeps running through a series of faults.

After each fault, the same process must resume archiving. Its memory, open files and
threads must not grow, and at the end the store alone must have every write.
ETCDOPS_SOAK_SECONDS sets the duration; by default, each fault occurs twice.
"""

import os
import random
import re
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from statistics import median_low

import pytest

from tests.stores import faulty_s3
from tests.stores.faulty_s3 import Answer, Fault, FaultyS3, Request
from tests.support.builders.age_keys import age
from tests.support.cluster import kept
from tests.support.cluster.archiver import ArchiverProcess
from tests.support.cluster.members import address
from tests.support.hosts import BARE, Hosts, Project
from tests.support.projects import NewProject
from tests.support.services.s3 import BUCKET, KEY, SECRET, S3Server

SECONDS = int(os.environ.get("ETCDOPS_SOAK_SECONDS", "0"))
EVERY = 10 if SECONDS else 1  # seconds
HOST = "etcd04"  # deleted afterwards, along with its changed keys and clock
DATE = """#!/bin/sh
case " $* " in *" -d "*) exec /usr/bin/date "$@" ;; esac
exec /usr/bin/date -d "$(cat /run/clock-ahead 2>/dev/null || echo 0) seconds" "$@"
"""
# The growth allowed between the first round and the last.
TOLERANCE = {"MB": 40, "files": 4, "threads": 4}


@dataclass
class Soak:
    cluster: Project
    server: FaultyS3
    archiver: ArchiverProcess
    writes: int = 0
    token: str = ""

    def faults(self) -> Iterator[Callable[[], None]]:
        for fault in faulty_s3.PASSING.values():
            yield partial(self.store_fails, fault)
        yield partial(self.store_fails, faulty_s3.slow(2))
        yield self.rotate_credentials
        yield self.rotate_ssh_key
        yield self.rotate_host_key
        yield self.sleep
        yield partial(self.clock_jumps, 600)
        yield partial(self.clock_jumps, -600)
        yield self.restart_etcd

    def store_fails(self, fault: Fault) -> None:
        """Fail more requests than boto3 retries by itself."""
        self.server.faults.append(faulty_s3.only(".*", fault, times=4))
        self.stores_a_write()
        self.server.faults.pop()

    def rotate_credentials(self) -> None:
        self.token = f"token{self.writes}"
        (self.cluster.directory / "aws").write_text(
            f"[default]\naws_access_key_id = {KEY}\naws_secret_access_key = {SECRET}\n"
            f"aws_session_token = {self.token}\n"
        )

    def refuse_old_credentials(self, request: Request) -> Answer | None:
        if request.headers["X-Amz-Security-Token"] == self.token:
            return None
        return faulty_s3.error(403, "InvalidAccessKeyId")(request)

    def rotate_ssh_key(self) -> None:
        key = self.cluster.directory / "id_ed25519"
        key.unlink()
        argv = ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(key)]
        subprocess.run(argv, check=True, timeout=60)
        public = key.with_suffix(".pub").read_text().strip()
        self.sh(f"echo '{public}' >/root/.ssh/authorized_keys")
        self.hang_up()

    def rotate_host_key(self) -> None:
        key = "/etc/ssh/ssh_host_ed25519_key"
        self.sh(f"rm {key}; ssh-keygen -q -t ed25519 -N '' -C '' -f {key}")
        line = f"{address(HOST)} {self.sh(f'cat {key}.pub')}\n"
        (self.cluster.directory / "known_hosts").write_text(line)
        self.sh("systemctl restart ssh")
        self.hang_up()

    def sleep(self) -> None:
        """Simulate a suspend, during which the host drops the SSH connection."""
        self.archiver.process.signal(signal.SIGSTOP)
        self.hang_up()
        self.write()
        self.archiver.process.signal(signal.SIGCONT)

    def clock_jumps(self, seconds: int) -> None:
        self.sh(f"echo {seconds} >/run/new; mv /run/new /run/clock-ahead")
        self.stores_a_write()
        self.sh("rm /run/clock-ahead")

    def restart_etcd(self) -> None:
        self.sh("systemctl restart etcd")

    def hang_up(self) -> None:
        sessions = "ps -C sshd -o pid=,args= | awk '/sshd: root/ { print $1 }'"
        self.sh(f"kill $({sessions})")

    def sh(self, script: str) -> str:
        return self.cluster.hosts.sh(HOST, script)

    def write(self) -> None:
        self.writes += 1
        self.cluster.etcdctl(HOST, f"put /soak/{self.writes} {self.writes}")

    def stores_a_write(self) -> None:
        self.write()
        process = self.archiver.process
        for _ in range(240):
            assert not process.ends_within(EVERY / 2), process.end()
            if any(self.archiver.store.glob(f"log/*-r{self.writes + 1}-*")):
                return
        raise AssertionError(process.complaints)

    def usage(self) -> dict[str, int]:
        process = Path(f"/proc/{self.archiver.process.pid}")
        (kilobytes,) = re.findall(r"VmRSS:\s*(\d+)", (process / "status").read_text())
        return {
            "MB": int(kilobytes) // 1024,
            "files": len([*process.glob("fd/*")]),
            "threads": len([*process.glob("task/*")]),
        }


@pytest.fixture
def soak(
    project: NewProject,
    hosts: Hosts,
    s3: S3Server,
    faulty: FaultyS3,
    tmp_path: Path,
) -> Iterator[Soak]:
    """A one-member cluster and a bucket that rejects overwrites and deletions."""
    with hosts.more(4) as members:
        for name in ("id_ed25519", "known_hosts"):
            shutil.copy(hosts.directory / "lab" / name, tmp_path)
        cluster = project(
            members=members[-1:],
            ssh={
                "key": "id_ed25519",
                "known_hosts": "known_hosts",
                "connect_timeout": 10,
            },
            backup={
                "continuous": {"keep": "7d", "every": f"{EVERY}s"},
                "s3": {"bucket": BUCKET, "endpoint": faulty.section().endpoint},
                "age": age(tmp_path).model_dump(),
            },
        )
        cluster.env = {
            "AWS_SHARED_CREDENTIALS_FILE": str(tmp_path / "aws"),
        }
        soak = Soak(cluster, faulty, ArchiverProcess(cluster, s3.bucket))
        soak.rotate_credentials()
        locks = faulty_s3.locks(lambda key: (s3.bucket / key).exists())
        faulty.faults = [soak.refuse_old_credentials, locks]
        cluster.inv("deploy").ok()
        hosts.put(HOST, "/usr/local/sbin/date", DATE)
        yield soak


@pytest.mark.fault
@pytest.mark.timeout(SECONDS + 900)
def test_archiver_survives_every_fault_without_leaks(soak: Soak) -> None:
    began = time.monotonic()
    order = random.Random(0)
    faults = list(soak.faults())
    rounds: list[dict[str, int]] = []  # median usage in each round

    def is_over() -> bool:
        return len(rounds) >= 2 and time.monotonic() >= began + SECONDS

    with soak.archiver:
        soak.stores_a_write()
        while not is_over():
            usages = []
            for fault in order.sample(faults, len(faults)):
                fault()
                soak.stores_a_write()
                usages.append(soak.usage())
            # Not the minimum: a sample between two connections has only one thread.
            rounds.append(
                {key: median_low(one[key] for one in usages) for key in TOLERANCE}
            )
            print(f"{time.monotonic() - began:.0f} s: {rounds[-1]}", flush=True)
        print(soak.archiver.process.complaints)
    for key, tolerance in TOLERANCE.items():
        assert rounds[-1][key] <= rounds[0][key] + tolerance, rounds

    soak.sh(BARE)
    soak.cluster.inv("restore", "latest", "--yes").ok()
    written = {f"/soak/{n}": str(n) for n in range(1, soak.writes + 1)}
    assert kept.keys(soak.cluster, HOST) == written
