"""The phases of a deployment, in the order in which deploy.py calls them.

The guide's single steps (guide_steps.py), ``start`` and the tasks that send
certificates each run some of these phases.
"""

import re
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, replace

from etcdops import paths
from etcdops.config.settings import Config
from etcdops.errors import reason_lines
from etcdops.formats.etcd.cluster_health import check_health
from etcdops.formats.etcd.quorum_and_leader import even_size_warning
from etcdops.formats.etcd.why_down import drop_in_reason
from etcdops.formats.etcd.why_unhealthy import hanging_members
from etcdops.output import count
from etcdops.remote.cluster import (
    auth_state,
    certificates,
    compare_data,
    excluded_hosts,
    health_gate,
    host_changes,
    rolling_restart,
    settings_rollback,
)
from etcdops.remote.cluster.canary import running_canary
from etcdops.remote.cluster.host_changes import Changes
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.cluster.rolling_restart import Rollback
from etcdops.remote.cluster.start import restart_unresponsive, start_members
from etcdops.remote.firewall import ports
from etcdops.remote.hosts import desired, file_diffs, preflight, tls_stage
from etcdops.remote.hosts.facts import Facts, HostFacts, read_facts, views_of
from etcdops.remote.runs.client_impact import ClientImpact
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import run_steps
from etcdops.tasks.deploy import client_access, unused_settings
from etcdops.tasks.deploy.plan import (
    DeployPlan,
    TimerUpdate,
    is_untouched,
    plan_deploy,
    skipped_comparisons,
    timer_steps,
    uses_certificates,
)


def inspect_and_check(
    run: Run,
    *,
    skip_unreachable: bool = False,
    skip_empty: bool = False,
) -> Facts:
    """Read the facts of every host and run the preflight checks.

    Raise ``HostsFailed`` if a host does not respond, and ``Refused`` if a change would
    be unsafe.

    Args:
        skip_unreachable: Omit hosts that do not respond, as long as at least one does.
        skip_empty: Omit hosts without data if the cluster is down and the other members
            form a quorum.
    """
    run.announce_inspection()
    probes = [file_diffs.CONTENTS] if run.diff else []
    facts = run.fleet.try_all(lambda host: read_facts(host, also=probes))
    if not (skip_unreachable and facts):
        excluded_hosts.require_others(run, facts)
    if skip_empty and (empty := preflight.data.empty_hosts(run.config, facts)):
        run.ui.line(
            f"{', '.join(empty)}: no data here, so only the other members are started"
        )
        facts = facts.without(empty)
    preflight.refuse(preflight.for_deploy(run.config, facts))
    return facts


def confirm_data(run: Run, facts: Facts, before_first: Callable[[Run], None]) -> bool:
    """Ask before continuing with stray data, or call ``before_first`` if there is none.

    Return whether no host has data.
    """
    client_access.confirm_stray_data(run, facts.values())
    is_new = not any(fact.has_data for fact in facts.values())
    if is_new:
        before_first(run)
    return is_new


def plan_changes(
    run: Run, facts: Facts, timers: Mapping[str, TimerUpdate]
) -> DeployPlan:
    """Return the plan for the hosts' files, members, firewalls and timers."""
    plan = plan_deploy(run, facts)
    excluded_hosts.refuse_if_unsafe(run, facts, plan.restart)
    plan = check_ports(run, plan, may_lock_out=True)
    return replace(plan, timers=timer_steps(run, facts, timers))


def check_ports(
    run: Run, plan: DeployPlan, *, may_lock_out: bool = False
) -> DeployPlan:
    """Test the members' ports, and return the plan with the firewall changes added.

    Raise ``Refused`` if a port would stay closed while members join or restart. For
    other changes, only warn, because they may be repairs that must not be blocked.
    """
    if plan.lines():
        ports.check(run, plan.facts, only_warn=not (plan.joining or plan.restart))
    rules = ports.plan_rules(run, plan.facts, may_lock_out=may_lock_out)
    return replace(plan, firewall=rules)


def issue_certificates(
    run: Run, plan: DeployPlan, *groups: desired.ResourceGroup
) -> DeployPlan:
    """Issue any missing or due certificates, and return a plan that sends them."""
    facts = plan.facts
    if run.dry_run or not uses_certificates(run, facts):
        return plan
    issuing = host_changes.with_tls(run)
    if not certificates.issue(issuing, facts, is_new=is_untouched(facts)):
        return plan
    sending = plan_deploy(run, facts, *groups)
    return replace(
        sending,
        certificates=plan.certificates,
        firewall=plan.firewall,
        timers=plan.timers,
    )


def confirm_plan(run: Run, plan: DeployPlan) -> None:
    """Warn, ask or refuse if the plan could cause harm, and then record it."""
    plan = replace(plan, not_compared=[*skipped_comparisons(run, plan.facts)])
    rolling_restart.require_third_member(run, views_of(plan.facts), [*plan.restart])
    confirm_overwrites(run, plan)
    client_access.confirm_restrictions(run, plan.configured, plan.firewall.in_use)
    announce_restarts(run, plan)
    record_plan(run, plan)


def confirm_overwrites(run: Run, plan: DeployPlan) -> None:
    """Warn about the manual changes that will be lost, and ask if clients need them."""
    host_changes.warn_of_drift(run, plan.reconfigured, plan.by_hand)
    host_changes.confirm_lockout(run, plan.by_hand)


def announce_restarts(run: Run, plan: DeployPlan) -> None:
    """Warn about the restarts' effects on applications, or refuse them."""
    if plan.restart:
        run.announce_stop(plan.restart)
        closes = closed_client_ports(run.config, plan.facts)
        run.announce(
            ClientImpact.RESTARTS, *([ClientImpact.CLOSED_PORT] if closes else [])
        )


def closed_client_ports(config: Config, facts: Facts) -> list[str]:
    """Return the client ports in use that will close because config.yaml differs."""
    closed = set()
    for name, fact in facts.items():
        urls = fact.running.get("ETCD_LISTEN_CLIENT_URLS", "")
        ports = set(re.findall(r":(\d+)(?:,|$)", urls))
        closed |= ports - {str(config.member(name).client_endpoint.port)}
    return sorted(closed)


def record_plan(run: Run, plan: DeployPlan) -> None:
    """Report what the plan omits, then record it, or print it in a dry run."""
    if hosts := plan.with_newer_certificates:
        run.ui.warn(
            f"keeping the certificates on {', '.join(hosts)}: they are newer than"
            f" those in {run.config.pki.dir}, which may be stale; to replace them:"
            " `inv rotate-certs`"
        )
    for what in plan.not_compared:
        run.ui.warn(f"not compared with the hosts: {what}")
    document: dict[str, object] = {}
    if plan.not_compared:
        document["not_compared"] = plan.not_compared
    if run.diff:
        diffs = file_diffs.find(run.config, plan.facts, plan.changes_with_timers)
        document["diffs"] = [asdict(diff) for diff in diffs]
        if not run.json:
            for diff in diffs:
                text = f"{', '.join(diff.hosts)}:\n{diff.diff}"
                run.ui.data(text, keep_line_breaks=True)
    run.record_plan(plan.lines(), document)


def check_config_and_release(run: Run, plan: DeployPlan) -> None:
    """Fail a dry run if etcd rejects the configuration or the release is unavailable.

    A real run finds both problems in ``change_hosts``.
    """
    _test_config(run, plan)
    host_changes.fetch_archives(run, plan.facts, plan.changes)


def _test_config(run: Run, plan: DeployPlan) -> Changes:
    """Test the new configuration of running members that already have the release.

    Return the changes of the members that were tested.
    """
    etcd = {
        name: binary
        for name, fact in plan.facts.items()
        if (binary := etcd_binary_path(fact, run.config.cluster.version))
    }
    tested = {name: plan.changes[name] for name in etcd}
    host_changes.test_config(run, tested, etcd)
    return tested


def etcd_binary_path(facts: HostFacts, version: str) -> str:
    """Return the path of this etcd version on a running member's host, or ''."""
    if not facts.is_running:
        return ""
    if version in facts.releases:
        return f"{paths.RELEASES}/{version}/etcd"
    if not facts.runtime.is_adopted or facts.running_version != version:
        return ""
    if facts.runtime.in_container:
        return f"/proc/{facts.unit.pid}/exe"
    # If a package upgrade has replaced the binary, the path reads "/usr/bin/etcd
    # (deleted)" and is unusable.
    return facts.executable if facts.executable.endswith("/etcd") else ""


def change_hosts(run: Run, plan: DeployPlan, summary: Sequence[str] = ()) -> None:
    """Apply all changes except those deferred until a member's restart.

    etcd validates the running members' new configuration before any host is changed. On
    a host that does not have the release yet, this has to wait until it is installed.
    ``summary`` is printed in place of the changes if they are too many to list.
    """
    tested = _test_config(run, plan)
    if plan.lines():
        run.sync.checkpoint()  # the firewall's rules come from config.yaml too
    plan.firewall.add.do()
    run.ui.changes("Change", plan.host_lines(), summary)
    deferred_changes = plan.deferred_changes
    early = {
        name: [
            change for change in changes if change not in deferred_changes.get(name, ())
        ]
        for name, changes in plan.changes.items()
    }
    host_changes.push(run, early, plan.facts)
    untested = {
        name: changes
        for name, changes in plan.changes.items()
        if name in deferred_changes and name not in tested
    }
    host_changes.test_config(run, untested)


def start_stopped_members(run: Run, plan: DeployPlan) -> None:
    """Start the members that are down, then restart the unresponsive ones."""
    hanging = hanging_members(views_of(plan.facts))
    stopped = {name: verb for name, verb in plan.start.items() if name not in hanging}
    if stopped:
        run.ui.step(f"Start {', '.join(stopped)}")
        start_members(run, plan.facts, stopped, plan.changes)
    restart_unresponsive(run, plan.facts, hanging, plan.changes)
    run.resume_dependents()  # an interrupted run may have started only etcd


def require_all_hosts(run: Run, facts: Facts) -> None:
    """Raise ``Unhealthy`` if the inspection skipped any hosts for having no data.

    Now that the other members are serving, the health check can report what those hosts
    need.
    """
    if len(facts) < len(run.names):
        views = query_members(run)
        raise check_health(run.config.names, views).error()


def restart_members(
    run: Run, plan: DeployPlan, rollbacks: Mapping[str, Rollback]
) -> None:
    """Restart the members that run with outdated files, one at a time.

    Obsolete firewall rules are removed afterward, when no member depends on them.
    """
    if plan.restart:
        warn_of_drop_ins(run, plan.facts)
        with running_canary(run):
            settings_rollback.restart_all(
                run, plan.facts, plan.restart, plan.deferred_changes, rollbacks
            )
    plan.firewall.remove.do()


def warn_of_drop_ins(run: Run, facts: Facts) -> None:
    """Warn about systemd drop-ins for etcd, which may keep a member from restarting."""
    for name, fact in facts.items():
        for path in fact.unit.drop_ins:
            run.ui.warn(str(drop_in_reason(path, name)))


def check_cluster(run: Run, plan: DeployPlan, *, keep_settings: bool = False) -> None:
    """Wait until the whole cluster is healthy, then record newly joined members.

    ``keep_settings`` is passed on to ``desired.after_joining``.
    """
    views = views_of(plan.facts)
    if plan.start or plan.restart or not check_health(run.config.names, views):
        run.ui.step("Check the cluster")
        # A member that has crashed before may crash again, so allow a settle time.
        has_failed = any(plan.facts[name].view.has_failed for name in plan.start)
        settle = health_gate.SETTLE_AFTER_FAILURE if has_failed else 0
        views = health_gate.wait_healthy(run, settle=settle)
    if plan.restart:
        compare_data.require_same_data(run, views)
    if plan.joining:
        host_changes.record_joined(
            run,
            plan.facts,
            views,
            plan.token,
            plan.joining,
            keep_settings=keep_settings,
        )


def finish(run: Run, plan: DeployPlan, started: float) -> None:
    """Update the hosts' timers, and report the result of a whole deployment."""
    run_steps(plan.timers)
    is_new = not any(fact.has_data for fact in plan.facts.values())
    auth_state.update_record(run, is_new=is_new)
    report(run, plan, started, is_checked=True)
    warn_of_config(run, plan.facts)
    excluded_hosts.report_excluded(run)


def report(run: Run, plan: DeployPlan, started: float, *, is_checked: bool) -> None:
    """Print the result; ``is_checked`` means that the cluster was found healthy."""
    seconds = time.monotonic() - started
    lines = plan.lines()
    text = f"{'done' if lines else 'nothing to do'} in {seconds:.1f} s"
    if is_checked:
        text += (
            f": {count(len(run.names), 'member')} healthy, etcd"
            f" {run.config.cluster.version}"
        )
        # This run has created the cluster, or taken over its last member.
        hosts = plan.facts.values()
        if not any(fact.has_data for fact in hosts) or any(
            fact.runtime.is_adopted and plan.changes.get(fact.name) for fact in hosts
        ):
            certificates.show_expiry(run)
    document = {
        "changes": lines,
        "started": [*plan.start],
        "restarted": [*plan.restart, *sorted(run.restarted.intersection(plan.closing))],
        "seconds": round(seconds, 1),
    }
    run.emit(document, text)
    # The facts predate the run, which has replaced any etcd.conf without a member.
    stages = {
        name: tls_stage.of_host(fact)
        for name, fact in plan.facts.items()
        if fact.has_data
    }
    if unfinished := tls_stage.unfinished_change(stages, run.config.cluster.tls):
        run.ui.line(f"transport: {unfinished}")


def warn_of_config(run: Run, facts: Facts) -> None:
    """Warn about an even number of members and settings that have no effect."""
    if even := even_size_warning(len(run.config.members)):
        run.ui.warn(f"{even}: an odd number is better")
    unused = unused_settings.find(run, facts)
    for line in reason_lines(setting.reason for setting in unused):
        run.ui.warn(line)
