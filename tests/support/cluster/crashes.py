"""Damage the files of a member on a real host, and let its etcd crash on them."""

import contextlib
import os
from collections.abc import Callable, Iterator
from pathlib import Path

from etcdops import paths
from tests.support.hosts import Hosts

# Go's stack trace after a fatal error grows with the number of processors.
LARGE_HOST = "systemctl set-environment GOMAXPROCS=64"
# With these settings, recent writes are only in the WAL.
RARE_COMMITS = {"backend-batch-interval": "1h", "backend-batch-limit": 1_000_000}
STATE = "systemctl show etcd -P ActiveState,Result"


def member_dir(hosts: Hosts, name: str, data: str = paths.DATA_DIR) -> Path:
    """Return the path of a member's files on this machine."""
    return Path(f"/proc/{hosts.pid(name)}/root{data}/member")


@contextlib.contextmanager
def large_hosts(hosts: Hosts, *names: str) -> Iterator[None]:
    hosts.each(LARGE_HOST, names)
    try:
        yield
    finally:
        for name in filter(hosts.pid, names):
            hosts.sh(name, "systemctl unset-environment GOMAXPROCS")


def kill(hosts: Hosts, name: str) -> None:
    """Stop etcd without letting it write its database."""
    hosts.sh(name, "systemctl kill --signal=KILL etcd; systemctl stop etcd")
    hosts.sh(name, "systemctl reset-failed etcd", check=False)


def truncate_database(member: Path) -> None:
    """Keep three pages, too few to start on, wherever the free pages are."""
    os.truncate(member / "snap/db", 12 << 10)


def crash_with(hosts: Hosts, name: str, damage: Callable[[Path], object]) -> None:
    """Kill etcd, apply ``damage`` to its files, and wait for its start to fail."""
    kill(hosts, name)
    damage(member_dir(hosts, name))
    hosts.sh(name, "systemctl start --no-block etcd")
    hosts.eventually(lambda: "exit-code" in hosts.sh(name, STATE))
