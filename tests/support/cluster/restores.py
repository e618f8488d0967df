"""Kill a restore at a chosen step, and check the cluster's state afterwards."""

import contextlib
import json
import signal
from collections.abc import Iterator

from tests.support.cluster import kept
from tests.support.cluster.deployment import settled
from tests.support.cluster.held_commands import let_go, reached
from tests.support.cluster.kept import Moment
from tests.support.hosts import NAMES, Hosts, Project

LEFTOVERS = "ls -d /var/lib/etcd/restore-* /var/lib/etcd/restoring 2>/dev/null; true"
MOMENTS: dict[str, tuple[str, str]] = {
    "staging": ("chown", "case $* in *new/default.etcd*) true ;; *) false ;; esac"),
    "stopping": ("systemctl", '[ "$1 $2" = "stop etcd.service" ]'),
    "before the swap": ("tar", "case $* in *old/host.tar*) true ;; *) false ;; esac"),
    "old data going": ("mv", "case $* in *old/default.etcd*) true ;; *) false ;; esac"),
    "new data coming": (
        "mv",
        "case $* in *new/default.etcd*) true ;; *) false ;; esac",
    ),
    "configuration": ("mv", "case $* in *etcd.conf*) true ;; *) false ;; esac"),
    "release": ("rm", '[ "$*" = "-f -- /var/lib/etcd/restoring" ]'),
    "start": ("timeout", '[ "$2 $3" = "systemctl start" ]'),
    "check": (
        "etcdctl",
        (
            "ls /var/lib/etcd/restore-*/swapping >/dev/null 2>&1 && case $* in"
            " *hashkv*) true ;; *) false ;; esac"
        ),
    ),
    "joined": ("mv", "case $* in *identity.json*) true ;; *) false ;; esac"),
    "setting aside": ("mv", "case $* in */aside-*) true ;; *) false ;; esac"),
    "end": (
        "rm",
        'case $* in "-rf -- /var/lib/etcd/restore-"*) true ;; *) false ;; esac',
    ),
}
# Kills a task's host scripts, which outlive the task and its SSH connection.
KILL_SCRIPTS = (
    "for pid in $(pgrep -f '^timeout (-k 5|100) '); do kill -9 -$pid; done; true"
)


def nothing_staged(hosts: Hosts, names: tuple[str, ...] = NAMES) -> None:
    """Assert that a restore left nothing on the hosts except set-aside data."""
    assert set(hosts.each(LEFTOVERS, names).values()) == {""}


def is_restored(project: Project, then: Moment, before: Moment | None) -> None:
    """Assert that every member has exactly the keys of ``then``.

    The cluster must be healthy, need no deploy, and have a different ID than
    ``before``.
    """
    names = tuple(member["name"] for member in project.config["members"])
    for name in names:
        assert kept.keys(project, name) == then.keys, name
    ids = {kept.cluster_id(project, name) for name in names}
    assert len(ids) == 1
    if before:
        assert ids != {before.cluster}
    tokens = {
        json.loads(text)["token"]
        for text in project.hosts.each("cat /etc/etcd/identity.json", names).values()
    }
    assert len(tokens) == 1
    nothing_staged(project.hosts, names)
    project.inv("health").ok()
    settled(project)


def is_untouched(project: Project, before: Moment) -> None:
    """Assert that the cluster ID, keys and data directories are unchanged."""
    nothing_staged(project.hosts)
    project.inv("health").ok()
    assert Moment.of(project) == before
    settled(project)


@contextlib.contextmanager
def held_at(ours: Project, moment: str) -> Iterator[list[str]]:
    """Block a restore at ``moment``, and yield the hosts on which it blocks."""
    hosts = ours.hosts
    program, when = MOMENTS[moment]
    if program == "etcdctl":
        hosts.each("ln -sf /usr/local/bin/etcdctl /usr/bin/etcdctl")
    hosts.hold("etcd02", program, when=when)
    yield ["etcd02"]
    let_go(hosts, program)
    hosts.each("rm -f /usr/bin/etcdctl")


def killed(ours: Project, name: str, moment: str) -> None:
    """Start a restore of ``name``, and kill it and its host scripts at ``moment``."""
    with held_at(ours, moment) as holders:
        run = ours.start("restore", name, "--yes")
        reached(ours, holders)
        run.signal(signal.SIGKILL)
        assert run.end().code == -signal.SIGKILL
        ours.hosts.each(KILL_SCRIPTS)
