"""Routine tasks wait only once for a host that drops all packets."""

import socket
import sys
from pathlib import Path

import pytest

from tests.support.hosts import Hosts, Project
from tests.support.projects import NewProject

SYN_SENT = "02"


def connection_attempts(cluster: Project, task: str, exit_code: int) -> int:
    """Run ``task``, and count the sockets that wait for the first host's sshd."""
    packed = socket.inet_aton(cluster.config["members"][0]["address"])
    waiting = [f"{int.from_bytes(packed, sys.byteorder):08X}:{22:04X}", SYN_SENT]
    sockets: set[str] = set()
    process = cluster.start(task)

    def has_exited() -> bool:
        lines = Path("/proc/thread-self/net/tcp").read_text().splitlines()
        sockets.update(row[1] for row in map(str.split, lines) if row[2:4] == waiting)
        return not process.runs

    cluster.hosts.eventually(has_exited, 300)
    done = process.end()
    assert done.code == exit_code, done
    return len(sockets)


@pytest.mark.slow
def test_dead_host_is_contacted_once(project: NewProject, hosts: Hosts) -> None:
    cluster = project(
        backup={"continuous": {"keep": "7d", "every": "6h"}}, ssh={"connect_timeout": 4}
    )
    for task in ("deploy", "snapshot.schedule"):
        cluster.inv(task).ok()
    hosts.sh("etcd01", "systemctl stop etcd")  # hands over the leadership
    hosts.firewall("etcd01", "drop")
    exit_codes = {"upkeep": 5, "backup": 0, "health": 4, "status": 4}
    try:
        attempts = {
            task: connection_attempts(cluster, task, code)
            for task, code in exit_codes.items()
        }
    finally:
        hosts.firewall("etcd01", "")
    assert attempts == dict.fromkeys(exit_codes, 1)
