"""Tasks that deploy a cluster, and start or stop its members.

The guide's steps come first. Steps 1 and 2 are in certificates.py, and step 7 is in
health.py.
"""

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING

from etcdops import paths
from etcdops.cli.task import Run, task
from etcdops.recovery.project_dir.policy import Sync
from etcdops.task_spec import UNITS, UNITS_AND_PODS, Group

if TYPE_CHECKING:
    from etcdops.remote.runs.steps import Step


@task("dry_run", "without", group=Group.STEPS, guide_step=True)
def install(run: Run) -> str:
    """Step 3 of 7: Install the etcd release on every host.

        inv install

    Downloads the release archive for cluster.version (or uses release.archive),
    checks its SHA-256, unpacks it to /opt/etcd/VERSION, and links the binaries
    into /usr/local/bin. Does not start or restart anything: a running member
    keeps its current release until it is restarted.
    """
    from etcdops.remote.hosts import desired
    from etcdops.tasks.deploy import guide_steps

    return guide_steps.change_files(run, desired.install)


@task("dry_run", "without", "yes", group=Group.STEPS, guide_step=True)
def distribute(run: Run) -> str:
    """Step 4 of 7: Copy the certificates to every host.

        inv distribute

    Each host gets its own certificates and keys, and the CA certificates. Missing
    or expired certificates are generated first. Running members use the new
    certificates immediately, without a restart.
    """
    from etcdops.remote.hosts import desired
    from etcdops.tasks.deploy import guide_steps

    return guide_steps.change_files(run, desired.distribute)


@task(
    "dry_run",
    "diff",
    "json",
    "without",
    "yes",
    group=Group.STEPS,
    guide_step=True,
    destructive=True,
)
def configure(run: Run) -> str:
    """Step 5 of 7: Write etcd.conf and etcd.service.

        inv configure

    Writes the files on every host. A running member keeps its old configuration
    until it is restarted.
    """
    from etcdops.remote.hosts import desired
    from etcdops.tasks.deploy import guide_steps

    return guide_steps.change_files(run, desired.configure)


@task(
    "dry_run",
    group=Group.STEPS,
    guide_step=True,
    runtimes=UNITS,
    repairs=True,
    variadic=True,
    sync=Sync.NEVER_BLOCKED,
    member_arguments=["member"],
    help={"member": "Only these members (default: all)."},
)
def start(run: Run, member: str = "") -> str:
    """Step 6 of 7: Start etcd on every host, now and at boot.

        inv start
        inv start etcd02

    Starts the members that are not running, then waits until the cluster is
    healthy.
    """
    from etcdops.tasks.deploy.start_stop_restart import start

    has_new_members = start(run, run.config.selected_names(member))
    if not has_new_members:
        return ""
    _carry_over_access(run)
    return "health"


@task(
    "details",
    "dry_run",
    "diff",
    "json",
    "without",
    "yes",
    group=Group.START,
    guide_step=True,
    runtimes=UNITS,
    runtimes_with={"from_kubeadm": UNITS_AND_PODS},
    repairs=True,
    canary=False,
    sync=Sync.DEPLOYS,
    help={
        "from_kubeadm": "Move etcd out of kubeadm's static pods, one member at a time.",
        "start_over": "On empty hosts, create an empty cluster despite its backups.",
    },
)
def deploy(
    run: Run,
    from_kubeadm: bool = False,
    start_over: bool = False,
) -> None:
    """Set up the cluster, or apply changes made to config.yaml.

        inv deploy --dry-run --diff
        inv deploy

    Combines gen-ca, gen-server-cert, install, distribute, configure and start.
    Checks every host first, and changes nothing if anything is unsafe. Changes
    only what differs from config.yaml, so you can repeat it at any time. Members
    that need a restart are restarted one at a time, the leader last.
    """
    from etcdops.tasks.deploy.deploy import deploy

    timers = {
        paths.BACKUP_TIMER: _update_schedule,
        paths.METRICS_TIMER: _update_metrics,
    }
    confirm = partial(_confirm_empty_cluster, start_over=start_over)
    if from_kubeadm:
        from etcdops.tasks.adopt.migrate_from_kubeadm import migrate_from_kubeadm

        migrate_from_kubeadm(run)
    elif deploy(run, before_first=confirm, timers=timers):
        from etcdops.tasks.deploy.new_cluster import record_timeline

        record_timeline(run)
        _carry_over_access(run)


def _carry_over_access(run: Run) -> None:
    from etcdops.remote.cluster.auth_state import is_owed_to_clients

    if is_owed_to_clients(run):
        from etcdops.tasks.restore.access_cutover import carry_over_access

        carry_over_access(run)


def _update_schedule(run: Run, hosts: Sequence[str]) -> Step:
    from etcdops.tasks.backup import schedule

    return schedule.update(run, hosts)


def _update_metrics(run: Run, hosts: Sequence[str]) -> Step:
    from etcdops.tasks.monitoring import export_metrics

    return export_metrics.update(run, hosts)


def _confirm_empty_cluster(run: Run, start_over: bool) -> None:
    from etcdops.tasks.deploy.new_cluster import confirm_empty_cluster

    confirm_empty_cluster(run, start_over=start_over)


@task(
    "dry_run",
    "yes",
    group=Group.TROUBLE,
    destructive=True,
    runtimes=UNITS,
    variadic=True,
    sync=Sync.NEVER_BLOCKED,
    member_arguments=["member"],
    help={"member": "Only these members (default: all)."},
)
def stop(run: Run, member: str = "") -> None:
    """Stop etcd on every host, or on one.

        inv stop etcd02

    Without a member name, this takes the whole cluster down. A single member is
    stopped only if the others keep quorum without it.
    """
    from etcdops.tasks.deploy.start_stop_restart import stop

    stop(run, run.config.selected_names(member))


@task(
    "dry_run",
    "json",
    "without",
    group=Group.EVERY_DAY,
    runtimes=UNITS,
    variadic=True,
    canary=False,
    sync=Sync.NEVER_BLOCKED,
    member_arguments=["member"],
    help={"member": "Only these members (default: all)."},
)
def restart(run: Run, member: str = "") -> None:
    """Restart the members one at a time, the leader last.

        inv restart
        inv restart etcd02

    A member is restarted only if the others keep quorum without it. Leadership
    moves to another member before the leader restarts.
    """
    from etcdops.tasks.deploy.start_stop_restart import restart

    restart(run, member)


@task(
    "dry_run",
    "json",
    group=Group.EVERY_DAY,
    runtimes=UNITS,
    checks_updates=True,
    variadic=True,
    canary=False,
    sync=Sync.NEVER_BLOCKED,
    member_arguments=["member"],
    help={
        "member": "Only the hosts of these members (default: all).",
        "if_needed": (
            "Only hosts that need a reboot, for example after a kernel update."
        ),
        "before": "Run this command on each host first, such as 'apt-get -y upgrade'.",
    },
)
def reboot(
    run: Run, member: str = "", if_needed: bool = False, before: str = ""
) -> None:
    """Reboot the hosts one at a time, the leader last.

        inv reboot --if-needed --before='apt-get update && apt-get -y upgrade'

    Waits for the whole cluster to be healthy before moving to the next host, so
    clients can keep writing. If the run is interrupted, run the same command
    again to resume.
    """
    from etcdops.tasks.deploy.reboot import reboot

    reboot(run, member, if_needed=if_needed, before=before)
