"""The install, distribute and configure tasks, for a user who follows the guide.

Each is a deployment of one group of files that starts and restarts no member.
"""

import time
from dataclasses import replace
from pathlib import PurePosixPath

from etcdops.config.settings import Config
from etcdops.errors import Reason, Unhealthy, reason_lines
from etcdops.remote.cluster import host_changes
from etcdops.remote.cluster.host_changes import Changes
from etcdops.remote.hosts import desired
from etcdops.remote.hosts.facts import Facts
from etcdops.remote.hosts.resources import File, Symlink
from etcdops.remote.runs.run import Run
from etcdops.tasks.deploy import client_access, trust_changes, unused_settings
from etcdops.tasks.deploy.phases import (
    change_hosts,
    check_config_and_release,
    closed_client_ports,
    confirm_overwrites,
    inspect_and_check,
    issue_certificates,
    record_plan,
    report,
)
from etcdops.tasks.deploy.plan import DeployPlan, plan_deploy


def change_files(
    run: Run, group: desired.ResourceGroup, *, unattended: bool = False
) -> str:
    """Run install, distribute or configure: change files without restarting members.

    With ``unattended``, skip unreachable hosts, files that were edited by hand, and
    trust changes that need the operator's decision. Return the task to run next, or ''.
    """
    if unattended:
        run.sync.require_current()
    started = time.monotonic()
    facts = inspect_and_check(run, skip_unreachable=unattended)
    if group is not desired.install:  # which replaces no settings or certificates
        client_access.confirm_stray_data(run, facts.values())
    plan = plan_deploy(run, facts, group)
    if group is desired.distribute:
        plan = issue_certificates(run, plan, group)
    withheld = []
    if unattended:
        plan = plan.preserving_unmanaged_files()
        if trust_changes.is_new_trust_decision(plan.changes, plan.facts):
            withheld = trust_changes.affected_hosts(plan.changes, plan.facts)
            plan = replace(
                plan,
                changes=trust_changes.without_trust_changes(plan.changes, withheld),
            )
    confirm_overwrites(run, plan)
    lockouts = client_access.find_lockouts(run, plan.configured)
    # The old port stays open until a separate restart, so its clients can still move.
    if closed_client_ports(run.config, facts):
        client_access.warn_of_lockouts(run, [item for item in lockouts if item.host])
        lockouts = [item for item in lockouts if not item.host]
    client_access.confirm_lockouts(run, lockouts)
    if group is desired.configure:
        unused = unused_settings.unused_templates(run.config)
        for line in reason_lines(setting.reason for setting in unused):
            run.ui.warn(line)
    record_plan(run, plan)
    if run.dry_run:
        check_config_and_release(run, plan)
        if group is desired.configure:
            _warn_of_old_configuration(run, plan)
        return ""
    change_hosts(run, plan, files_by_directory(plan.changes))
    if withheld:
        raise Unhealthy(
            f"{run.config.pki.dir} has different CAs or revocations than"
            f" {', '.join(withheld)}, and an unattended run does not decide whom the"
            " hosts trust",
            hint="if this directory is current: `inv deploy`",
        )
    report(run, plan, started, is_checked=False)
    if group is desired.configure:
        run.sync.applied |= _configured_settings(run.config, plan)
        _warn_of_old_configuration(run, plan)
    return next_step(run.config, facts, group)


def _configured_settings(config: Config, plan: DeployPlan) -> set[str]:
    """Return the parts of config.yaml with which the members will next start."""
    if any(host_changes.changes_for(plan.configured, desired.install).values()):
        return {f"cluster.{name}" for name, _ in config.cluster if name != "version"}
    return {"cluster", "release"}


def _warn_of_old_configuration(run: Run, plan: DeployPlan) -> None:
    reasons = []
    for name, why in plan.restart_reasons.items():
        if why:
            is_installed = run.config.cluster.version in plan.facts[name].releases
            hint = (
                "`inv restart`" if is_installed else "`inv install`; then `inv restart`"
            )
            message = f"etcd still runs with its old configuration ({why})"
            if run.dry_run:
                message = f"etcd would need a restart afterward ({why})"
                hint = ""
            reasons.append(Reason(message, hint, host=name))
    for line in reason_lines(reasons):
        run.ui.warn(line)


def files_by_directory(changes: Changes) -> list[str]:
    """Return a line for each directory, naming the files that ``changes`` write."""
    paths = {
        PurePosixPath(change.resource.path)
        for planned in changes.values()
        for change in planned
        if isinstance(change.resource, File | Symlink)
    }
    names: dict[PurePosixPath, list[str]] = {}
    for path in sorted(paths):
        names.setdefault(path.parent, []).append(path.name)
    return [f"in {directory}: {', '.join(names[directory])}" for directory in names]


def next_step(config: Config, facts: Facts, done: desired.ResourceGroup) -> str:
    """Return the task to run after ``done``, or '' if the cluster is already set up.

    An earlier step that the user skipped comes first. ``facts`` predate the run.
    """
    hosts = facts.values()
    if any(host.has_data or host.runtime.is_adopted for host in hosts):
        return ""
    is_installed = all(config.cluster.version in host.releases for host in hosts)
    if not is_installed and done is not desired.install:
        return "install"
    needs_certificates = config.cluster.tls and not all(host.ca_files for host in hosts)
    if needs_certificates and done is not desired.distribute:
        return "distribute"
    return "start" if done is desired.configure else "configure"
