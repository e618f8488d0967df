"""Tasks that set up monitoring with Prometheus and Grafana."""

from etcdops.cli.task import Run, task
from etcdops.cli.tasks.client import UNENFORCED
from etcdops.task_spec import ANY_RUNTIME, NO_ADOPTED_UNIT, Group


@task(
    "dry_run",
    group=Group.MONITORING,
    runtimes=ANY_RUNTIME,
    help={
        "dir": "The output directory (default: monitoring).",
        "unenforced": UNENFORCED,
    },
)
def monitoring(run: Run, dir: str = "", unenforced: bool = False) -> None:
    """Generate Prometheus alerts and a Grafana dashboard.

        inv monitoring

    Writes a directory with the members as scrape targets, alert rules and their
    tests, a dashboard, and a README that explains where each file goes. With TLS,
    Prometheus gets its own client certificate, for which the task enables
    authentication as client.add does. Run the task again after the membership
    changes.

    For email or chat notifications without Prometheus, see inv upkeep.schedule
    --help.
    """
    from etcdops.tasks.monitoring.prometheus_files import write_monitoring

    write_monitoring(run, dir, unenforced=unenforced)


@task(
    "dry_run",
    group=Group.MONITORING,
    runtimes=NO_ADOPTED_UNIT,
    runtimes_with={"remove": ANY_RUNTIME},
    help={"remove": "Remove the metrics timer from every host."},
)
def export_metrics(run: Run, remove: bool = False) -> None:
    """Export extra metrics that etcd itself does not provide.

        inv export-metrics

    Installs a timer on each host that writes a file for node-exporter every
    minute. It covers certificate expiry, backups, alarms, and whether etcd can
    start. The alerts from inv monitoring use these metrics. Requires
    node-exporter on the hosts.
    """
    from etcdops.tasks.monitoring import export_metrics

    if remove:
        export_metrics.remove(run)
    else:
        export_metrics.install(run)
