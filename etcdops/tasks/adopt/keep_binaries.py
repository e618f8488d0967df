"""Keep a copy of the binaries of kubeadm's etcd on each host.

A restore then needs no download, which matters because many Kubernetes clusters can
reach only an image mirror.
"""

from etcdops import host_scripts, paths
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.runs.run import Run


def keep_binaries(run: Run, version: str) -> None:
    """Copy the binaries out of each container.

    A failure causes at most a warning, because the cluster is adopted either way.
    """
    directory = f"{paths.RELEASES}/{version}"
    if run.dry_run:
        run.ui.line(
            f"etcd's binaries will be copied to {directory} on the hosts, for restores"
        )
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
            f"{failures[0]}, so a restore would first download etcd {version}; to"
            " avoid that, save its release archive on this machine and set"
            " release.archive"
        )
