"""Which test of test_patroni.py runs which of the tasks that change something."""

from __future__ import annotations

from etcdops.tasks.status import history
from tests.hosts import Project

ROLLING = (
    "add-member auth-enable client.add client.renew defrag move-leader"
    " remove-member restart rotate-ca rotate-certs upgrade"
)
REPAIRS = (
    "auth-disable client.revoke compact deploy move-member reboot replace-member"
    " restore-keys restore-undo space upkeep"
)
TAKEOVER = "adopt deploy disable-tls downgrade enable-tls"
GOING_BACK = "restore start stop"
DISASTER = "recover restore"
# They are in the test of REPAIRS, and leave no record of their runs.
KEYS = "del put"
TESTED = {*f"{ROLLING} {REPAIRS} {TAKEOVER} {GOING_BACK} {DISASTER} {KEYS}".split()}

# Why the others need no such test.
LEFT_OUT = {
    "they only change files on the operator's machine": (
        "config gen-ca gen-server-cert init snapshot.prune upkeep.schedule"
        " upkeep.unschedule trust-ca"
    ),
    "it ends the cluster for good, with the warning that stop has": "destroy",
    "it deletes data that no member uses": "snapshot.drop",
    "they are steps of deploy that restart no member": "configure distribute install",
    "they only set up timers beside etcd, which read from it": (
        "export-metrics snapshot.schedule snapshot.unschedule"
    ),
}


def has_run(project: Project, tasks: str) -> None:
    """Each of these ``tasks`` has succeeded in the project. A dry run has no record."""
    runs = history.past_runs(project.folder / ".etcdops/runs")
    assert not {*tasks.split()} - {run.task for run in runs if run.exit == 0}
