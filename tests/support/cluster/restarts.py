"""Inspect the leader, the order of restarts, and the canary's results."""

import json
from itertools import pairwise
from typing import Any

from tests.support.hosts import NAMES, Hosts, Project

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
    """Return when each member last stopped and started, in monotonic microseconds."""
    return {
        name: (int(text.split()[0]), int(text.split()[1]))
        for name, text in hosts.each(AWAY).items()
    }


def one_at_a_time(hosts: Hosts, last: str) -> None:
    """Assert that the restarts did not overlap, and that ``last`` restarted last."""
    gone = sorted(away(hosts).items(), key=lambda item: item[1])
    for (one, (_, back)), (other, (left, _)) in pairwise(gone):
        assert back < left, (one, other, gone)
    assert gone[-1][0] == last


def leads(cluster: Project) -> str:
    """Return the only leader, even if status reports a problem."""
    rows = cluster.inv("status", "--json").json()["members"]
    (leader,) = [row["member"] for row in rows if row["role"] == "leader"]
    return str(leader)


def left(project: Project, name: str = NAMES[0]) -> tuple[int, int]:
    """Return the number of canary keys and the number of leases in the cluster."""
    keys = json.loads(
        project.etcdctl(name, f"get --prefix {CANARY} --keys-only --write-out=json")
    )
    leases = json.loads(project.etcdctl(name, "lease list --write-out=json"))
    return keys.get("count", 0), len(leases.get("leases", ()))


def watched(done: Any) -> dict[str, Any]:
    """Assert that the canary wrote without failures or losses; return its report."""
    canary: dict[str, Any] = done.ok().json()["canary"]
    print(f"noticed: {canary}")
    assert canary["writes"] > 0
    assert (canary["failed"], canary["lost"]) == (0, 0), canary
    return canary


def in_turn(project: Project) -> tuple[str, str, str]:
    """Return the members in restart order: the two followers, then the leader."""
    led = leader(project)
    first, second = sorted(set(NAMES) - {led})
    return first, second, led
