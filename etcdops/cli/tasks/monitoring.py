"""Tasks that set up monitoring with Prometheus and Grafana."""

from __future__ import annotations

from etcdops.cli.task import Run, task
from etcdops.recovery.project_dir.policy import Sync


@task(sync=Sync.DEFAULT, help={"dir": "The folder to write [monitoring]"})
def monitoring(run: Run, dir: str = "") -> None:
    """Write alerts and a dashboard for Prometheus.

        inv monitoring

    The folder has the members as targets, alert rules with their tests, a
    dashboard, and a README that says where each file goes. With TLS, Prometheus
    gets a client certificate of its own. Run it again after a change of members.
    No host is touched.

    For messages by mail or in a chat without Prometheus: inv upkeep.schedule --help
    """
    from etcdops.tasks.monitoring.prometheus_files import write_monitoring

    write_monitoring(run, dir)


@task("dry_run", help={"remove": "Remove it from every host again."})
def export_metrics(run: Run, remove: bool = False) -> None:
    """Let the members export what etcd does not know.

        inv export-metrics

    A timer on each host writes a file for node-exporter every minute: when
    certificates expire, backups, alarms, and whether etcd can start. The alerts of
    inv monitoring use it. Needs node-exporter on the hosts.
    """
    from etcdops.tasks.monitoring import export_metrics

    if remove:
        run.task = "export-metrics --remove"
        export_metrics.remove(run)
    else:
        export_metrics.install(run)
