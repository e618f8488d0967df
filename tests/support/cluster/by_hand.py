"""Manual operations with etcd's own tools, including ones that split a cluster."""

from collections.abc import Sequence

from tests.support.hosts import NAMES, Hosts, Project

DATA = "/var/lib/etcd/default.etcd"
RESTORE = f"""
rm -r {DATA}
/usr/local/bin/etcdutl snapshot restore /root/night.db --data-dir {DATA} 2>/dev/null
rm /root/night.db; chown -R etcd: {DATA}; systemctl start etcd
"""
FORCE = """
echo ETCD_FORCE_NEW_CLUSTER=true >>/etc/etcd/etcd.conf; systemctl start etcd
sed -i '$d' /etc/etcd/etcd.conf
"""


def restore_without_flags(project: Project, names: Sequence[str] = NAMES) -> None:
    for name in names:
        project.etcdctl(name, "snapshot save /root/night.db >/dev/null 2>&1")
    project.hosts.each("systemctl stop etcd", names)
    project.hosts.each(RESTORE, names)


def force_new_cluster(project: Project, names: Sequence[str] = NAMES) -> None:
    project.hosts.each("systemctl stop etcd", names)
    # A member exits when a peer reports that it was removed, so keep them apart for
    # now.
    for name in names:
        project.hosts.firewall(name, "tcp dport 2380 reject with tcp reset")
    try:
        project.hosts.each(FORCE, names)
    finally:
        for name in names:
            project.hosts.firewall(name, "")


def restore_with_flags(hosts: Hosts, name: str, snapshot: str) -> None:
    """Restore one member with etcdutl under its old identity, as an operator might."""
    conf = hosts.sh(name, "cat /etc/etcd/etcd.conf")
    known = dict(
        line.split("=", 1) for line in conf.splitlines() if line.startswith("ETCD")
    )
    hosts.sh(
        name,
        f"systemctl stop etcd; mv {DATA} {DATA}.old; /usr/local/bin/etcdutl snapshot"
        f" restore {snapshot} --name {name} --initial-cluster"
        f" {known['ETCD_INITIAL_CLUSTER']} --data-dir {DATA} --initial-cluster-token"
        f" {known['ETCD_INITIAL_CLUSTER_TOKEN']} --initial-advertise-peer-urls"
        f" {known['ETCD_INITIAL_ADVERTISE_PEER_URLS']} 2>&1; chown -R etcd: {DATA};"
        " systemctl start --no-block etcd",
    )
