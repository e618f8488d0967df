"""Run the tutorial's production setup under load, lose everything, and recover.

ETCDOPS_PRODUCTION_SECONDS sets how long the application writes. Bundling and retention
depend on the real clock, so only a run of two hours or more checks them. Pass -s to
see the commands and the archiver's memory.
"""

import contextlib
import http.client
import json
import os
import random
import re
import shutil
import time
from pathlib import Path
from typing import Any

import pytest

from etcdops.paths import ROOT
from etcdops.tasks.lab.machine import Machine
from tests.support import tutorial
from tests.support.clients.writer import Background, b64, context, post
from tests.support.cluster.members import address
from tests.support.hosts import NAMES, PLACE, Hosts
from tests.support.machines.control_machine import (
    BACKUP_HOST,
    STORE,
    Reader,
    prepare_control_machine,
    replace_members_hosts,
)
from tests.support.machines.operators_host import OPERATOR
from tests.support.services.notifications import Listener

SECONDS = int(os.environ.get("ETCDOPS_PRODUCTION_SECONDS", "42"))
IS_LONG = SECONDS >= 2 * 3600
# The run is divided into equal periods, and the store is off during one of them. In a
# long run, a period is longer than upkeep.every, so the outage also affects upkeep.
PERIODS, OUTAGE = 7, 2
# The shortest intervals allowed, so that data expires within two hours. backup.keep
# must span more than the recovery window: the WAL expires only up to a backup that
# precedes the window, and otherwise the window keeps only about one backup per day.
SHORTER_INTERVALS = {
    "backup.schedule.every": "15m",
    "upkeep.every": "15m",
    "backup.continuous.keep": "1h",
}
KEYS = 20_000
WRITES_PER_SECOND = 10
MAX_GROWTH_MIB = 40
KEPT_ELSEWHERE = ("prod-age.txt", "prod-ping.txt")

pytestmark = [pytest.mark.slow, pytest.mark.timeout(SECONDS + 1200)]


class Application(Background):
    """A client that keeps creating, overwriting and deleting keys."""

    def __init__(self, pki: Path, seed: int) -> None:
        super().__init__()
        self._tls = context(pki)
        self._random = random.Random(seed)
        self.acknowledged = self.failed = 0

    def contents(self) -> list[dict[str, Any]]:
        """Return every key with its value, revisions and version."""
        everything = {"key": b64(b"\0"), "range_end": b64(b"\0")}
        with contextlib.closing(self._connect(timeout=60)) as connection:
            return post(connection, "/v3/kv/range", everything)["kvs"]

    def _connect(self, timeout: float = 5) -> http.client.HTTPSConnection:
        member = address(self._random.choice(NAMES))
        return http.client.HTTPSConnection(
            member, 2379, timeout=timeout, context=self._tls
        )

    def _work(self) -> None:
        connection = self._connect()
        while not self._stop.wait(1 / WRITES_PER_SECOND):
            try:
                post(connection, *self._request())
                self.acknowledged += 1
            except OSError, http.client.HTTPException:
                self.failed += 1
                connection.close()
                connection = self._connect()
        connection.close()

    def _request(self) -> tuple[str, dict[str, str]]:
        key = b64(f"/shop/{self._random.randrange(KEYS)}".encode())
        if self._random.random() < 0.1:
            return "/v3/kv/deleterange", {"key": key}
        value = self._random.randbytes(self._random.randrange(1024))
        return "/v3/kv/put", {"key": key, "value": b64(value)}


def readme_commands(heading: str) -> list[list[str]]:
    """Return the commands of each shell block in a section of the README."""
    section = (ROOT / "README.md").read_text().partition(f"\n## {heading}\n")[2]
    blocks = re.findall(r"(?ms)^```sh\n(.*?)^```$", section.partition("\n## ")[0])
    return [re.findall(r"(?m)^[^#\n].*", block) for block in blocks]


def backup_setup_commands() -> list[str]:
    """Return the commands of the tutorial's steps 2 and 3."""
    steps = tutorial.PAGE.partition("\n## 2. ")[2].partition("\n## 4. ")[0]
    return [command.typed for command in tutorial.commands(steps)]


def run(operator: Reader, *commands: str) -> None:
    for command in commands:
        done = operator.types(command)
        print(f"$ {command}\n{done.stdout}", flush=True)
        assert done.returncode == 0, command


def home(hosts: Hosts) -> Path:
    return Path(f"/proc/{hosts.pid(OPERATOR)}/root/root")


def archiver(hosts: Hosts) -> tuple[int, float]:
    """Return the archiver's PID and its resident memory in MiB."""
    pid = hosts.sh(OPERATOR, "systemctl show -P MainPID 'etcdops-log-*'")
    status = hosts.sh(OPERATOR, f"cat /proc/{pid}/status")
    return int(pid), int(re.findall(r"VmRSS:\s*(\d+)", status)[0]) / 1024


def stored(hosts: Hosts, pattern: str) -> set[str]:
    find = f"find {STORE} -name '{pattern}' -printf '%f\\n'"
    return set(hosts.sh(BACKUP_HOST, find).split())


def first_archived_entry(hosts: Hosts) -> int:
    files = stored(hosts, "*.gz.age") | stored(hosts, "*.tar")
    matches = (re.match(r"\w+-(\d{12,})-", name) for name in files)
    return min(int(match[1]) for match in matches if match)


def wait_for_archiver(operator: Reader) -> None:
    """Wait until the store has the cluster's current revision."""
    status = operator.types("./inv etcdctl -- endpoint status -w json 2>/dev/null")
    revision = json.loads(status.stdout)[0]["Status"]["header"]["revision"]
    operator.hosts.eventually(lambda: stored(operator.hosts, f"*-r{revision}-*"), 180)


def lose_everything_but_the_store(hosts: Hosts) -> None:
    secrets = {name: (home(hosts) / name).read_text() for name in KEPT_ELSEWHERE}
    Machine(len(NAMES) + 1, PLACE).remove()
    replace_members_hosts(hosts)
    hosts.lab.up(5, kinds=["plain"])
    prepare_control_machine(hosts)
    for name, text in secrets.items():
        hosts.put(OPERATOR, f"/root/{name}", text.strip(), 0o600)


def test_two_commands_recover_every_key_after_a_store_outage(
    reader: Reader,
    hosts: Hosts,
    listener: Listener,
    tmp_path: Path,
    seed: int,
) -> None:
    """The archiver, the timers and the application run throughout.

    The same archiver process must survive the outage, and its memory must not grow.
    """
    ((mkdir, init, *deploy),) = readme_commands("Deploy on your own hosts")
    ((init_from, restore),) = readme_commands("Go to production")
    *settings, schedule_backups, linger, schedule_upkeep = backup_setup_commands()
    status = "./inv status"
    run(reader, mkdir, init)
    reader.uses_local_archive()
    run(reader, *deploy, *settings)
    run(reader, *(f"./inv config {k} {v}" for k, v in SHORTER_INTERVALS.items()))
    run(reader, schedule_backups, linger, schedule_upkeep, status)
    assert hosts.sh(OPERATOR, "ls /var/lib/systemd/linger") == "root"
    pki = shutil.copytree(home(hosts) / "prod/pki", tmp_path / "pki")

    samples = []
    backups: set[str] = set()
    first_entry = first_archived_entry(hosts)
    with Application(pki, seed) as application:
        for period in range(PERIODS):
            if period == OUTAGE:
                hosts.lab.off(BACKUP_HOST)
            time.sleep(SECONDS / PERIODS)  # the duration is what is being tested
            if period == OUTAGE:
                hosts.lab.on(BACKUP_HOST)
            backups |= stored(hosts, "*.db*.age")
            samples.append(archiver(hosts))
            print(f"period {period + 1}: archiver {samples[-1][1]:.1f} MiB", flush=True)
    print(f"{application.acknowledged} writes, {application.failed} failed")

    wait_for_archiver(reader)
    run(reader, "./inv snapshot.list", status, "journalctl -q -u 'etcdops-*' -o short")
    expected = application.contents()
    remaining, bundles = stored(hosts, "*.db*.age"), stored(hosts, "*.tar")
    first_entry_now = first_archived_entry(hosts)
    print(f"{len(remaining)} of {len(backups)} backups remain; {len(bundles)} bundles")

    lose_everything_but_the_store(hosts)
    run(reader, mkdir, init_from, f"{restore} --yes")

    assert application.contents() == expected
    print(f"{len(expected)} keys match")
    (first_pid, first_memory), *_, (last_pid, last_memory) = samples
    assert last_pid == first_pid
    assert last_memory < first_memory + MAX_GROWTH_MIB
    if IS_LONG:
        assert bundles
        assert backups - remaining
        assert first_entry_now > first_entry
        assert any("prod-log/fail" in path for path, _ in listener.calls)
