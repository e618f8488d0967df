"""Take a host down or destroy its data, and check the cluster's behavior."""

import contextlib
from collections.abc import Iterator

from tests.support.hosts import NAMES, Hosts, Project

LEFTOVERS = (
    "ls -d /opt/.etcdops.*; find /etc /opt /usr/local /var/lib -name '*.etcdops-new';"
    " true"
)
# A linearizable read, which needs a leader with a quorum.
LED = (
    "cd /etc/etcd/ssl && ETCDCTL_API=3 /usr/local/bin/etcdctl"
    " --endpoints=https://127.0.0.1:2379 --cacert=ca.pem --cert=server.pem"
    " --key=server-key.pem --command-timeout=1s endpoint health >/dev/null 2>&1 && echo"
    " yes || echo no"
)


def nothing_half_written(hosts: Hosts) -> None:
    hosts.eventually(lambda: set(hosts.each(LEFTOVERS).values()) == {""})


@contextlib.contextmanager
def without(name: str, fault: str, cluster: Project) -> Iterator[None]:
    """Power off or disconnect a host during the block.

    The block starts once the other members have a leader, because an election takes a
    second or more and proposals made during it time out. Afterwards, wait until the
    cluster is healthy.
    """
    lab = cluster.hosts.lab
    (lab.off if fault == "off" else lab.cut)(name)
    try:
        others = [other for other in NAMES if other != name]
        cluster.hosts.eventually(
            lambda: set(cluster.hosts.each(LED, others).values()) == {"yes"}
        )
        with cluster.changed("ssh", connect_timeout=1):
            yield
    finally:
        (lab.on if fault == "off" else lab.heal)(name)
    cluster.hosts.eventually(lambda: cluster.inv("health").code == 0)


def lose_a_disk(project: Project) -> None:
    project.hosts.sh(
        "etcd02", "systemctl kill --signal=KILL etcd; rm -rf /var/lib/etcd/default.etcd"
    )


def away_from_the_others(cluster: Project, name: str, other: str) -> None:
    """Assert how tasks behave while the member ``name`` is unavailable.

    health reports the member, tasks that would take down a second member are refused,
    and reads, writes and backups still work.
    """
    rows = cluster.inv("health", "--json").failed(5, f"error: {name}: ").json()
    assert [row["member"] for row in rows if not row["healthy"]] == [name]
    cluster.inv("put", "/away", name).ok()
    assert cluster.inv("get", "/away").ok().stdout == name
    # Without an argument, `restart` would restart the hung member.
    cluster.refuses(3, f"{name}: ", task=("restart", other), kind="unhealthy")
    cluster.refuses(3, task=("remove-member", other, "--yes"))
    assert cluster.refusal_kinds() == {"would-lose-quorum": [other]}
    cluster.refuses(3, f"{name}: ", task=("defrag",), kind="unhealthy")
    done = cluster.inv("backup", "--json").ok().json()
    assert done["member"] != name
