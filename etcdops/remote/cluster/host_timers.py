"""Install a systemd timer on every host, for example for scheduled backups."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from etcdops.remote.cluster.host_changes import on_hosts
from etcdops.remote.hosts import apply, preflight
from etcdops.remote.hosts.facts import HostFacts
from etcdops.remote.hosts.resources import Resource, diff, written_paths
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step
from etcdops.remote.ssh import Host


@dataclass(frozen=True)
class HostTimer:
    """The desired and current state of a timer on one host.

    Attributes:
        files: The files that the timer needs.
        runs: Whether the timer is currently active.
        unwanted: Files from an earlier configuration, to be removed.
        writes_to: Directories that must be writable, even if they already exist.
    """

    facts: HostFacts
    files: Sequence[Resource]
    runs: bool
    unwanted: Sequence[str] = ()
    writes_to: Sequence[str] = ()


def install(
    run: Run, title: str, unit: str, timers: Mapping[str, HostTimer], then: str = ":"
) -> Step:
    """Return a step that installs and restarts a timer wherever that is needed.

    A host is skipped if its timer is up to date and active. ``unit`` is the name
    without a suffix, such as etcdops-backup. ``then`` is a shell command to run after
    the restart.
    """
    changes = {name: diff(timer.files, timer.facts) for name, timer in timers.items()}
    preflight.refuse(
        reason
        for name, timer in timers.items()
        for reason in preflight.host.read_only_dirs(
            timer.facts, (*timer.writes_to, *written_paths(changes[name]))
        )
    )
    restart = f"systemctl restart {unit}.timer"
    lines = {}
    for name, timer in timers.items():
        timer_lines = [f"remove {path}" for path in timer.unwanted]
        timer_lines += map(str, changes[name])
        if timer_lines or not timer.runs:
            why = "changed" if timer.runs else "not running"
            timer_lines.append(f"{restart}  ({why})")
        lines[name] = timer_lines

    def change(host: Host) -> None:
        if unwanted := timers[host.name].unwanted:
            host.run('rm -- "$@" && sync -f /etc /usr/local', *unwanted)
        if changes[host.name]:
            apply.push(host, changes[host.name])
        host.run(f"{restart} && {then}")

    step = on_hosts(run, title, lines, change)

    def do() -> None:
        if step.lines:
            run.sync.checkpoint()
        step.do()

    return replace(step, do=do, changes=changes)
