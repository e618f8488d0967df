"""Install a systemd timer on every host, such as the one of the scheduled backups."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from etcdops.remote.cluster.host_changes import on_hosts
from etcdops.remote.hosts import apply, preflight
from etcdops.remote.hosts.facts import HostFacts
from etcdops.remote.hosts.resources import Resource, diff, written_paths
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step
from etcdops.remote.ssh import Host


@dataclass(frozen=True)
class HostTimer:
    """A timer on one host: the files that it needs, and whether it ``runs`` now."""

    facts: HostFacts
    files: Sequence[Resource]
    runs: bool
    unwanted: Sequence[str] = ()  # files of an earlier configuration
    writes_to: Sequence[str] = ()  # folders, also if they are there already


def install(
    run: Run, title: str, unit: str, timers: Mapping[str, HostTimer], then: str = ":"
) -> Step:
    """The step that installs the timer of ``unit``, such as etcdops-backup, on the
    hosts where it is missing, differs or does not run.

    ``then``: a command for each of these hosts after that.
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
            why = "changed" if timer.runs else "does not run"
            timer_lines.append(f"{restart}  ({why})")
        lines[name] = timer_lines

    def change(host: Host) -> None:
        if unwanted := timers[host.name].unwanted:
            host.run('rm -- "$@"', *unwanted)
        if changes[host.name]:
            apply.push(host, changes[host.name])
        host.run(f"{restart} && {then}")

    return on_hosts(run, title, lines, change)
