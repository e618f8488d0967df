"""A random walk that tests the store.

Between writes, backups and restores, it damages files, revives old hosts and deploys
empty clusters. The invariant is that whenever `status` passes after an `upkeep`, the
store alone can restore what `status` reports as recoverable.

The cluster has one member, so that more moves fit in a run. The seed and the duration
come from the same variables as in test_walk.py.
"""

import os
import random
import re
import shutil
import time
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from tests.support.cluster import kept
from tests.support.cluster.archiver import everything
from tests.support.hosts import BARE, Hosts, Project, members
from tests.support.phrases import phrase

SECONDS = float(os.environ.get("ETCDOPS_WALK_SECONDS") or 600) / 2
SEED = int(os.environ.get("ETCDOPS_WALK_SEED") or random.randrange(10**6))
HOST, SPARE = "etcd01", "etcd02"
DISK = "etc/etcd var/lib/etcd/default.etcd"
OLD_DISK = "/root/old-disk.tar"


@dataclass
class StoreWalk:
    hosts: Hosts
    project: Project
    chance: random.Random
    # The keys at each revision, with one entry for each time it was seen on any
    # timeline.
    states: dict[int, list[dict[str, str]]] = field(default_factory=dict)

    @property
    def store(self) -> Path:
        return self.project.directory / "backups"

    def note(self) -> None:
        revision = kept.revision(self.project)
        self.states.setdefault(revision, []).append(kept.keys(self.project))

    def write(self) -> None:
        self.note()
        key, value = self.chance.randrange(9), self.chance.random()
        self.project.etcdctl(HOST, f"put /{key} {value}")
        self.note()

    def back_up(self) -> None:
        self.project.inv("backup").ok()

    def damage_a_file(self) -> None:
        files = sorted(path for path in self.store.rglob("[!.]*") if path.is_file())
        path = self.chance.choice([one for one in files if one.suffix != ".jsonl"])
        content = bytearray(path.read_bytes())
        half = len(content) // 2
        content[half] ^= 0xFF
        damaged = self.chance.choice([content, content[:half], b"", None])
        print(f"  {path.name}: {damaged and len(damaged)} of {len(content)} bytes")
        if damaged is None:
            path.unlink()
        else:
            path.write_bytes(damaged)

    def old_host_returns(self) -> None:
        self.hosts.sh(HOST, f"systemctl stop etcd; tar -C / -cSf {OLD_DISK} {DISK}")
        self.hosts.sh(HOST, BARE)
        self.project.inv("restore", "latest", "--yes").ok()
        self.write()
        self.project.inv("upkeep").ok()
        chosen = everything(self.project)
        self.hosts.sh(
            HOST,
            f"systemctl stop etcd; cd /; rm -r {DISK}; tar -xf {OLD_DISK};"
            f" rm {OLD_DISK}; systemctl start etcd",
        )
        self.choose(chosen)

    def deploy_an_empty_cluster(self) -> None:
        chosen = everything(self.project)
        self.hosts.sh(HOST, BARE)
        self.project.inv("deploy", "--start-over").ok()
        self.choose(chosen)

    def choose(self, chosen: list) -> None:
        """Assert that upkeep and status fail until the operator picks a timeline.

        Then pick one at random. Restoring `latest` must yield the keys ``chosen``.
        """
        self.write()
        self.project.inv("upkeep").failed(5, "--new-timeline")
        self.project.inv("status").failed(5, "inv restore latest")
        if self.chance.random() < 0.5:
            self.project.inv("backup", "--new-timeline").ok()
        else:
            self.project.inv("restore", "latest", "--yes").ok()
            assert everything(self.project) == chosen

    def green_status(self) -> dict:
        """Follow the advice of status until it passes after an upkeep."""
        for _ in range(5):
            upkeep = self.project.inv("upkeep")
            status = self.project.inv("status", "--json")
            assert "Traceback" not in upkeep.stderr + status.stderr, (upkeep, status)
            if status.code == 0:
                return status.json()
            print(f"  {status.stderr}")
            damaged = rf"{phrase('in the store,')} (\S+): "
            for name in re.findall(damaged, status.stderr):
                for directory in (self.store, self.store / "log"):
                    (directory / name).unlink(missing_ok=True)
            if flags := set(re.findall(r"inv backup (--new-\w+)", status.stderr)):
                self.project.inv("backup", *flags).ok()
        raise AssertionError(status)

    def check_promise(self, status: dict) -> None:
        """Check the recovery window with a copy of the store and an empty host."""
        directory = self.project.directory.with_name("elsewhere")
        shutil.rmtree(directory, ignore_errors=True)
        shutil.copytree(self.store, directory / "backups")
        alone = Project(self.hosts, directory, members=members(SPARE))
        times = [time for span in status["stored_log"] for time in span.values()]
        for at in {times[0], self.chance.choice(times)}:
            done = alone.inv("get", "/", "--prefix", f"--at={at}", "--json").ok()
            resolved = rf"(\d+) \({phrase('as it was at')}"
            (revision,) = set(re.findall(resolved, done.stderr))
            keys = {pair["key"]: pair["value"] for pair in done.json()}
            assert keys in self.states[int(revision)], done
        assert status["recovery_point"]["revision"] == kept.revision(self.project)
        alone.inv("restore", "latest", "--yes", "--take-over").ok()
        assert everything(alone, SPARE) == everything(self.project)
        self.hosts.sh(SPARE, BARE)


MOVES = (
    StoreWalk.back_up,
    StoreWalk.damage_a_file,
    StoreWalk.damage_a_file,
    StoreWalk.damage_a_file,
    StoreWalk.old_host_returns,
    StoreWalk.deploy_an_empty_cluster,
)


@pytest.mark.timeout(SECONDS + 900)
def test_store_can_restore_what_status_reports(hosts: Hosts, tmp_path: Path) -> None:
    print(f"ETCDOPS_WALK_SEED={SEED}")
    hosts.bare()
    (tmp_path / "project").mkdir()
    backup = {"keep": {"last": 2}, "continuous": {"keep": "7d", "every": "6h"}}
    project = Project(hosts, tmp_path / "project", members=members(HOST), backup=backup)
    project.inv("deploy").ok()
    walk = StoreWalk(hosts, project, random.Random(SEED))
    walk.write()
    walk.green_status()
    until = time.monotonic() + SECONDS
    while time.monotonic() < until:
        for move in walk.chance.sample(MOVES, len(MOVES)):
            print(move.__name__)
            move(walk)
            walk.write()
            walk.check_promise(walk.green_status())
