"""Keeps the binaries of kubeadm's etcd on its hosts, so that a restore needs no
download. Many Kubernetes clusters reach only a mirror of images."""

from __future__ import annotations

from etcdops import host_scripts, paths
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.runs.run import Run


def keep_binaries(run: Run, version: str) -> None:
    """Copy them out of each container. Where that fails, only warn: the cluster is
    adopted all the same."""
    directory = f"{paths.RELEASES}/{version}"
    if run.dry_run:
        run.ui.line(f"for a restore, the hosts get etcd's binaries in {directory}")
        return
    reports = run.fleet.try_all(
        lambda host: Report(host.run(host_scripts.KEEP_BINARIES, version).stdout)
    )
    if copied := [name for name, report in reports.items() if "copied" in report]:
        run.ui.step(f"Copy etcd's binaries to {directory} on {', '.join(copied)}")
    failures = [str(error) for error in reports.errors.values()]
    failures += [
        f"{name}: its image has no {report['lacks']}"
        for name, report in reports.items()
        if "lacks" in report
    ]
    if failures and not run.config.release.archive:
        run.ui.warn(
            f"{failures[0]}, so a restore would first download etcd {version}; to do"
            f" without that, save its archive here, and name it in release.archive"
        )
