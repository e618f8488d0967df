"""Times that a restore can go back to."""

from __future__ import annotations

from tests.hosts import NAMES, Hosts
from tests.phrases import phrase

# As a power cut may leave it. The WAL stays as it is.
DAMAGE_DATABASE = """
dd if=/dev/urandom of=/var/lib/etcd/default.etcd/member/snap/db bs=4096 count=64 \
    conv=notrunc status=none
systemctl start --no-block etcd
"""


def record(hosts: Hosts) -> str:
    """Record the revision on each host, as happens every minute.

    Returns the time of it, once that has passed.
    """
    hosts.each("systemctl start etcdops-times.service")
    last = max(hosts.each("tail -n 1 /var/lib/etcdops/times").values()).split()[0]
    hosts.eventually(lambda: hosts.sh(NAMES[0], "date -u +%Y-%m-%dT%H:%M:%SZ") > last)
    return last


def back_to(said: str) -> int:
    """The revision that a restore has chosen."""
    label = f"{phrase('back to')} {phrase('revision')} "
    return int(said.partition(label)[2].split()[0])
