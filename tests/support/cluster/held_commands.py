"""Helpers for ``Hosts.hold``: when to block a command, and how to release it."""

import signal

from tests.support.hosts import Hosts, Project

SENDS = (
    "case $(readlink /proc/$$/fd/3) in *.etcdops-snapshot.*/db*) true ;; *) false ;;"
    " esac"
)
AT_RESTART = '[ "$2" = systemctl ] && [ "$3" = restart ]'


def reached(cluster: Project, names: list[str]) -> str:
    """Wait until a command is blocked on one of ``names``, and return that host."""
    waiting: list[str] = []

    def look() -> bool:
        said = cluster.hosts.each("cat /run/etcdops-hold", names)
        waiting[:] = [name for name, text in said.items() if "held" in text]
        return bool(waiting)

    cluster.hosts.eventually(look)
    return waiting[0]


def kill_at_restart(project: Project, name: str, *task: str) -> None:
    """Kill a task as it restarts the member ``name``, and let that restart finish."""
    held = project.hosts.hold(name, "timeout", when=AT_RESTART)
    run = project.start(*task)
    held.reached(180)  # an upgrade starts with a backup
    run.signal(signal.SIGKILL)
    run.end()
    let_go(project.hosts, "timeout")
    project.hosts.eventually(lambda: project.inv("health").code == 0)


def let_go(hosts: Hosts, program: str) -> None:
    hosts.each(f"rm -f /run/etcdops-hold /usr/local/sbin/{program}")
