"""The ``export-metrics`` task: export metrics that etcd does not provide itself.

A timer on each host runs metrics.sh, which writes a file for node-exporter's textfile
collector. The script discovers how to reach etcd on each run, so it needs no update
when the cluster's configuration changes.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from etcdops import host_scripts, paths
from etcdops.config.settings import Config
from etcdops.config.types import UNQUOTED_PATH
from etcdops.errors import Refused
from etcdops.remote.cluster import host_timers
from etcdops.remote.cluster.host_changes import on_hosts
from etcdops.remote.cluster.host_timers import HostTimer
from etcdops.remote.hosts import preflight
from etcdops.remote.hosts.facts import HostFacts, read_output_and_facts
from etcdops.remote.hosts.render import render
from etcdops.remote.hosts.resources import (
    Directory,
    File,
    Resource,
    Symlink,
    diff,
)
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, execute_plan

ENABLED = f"{paths.ENABLED_TIMERS}/etcdops-metrics.timer"
INSTALLED = (paths.METRICS_TIMER, ENABLED, paths.METRICS_SERVICE, paths.METRICS)
MANAGED = (paths.LIBRARY, paths.ENABLED_TIMERS, *INSTALLED)
TEXTFILE_FLAG = "--collector.textfile.directory"


@dataclass(frozen=True)
class HostMetrics(HostFacts):
    """Host facts, extended with the output of metrics-state.sh.

    Attributes:
        textfiles: The directory that node-exporter reads, or ''.
        exists: Whether that directory exists.
    """

    textfiles: str
    exists: bool
    is_timer_active: bool


def install(run: Run) -> None:
    """Install and start the timer on every host that is not already up to date."""
    hosts = _read_hosts(run)
    preflight.refuse(
        reason
        for host in hosts.values()
        for reason in install_refusals(run.config, host)
    )
    step = _install_step(run, hosts)
    execute_plan(run, [step], effects=())
    if not run.dry_run:
        directories = ", ".join(sorted({host.textfiles for host in hosts.values()}))
        run.ui.result(
            f"{'done' if step.lines else 'nothing to do'}: each host writes"
            f" {directories}/etcdops.prom every minute"
        )


def update(run: Run, names: Sequence[str]) -> Step:
    """Return the ``deploy`` step that applies config.yaml to these hosts' timers.

    Skip hosts where neither config.yaml nor a running node-exporter specifies a
    directory. Check the directory only if the timer would change, so that it does not
    block a ``deploy`` that may be repairing the member.
    """
    all_hosts = _read_hosts(run, names)
    hosts = {name: host for name, host in all_hosts.items() if host.textfiles}
    for name, host in hosts.items():
        if diff(resources(run.config, name, host.textfiles), host):
            preflight.refuse(_textfile_dir_refusals(host))
    return _install_step(run, hosts)


def _install_step(run: Run, hosts: Mapping[str, HostMetrics]) -> Step:
    timers = {
        name: HostTimer(
            host, resources(run.config, name, host.textfiles), host.is_timer_active
        )
        for name, host in hosts.items()
    }
    return host_timers.install(
        run,
        "Export metrics on",
        "etcdops-metrics",
        timers,
        # Run it once now, so that errors appear here and not only in the journal.
        "systemctl start etcdops-metrics.service",
    )


def remove(run: Run) -> None:
    """Stop the timer on every host, and remove its files and its output."""
    lines = {
        name: [f"remove {path}" for path in INSTALLED if path in host.paths]
        for name, host in _read_hosts(run).items()
        if paths.METRICS_SERVICE in host.paths
    }
    step = on_hosts(
        run,
        "Remove the metrics from",
        lines,
        lambda host: host.run(host_scripts.REMOVE_METRICS),
    )
    execute_plan(run, [step], effects=())
    if not run.dry_run:
        run.ui.result(
            "done: the hosts no longer export metrics"
            if step.lines
            else "nothing to do"
        )


def _read_hosts(run: Run, names: Sequence[str] | None = None) -> dict[str, HostMetrics]:
    """Read the facts of the hosts; refuse if one belongs to a different cluster."""
    state = host_scripts.METRICS_STATE.with_variables(
        TEXTFILES=run.config.monitoring.textfiles
    )
    hosts = run.fleet.all(
        lambda host: parse(*read_output_and_facts(host, *MANAGED, program=state)), names
    )
    preflight.refuse_other_members(run.config, hosts)
    return hosts


def parse(report: Report, facts: HostFacts) -> HostMetrics:
    """Combine ``facts`` with the lines from metrics-state.sh in ``report``."""
    return HostMetrics(
        **vars(facts),
        textfiles=report.get("textfiles", ""),
        exists="exists" in report,
        is_timer_active=report.get("timer") == "active",
    )


def install_refusals(config: Config, host: HostMetrics) -> Iterator[Refused]:
    yield from preflight.host.nothing_to_start(config, host)
    yield from _textfile_dir_refusals(host)


def _textfile_dir_refusals(host: HostMetrics) -> Iterator[Refused]:
    if not host.textfiles:
        yield host.refused(
            "node-exporter is not running, or has no textfile directory",
            f"start it with {TEXTFILE_FLAG}=DIR (on Debian, just install"
            " prometheus-node-exporter), or set monitoring.textfiles to the directory"
            " that it reads",
            kind="no-node-exporter",
        )
    elif not UNQUOTED_PATH.fullmatch(host.textfiles):
        yield host.refused(
            f"node-exporter reads {host.textfiles!r}, which etcdops cannot use in a"
            " systemd unit",
            f"set {TEXTFILE_FLAG} to a path with only letters, digits, '/', '.', '_'"
            " and '-'",
            kind="unusable-textfile-folder",
        )
    elif not host.exists:
        yield host.refused(
            f"{host.textfiles} does not exist",
            f"create it, and start node-exporter with {TEXTFILE_FLAG}={host.textfiles}",
            kind="no-textfile-folder",
        )


def resources(config: Config, member: str, textfiles: str) -> list[Resource]:
    """Return the files that a host needs in order to write metrics to ``textfiles``."""
    cluster = config.cluster.name
    service = render(
        "etcdops-metrics.service.j2",
        cluster=cluster,
        member=member,
        textfiles=textfiles,
    )
    return [
        Directory(paths.LIBRARY, 0o755),
        File(paths.METRICS, host_scripts.METRICS.text.encode(), 0o755),
        File(paths.METRICS_SERVICE, service),
        File(paths.METRICS_TIMER, render("etcdops-metrics.timer.j2", cluster=cluster)),
        Directory(paths.ENABLED_TIMERS, 0o755),
        Symlink(ENABLED, paths.METRICS_TIMER),
    ]
