"""Helpers for restoring to a point in time."""

from tests.support.hosts import NAMES, Hosts
from tests.support.phrases import phrase

# Damages the database as a power cut might, leaving the WAL intact.
DAMAGE_DATABASE = """
dd if=/dev/urandom of=/var/lib/etcd/default.etcd/member/snap/db bs=4096 count=64 \
    conv=notrunc status=none
systemctl start --no-block etcd
"""


def record(hosts: Hosts) -> str:
    """Record the current revision on each host, as the timer does every minute.

    Waits until the recorded second has passed, and returns its timestamp.
    """
    hosts.each("systemctl start etcdops-times.service")
    last = max(hosts.each("tail -n 1 /var/lib/etcdops/times").values()).split()[0]
    hosts.eventually(lambda: hosts.sh(NAMES[0], "date -u +%Y-%m-%dT%H:%M:%SZ") > last)
    return last


def back_to(said: str) -> int:
    """Return the target revision from the output of a restore."""
    label = f"{phrase('back to')} {phrase('revision')} "
    return int(said.partition(label)[2].split()[0])
