"""The changing tasks that each test in test_patroni.py covers."""

from etcdops.tasks.status import history
from tests.support.hosts import Project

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
# These run in the same test as REPAIRS, but leave no run record.
KEYS = "del put"
TESTED = {*f"{ROLLING} {REPAIRS} {TAKEOVER} {GOING_BACK} {DISASTER} {KEYS}".split()}

# The remaining tasks, by the reason why they need no such test.
LEFT_OUT = {
    "they only change files on the operator's machine": (
        "config gen-ca gen-server-cert init monitoring snapshot.prune upkeep.schedule"
        " upkeep.unschedule trust-ca snapshot.keep"
    ),
    "it ends the cluster for good, with the warning that stop has": "destroy",
    "it deletes data that no member uses": "snapshot.drop",
    "they are steps of deploy that restart no member": "configure distribute install",
    "they only set up timers beside etcd, which read from it": (
        "export-metrics snapshot.schedule snapshot.unschedule"
    ),
}


def has_run(project: Project, tasks: str) -> None:
    """Assert that each of ``tasks`` has done its work. Dry runs leave no record.

    remove-member exits with 5 if two members remain, as they cannot restart in turn.
    """
    runs = history.past_runs(project.directory / ".etcdops/runs")
    done = {run.task for run in runs if run.exit == 0}
    done |= {run.task for run in runs if (run.task, run.exit) == ("remove-member", 5)}
    assert not {*tasks.split()} - done
