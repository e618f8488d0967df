"""Tasks that configure, deploy or adopt a cluster, and start or stop its members."""

from __future__ import annotations

import os
from collections.abc import Sequence
from typing import TYPE_CHECKING

from etcdops import paths, program_name
from etcdops.cli.task import FLAGS, Run, exit_on_failure, synced, task
from etcdops.errors import UsageError
from etcdops.recovery.project_dir.policy import Sync

if TYPE_CHECKING:
    from etcdops.remote.runs.steps import Step


@task(
    variadic=True,
    creates_config=True,
    on_other_cluster="warn",
    help={
        "hosts": (
            "The members' addresses, such as 10.0.0.11,10.0.0.12,10.0.0.13,"
            " optionally with an SSH user, as in ops@10.0.0.11 (default: example"
            " addresses to replace)."
        ),
        "name": (
            "The name of the cluster (default: prompt, or etcd-cluster without a"
            " terminal)."
        ),
        "yes": "Do not prompt for the name, or about conflicts.",
        "from": "The store of an existing cluster: a directory, sftp://... or s3://...",
        "identity": "With --from: the file that contains the age secret key.",
        "keep": "With --from: which side of each conflict to keep, mine or theirs.",
        "of_cluster": (
            "With --from: create a project directory for a copy of this cluster."
        ),
    },
)
def init(
    run: Run,
    hosts: str = "",
    name: str = "",
    yes: bool = False,
    from_: str = "",
    identity: str = "",
    of_cluster: str = "",
    keep: str = "",
) -> None:
    """Create a config.yaml, or join a cluster with --from.

        inv init 10.0.0.11 10.0.0.12 10.0.0.13
        inv init --from=s3://backups/prod --identity=age.txt

    Comments in the file explain what to fill in. A small script named 'inv',
    which runs the tasks for this cluster, is written next to it. Existing files
    and the hosts are left unchanged. If the hosts are reachable and run firewalld
    or ufw, the new config.yaml allows deploy to open etcd's ports.

    With --from, restores config.yaml and pki/ from the store, or merges the
    store's changes with yours. Any addresses that you pass replace the members'
    addresses. Replaced files are set aside. See docs/team.md.

    With --of-cluster and a different --name, creates a project directory for a
    copy of the cluster on other hosts. The copy only reads from the original's
    store. See docs/rehearse.md.
    """
    from etcdops.tasks.init.detect_firewall import add_firewall
    from etcdops.tasks.init.new_config import warn_of_files, write_new

    warn_of_files(run.ui, hosts)
    script = run.path.with_name("inv")
    is_new = not os.path.lexists(script)
    is_terminal = os.isatty(0) and os.isatty(2)
    if from_ and not of_cluster:
        from etcdops.tasks.init.fetch import fetch_directory, report

        run.yes = yes  # not declared in @task, which would take the cluster lock
        source = fetch_directory(run, from_, identity, hosts, name, keep)
        if is_new:
            program_name.use_wrapper_script(script)
        report(run, source)
        return
    if keep:
        raise UsageError("--keep needs --from=STORE, without --of-cluster")
    if of_cluster:
        from etcdops.tasks.init.copy_config import write_copy

        result = write_copy(run, from_, identity, of_cluster, hosts, name)
    elif identity:
        raise UsageError("--identity needs --from=STORE")
    else:
        result = write_new(run.path, hosts, name, ask=is_terminal and not yes)
    if is_new:
        program_name.use_wrapper_script(script)
    if hosts.replace(",", "").strip():  # otherwise the addresses are examples
        add_firewall(run)
    run.ui.result(result)


@task(
    "json",
    positional="value",
    positionals_optional=True,
    help={
        "key": "The setting or section, such as backup.dir (default: list all).",
        "value": "The new value (default: show the current value).",
        "unset": "Remove the setting or section so that its default applies.",
        "dry_run": FLAGS["dry_run"],
        "yes": FLAGS["yes"],
    },
)
def config(
    run: Run,
    key: str | None,
    value: str | None = None,
    unset: bool = False,
    # Not declared in @task, which would record the command line. Values such as
    # notify.url are secret.
    dry_run: bool = False,
    yes: bool = False,
) -> None:
    """List the settings, or change one: inv config backup.dir /mnt/etcd.

        inv config backup.dir /mnt/etcd
        inv config
        inv config backup.s3 '{bucket: backups, prefix: prod}'
        inv config --unset backup.s3

    Without arguments, lists every setting with its effective value, hiding
    secrets. Given a setting, shows its value. Any other word searches the
    settings:

        inv config retention

    A change preserves the rest of config.yaml, including comments, and works even
    if the file has other errors. It does not touch any host. Configuring a new
    store replaces the old one after a confirmation, but does not move the
    existing backups. In a terminal, removing your own age key also needs a
    confirmation. All settings are described in docs/config.md.
    """
    from etcdops.tasks.config import get_set
    from etcdops.tasks.config.suggestions import InvalidSetting

    run.yes = yes
    try:
        if key is None and (unset or value is not None):
            raise UsageError(
                "the setting is missing", hint="to list the settings: `inv config`"
            )
        if key is None:
            get_set.show_all(run)
        elif value is None and not unset:
            get_set.show(run, key)
        else:
            policy = Sync.LOCAL | Sync.NEVER_BLOCKED
            with synced(run, policy, is_dry=dry_run, setting=key):
                if unset or value is None:
                    get_set.unset(run, key, value, dry_run=dry_run)
                else:
                    get_set.set_value(run, key, value, dry_run=dry_run)
    except InvalidSetting as error:
        run.ui.error(error)
        for suggestion in error.suggestions:
            run.ui.line(suggestion)
        exit_on_failure(error.exit_code)


@task("dry_run", "without")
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


@task("dry_run", "without", "yes")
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


@task("dry_run", "without", "yes")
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
    variadic=True,
    sync=Sync.NEVER_BLOCKED,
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
    return "health" if has_new_members else ""


@task(
    "dry_run",
    "yes",
    variadic=True,
    sync=Sync.NEVER_BLOCKED,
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
    variadic=True,
    canary=False,
    sync=Sync.NEVER_BLOCKED,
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
    variadic=True,
    canary=False,
    sync=Sync.NEVER_BLOCKED,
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


@task(
    "dry_run",
    "json",
    "without",
    "yes",
    canary=False,
    sync=Sync.DEPLOYS,
    help={
        "details": "List every change instead of only counting them.",
        "from_kubeadm": "Move etcd out of kubeadm's static pods, one member at a time.",
    },
)
def deploy(run: Run, details: bool = False, from_kubeadm: bool = False) -> None:
    """Set up the cluster, or apply changes made to config.yaml.

        inv deploy --dry-run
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
    run.ui.details = details
    if from_kubeadm:
        from etcdops.tasks.adopt.migrate_from_kubeadm import migrate_from_kubeadm

        run.task = "deploy --from-kubeadm"
        migrate_from_kubeadm(run)
    elif deploy(run, before_first=_confirm_empty_cluster, timers=timers):
        from etcdops.tasks.deploy.new_cluster import record_timeline

        record_timeline(run)


def _update_schedule(run: Run, hosts: Sequence[str]) -> Step:
    from etcdops.tasks.backup import schedule

    return schedule.update(run, hosts)


def _update_metrics(run: Run, hosts: Sequence[str]) -> Step:
    from etcdops.tasks.monitoring import export_metrics

    return export_metrics.update(run, hosts)


def _confirm_empty_cluster(run: Run) -> None:
    from etcdops.tasks.deploy.new_cluster import confirm_empty_cluster

    confirm_empty_cluster(run)


@task(
    "dry_run",
    "json",
    variadic=True,
    creates_config=True,
    help={
        "hosts": (
            "The addresses of one or all of its hosts, such as 10.0.0.11,10.0.0.12"
            " (default: those in config.yaml)."
        ),
        "name": "The cluster name for config.yaml (default: the cluster's token).",
    },
)
def adopt(run: Run, hosts: str = "", name: str = "") -> None:
    """Take over a running cluster that was built by hand.

        inv adopt 10.0.0.11

    Inspects the running cluster, writes config.yaml, copies the CAs and their
    keys to pki.dir if it can find them, and leaves a small record on each host.
    Does not restart anything or change any settings. The first deploy does that,
    one member at a time, and adopt reports what it will change.
    """
    from etcdops.tasks.adopt.adopt import adopt

    adopt(run, hosts, name)
