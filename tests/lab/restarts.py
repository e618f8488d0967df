"""Which member leads, in which order members restart, and what the canary saw."""

from __future__ import annotations

import json
from itertools import pairwise
from typing import Any

from tests.hosts import NAMES, Hosts, Project

AWAY = (
    "systemctl show etcd -P ActiveExitTimestampMonotonic; systemctl show etcd -P"
    " ActiveEnterTimestampMonotonic"
)
PROCESS = "systemctl show etcd -P InvocationID"
THIEF = (
    "systemd-run --quiet --unit=test-thief --property=Type=notify /usr/sbin/sshd -D -p"
    " 2380"
)
CANARY = "/etcdops/canary/"


def leader(project: Project) -> str:
    rows = project.inv("status", "--json").ok().json()["members"]
    return next(row["member"] for row in rows if row["role"] == "leader")


def away(hosts: Hosts) -> dict[str, tuple[int, int]]:
    """When each member was last gone: from, to, in the microseconds of their common
    clock."""
    return {
        name: (int(text.split()[0]), int(text.split()[1]))
        for name, text in hosts.each(AWAY).items()
    }


def one_at_a_time(hosts: Hosts, last: str) -> None:
    """Each member was back before the next one went, and ``last`` went last."""
    gone = sorted(away(hosts).items(), key=lambda item: item[1])
    for (one, (_, back)), (other, (left, _)) in pairwise(gone):
        assert back < left, (one, other, gone)
    assert gone[-1][0] == last


def leads(cluster: Project) -> str:
    """Who leads, as every member says."""
    rows = cluster.inv("status", "--json").json()["members"]
    (leader,) = [row["member"] for row in rows if row["role"] == "leader"]
    return str(leader)


def left(project: Project, name: str = NAMES[0]) -> tuple[int, int]:
    """How many keys and leases a canary has left."""
    keys = json.loads(
        project.etcdctl(name, f"get --prefix {CANARY} --keys-only --write-out=json")
    )
    leases = json.loads(project.etcdctl(name, "lease list --write-out=json"))
    return keys.get("count", 0), len(leases.get("leases", ()))


def watched(done: Any) -> dict[str, Any]:
    """What the canary noticed: it wrote, and no write failed or was lost."""
    canary: dict[str, Any] = done.ok().json()["canary"]
    print(f"noticed: {canary}")
    assert canary["writes"] > 0
    assert (canary["failed"], canary["lost"]) == (0, 0), canary
    return canary


def in_turn(project: Project) -> tuple[str, str, str]:
    """The members in the order in which they are restarted."""
    led = leader(project)
    first, second = sorted(set(NAMES) - {led})
    return first, second, led
