"""What people do with etcd's own tools, and what makes separate clusters of one."""

from __future__ import annotations

from collections.abc import Sequence

from tests.hosts import NAMES, Project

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
    project.hosts.each(FORCE, names)
