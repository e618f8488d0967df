"""The ``deploy`` task and its partial forms: install, distribute and configure.

The ``deploy`` function calls the phases in order: inspect the hosts, run the preflight
checks, plan, change files, start stopped members, restart running members, and check
the cluster. The ``start`` task, in start_stop_restart.py, reuses some of them.

The plan is derived from the state that the hosts report, not from a record of earlier
runs, so an interrupted run can be repeated and reaches the same result.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from etcdops import paths
from etcdops.config.notify_url import why_unreadable
from etcdops.config.settings import Config
from etcdops.errors import Reason, Unhealthy, reason_lines
from etcdops.formats.etcd.cluster_health import check_health
from etcdops.formats.etcd.quorum_and_leader import even_size_warning, leader_last
from etcdops.formats.etcd.why_down import drop_in_reason
from etcdops.formats.etcd.why_unhealthy import hanging_members
from etcdops.output import count
from etcdops.pki.keystore import MemberPki
from etcdops.remote.cluster import (
    certificates,
    compare_data,
    excluded_hosts,
    health_gate,
    host_changes,
    pending_settings,
    rolling_restart,
    settings_rollback,
)
from etcdops.remote.cluster.canary import running_canary
from etcdops.remote.cluster.host_changes import Changes
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.cluster.rolling_restart import Rollback
from etcdops.remote.cluster.start import restart_unresponsive, start_members
from etcdops.remote.firewall import ports
from etcdops.remote.hosts import desired, preflight, tls_stage, unmanaged_files
from etcdops.remote.hosts.facts import Facts, HostFacts, read_facts, views_of
from etcdops.remote.hosts.resources import (
    Change,
    Release,
    written_paths,
)
from etcdops.remote.hosts.unmanaged_files import UnmanagedFile
from etcdops.remote.runs.client_impact import ClientImpact
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, host_lines, plan_lines, run_steps
from etcdops.tasks.deploy import (
    client_access,
    guide_steps,
    trust_changes,
    unused_settings,
)

# Returns the step that updates a systemd timer on these hosts to match config.yaml.
TimerUpdate = Callable[[Run, Sequence[str]], Step]


def deploy(
    run: Run,
    rollbacks: Mapping[str, Rollback] = {},
    before_first: Callable[[Run], None] = lambda run: None,
    timers: Mapping[str, TimerUpdate] = {},
) -> bool:
    """Make every host match config.yaml.

    Return whether this created a new, empty cluster.

    Args:
        rollbacks: By member name, how to roll back if the member fails to restart. By
            default, only a change of settings is rolled back.
        before_first: Called before any change if no host has data yet.
        timers: The update function for each timer, by the path of its unit file.
    """
    started = time.monotonic()
    facts = inspect_and_check(run, skip_empty=True)
    client_access.confirm_stray_data(run, facts.values())
    is_new = not any(fact.has_data for fact in facts.values())
    if is_new:
        before_first(run)
    plan = plan_deploy(run, facts)
    excluded_hosts.refuse_if_unsafe(run, facts, plan.restart)
    plan = check_ports(run, plan, may_lock_out=True)
    timer_steps = update_timers(run, facts, timers)
    plan = issue_certificates(run, plan)
    plan = replace(
        plan, timers=timer_steps, not_compared=[*skipped_comparisons(run, facts)]
    )
    rolling_restart.require_third_member(run, views_of(facts), [*plan.restart])
    confirm_overwrites(run, plan)
    client_access.confirm_restrictions(run, plan.configured, plan.firewall.in_use)
    announce_restarts(run, plan)
    record_plan(run, plan)
    if run.dry_run:
        check_config_and_release(run, plan)
        warn_of_config(run, facts)
        return False
    change_hosts(run, plan)
    start_stopped_members(run, plan)
    # Hosts without data were skipped. Now that the other members are serving, the
    # health check can report what those hosts need.
    if len(facts) < len(run.names):
        views = query_members(run)
        raise check_health(run.config.names, views).error()
    restart_members(run, plan, rollbacks)
    plan.firewall.remove.do()
    check_cluster(run, plan)
    run_steps(plan.timers)
    report(run, plan, started, is_checked=True)
    warn_of_config(run, facts)
    excluded_hosts.report_excluded(run)
    return is_new


def update_timers(
    run: Run, facts: Facts, updates: Mapping[str, TimerUpdate]
) -> list[Step]:
    """Return the steps that update the timers already installed on the hosts.

    Adopted members are skipped until deploy has taken them over.
    """
    deployed = [fact for fact in facts.values() if not fact.runtime.is_adopted]
    steps = []
    for path, update in updates.items():
        if hosts := [fact.name for fact in deployed if path in fact.paths]:
            steps.append(update(run, hosts))
    return steps


def skipped_comparisons(run: Run, facts: Facts) -> Iterator[str]:
    """Yield what cannot be compared with the hosts because secrets are missing here."""
    if _is_dry_run_without_pki(run, facts):
        yield f"CAs, certificates and revocations: {run.config.pki.dir} is missing"
    if any(paths.BACKUP_TIMER in fact.paths for fact in facts.values()):
        yield from filter(None, [why_unreadable(run.config)])


@dataclass(frozen=True)
class DeployPlan:
    """The changes, starts and restarts that a run will perform.

    Attributes:
        token: The initial cluster token.
        certificates: One plan line for each certificate to issue in pki.dir.
        restart_reasons: Why each member needs a restart, or '' if it does not.
        start: The result of ``members_to_start``.
        restart: The result of ``members_to_restart``.
        by_hand: The unmanaged files that the changes would replace.
        not_compared: The result of ``skipped_comparisons``.
        with_newer_certificates: The hosts that keep their certificates because they are
            newer than those in pki.dir.
        configured: The desired state of the hosts, if the plan covers their settings.
    """

    facts: Facts
    token: str
    certificates: Sequence[str]
    changes: Changes
    restart_reasons: Mapping[str, str]
    start: Mapping[str, str]
    restart: Mapping[str, str]
    by_hand: Sequence[UnmanagedFile] = ()
    firewall: ports.RuleChanges = ports.NO_CHANGES
    timers: Sequence[Step] = ()
    not_compared: Sequence[str] = ()
    with_newer_certificates: Sequence[str] = ()
    configured: Mapping[str, desired.DesiredHost] = field(default_factory=dict)

    @property
    def joining(self) -> list[str]:
        return [name for name in self.start if not self.facts[name].identity]

    @property
    def reconfigured(self) -> Facts:
        """The facts of the hosts whose etcd.conf or unit file will be written."""
        return {
            name: self.facts[name]
            for name, changes in self.changes.items()
            if {paths.CONF, paths.UNIT} & set(written_paths(changes))
        }

    @property
    def deferred_changes(self) -> dict[str, list[Change]]:
        """The changes that each member receives immediately before its restart.

        Deferring them limits a bad change to one member.
        """
        deferred_changes = {}
        for name in self.restart:
            changes = self.changes[name]
            deferred_changes[name] = [
                change
                for change in changes
                if not _may_precede_restart(change, changes, self.facts[name])
            ]
        return deferred_changes

    def preserving_unmanaged_files(self) -> DeployPlan:
        changes = {}
        for name, planned in self.changes.items():
            files = [file for file in self.by_hand if file.reason.host == name]
            changes[name] = unmanaged_files.without_unmanaged(planned, files)
        return replace(self, changes=changes, by_hand=())

    def host_lines(self) -> dict[str, list[str]]:
        lines = {name: [*map(str, changes)] for name, changes in self.changes.items()}
        for name, command in self.start.items():
            lines[name].append(f"systemctl {command} etcd")
        for name, why in self.restart.items():
            lines[name].append(f"systemctl restart etcd  ({why})")
        for name in self.joining:
            lines[name].append(
                "once it has joined: write /etc/etcd/identity.json and set"
                " initial-cluster-state to existing"
            )
        return lines

    def lines(self) -> list[str]:
        """Return all plan lines, each prefixed with a host name or 'here'."""
        lines = [
            *host_lines({"here": self.certificates}),
            *self.firewall.add.lines,
            *host_lines(self.host_lines()),
            *self.firewall.remove.lines,
        ]
        # The backup script can be in both the hosts' and the timers' changes; list it
        # once.
        return lines + [line for line in plan_lines(self.timers) if line not in lines]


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
    facts = run.fleet.try_all(read_facts)
    if not (skip_unreachable and facts):
        excluded_hosts.require_others(run, facts)
    if skip_empty and (empty := preflight.data.empty_hosts(run.config, facts)):
        run.ui.line(
            f"{', '.join(empty)}: no data here, so only the other members are started"
        )
        facts = facts.without(empty)
    preflight.refuse(preflight.for_deploy(run.config, facts))
    return facts


def plan_deploy(run: Run, facts: Facts, *groups: desired.ResourceGroup) -> DeployPlan:
    """Plan the changes to each host, and the members to start or restart.

    This reads pki.dir but changes nothing. ``groups`` limits the plan to some resource
    groups, in which case there is no rolling restart.
    """
    groups = groups or desired.GROUPS
    sends_certificates = desired.distribute in groups
    starts = desired.start in groups
    restarts = groups == desired.GROUPS
    configures = desired.configure in groups
    if configures:
        preflight.refuse(preflight.settings.invalid_settings(run.config, facts))
    token = host_changes.find_token(run.config, facts)
    wanted = host_changes.desired_states(run, facts, token)
    is_missing_pki = restarts and _is_dry_run_without_pki(run, facts)
    if is_missing_pki:
        wanted = {
            name: _with_host_cas(host_state) for name, host_state in wanted.items()
        }
        groups = tuple(group for group in groups if group is not desired.distribute)
        sends_certificates = False
    missing = []
    if sends_certificates and _has_certificates(run, facts):
        missing = certificates.plan(run, is_new=_is_new(facts))
    if (sends_certificates or starts) and not is_missing_pki:
        require_matching_pki_dir(
            wanted, restarts=restarts, sends_certificates=sends_certificates
        )
    if (sends_certificates or configures) and not is_missing_pki:
        preflight.refuse(client_access.unworkable_settings(wanted))
    changes = host_changes.changes_for(wanted, *groups)
    preflight.refuse(
        reason
        for name, planned in changes.items()
        for reason in preflight.host.read_only_dirs(facts[name], written_paths(planned))
    )
    reasons = {
        name: _restart_reason(host_state, changes[name])
        for name, host_state in wanted.items()
    }
    start = members_to_start(facts, reasons) if starts else {}
    restart = members_to_restart(facts, reasons) if restarts else {}
    deployed = facts if restarts else ()
    preflight.refuse(preflight.restart_safety.data_at_risk(facts, start, deployed))
    preflight.refuse(preflight.restart_safety.unsafe_restart(facts, restart, deployed))
    by_hand = [
        file
        for name, host_state in wanted.items()
        for file in unmanaged_files.find_in_changes(
            host_state, changes[name], run.now()
        )
        if sends_certificates or not file.locks_out
    ]
    newer = [
        name for name, host_state in wanted.items() if host_state.has_newer_certificates
    ]
    # A rolling restart loads a member's settings immediately after writing them.
    changes = dict(changes)
    for name in facts.keys() - restart.keys():
        changes[name] = pending_settings.with_saved_files(
            run.config, facts[name], changes[name]
        )
    return DeployPlan(
        facts,
        token,
        missing,
        changes,
        reasons,
        start,
        restart,
        by_hand=by_hand,
        with_newer_certificates=newer if sends_certificates else (),
        configured=wanted if configures else {},
    )


def _is_dry_run_without_pki(run: Run, facts: Facts) -> bool:
    """Return whether this is a dry run of deploy without the cluster's PKI files.

    This happens in a fresh clone that has only config.yaml.
    """
    has_cas = any(fact.has_data and fact.ca_files for fact in facts.values())
    is_deploy_dry_run = run.dry_run and run.task == "deploy" and run.config.cluster.tls
    return (
        is_deploy_dry_run and has_cas and not any(run.keystore.directory.glob("*.pem"))
    )


def _with_host_cas(host_state: desired.DesiredHost) -> desired.DesiredHost:
    """Return ``host_state`` as if pki.dir had the host's own CAs and CRL."""
    facts = host_state.facts
    cas = {path: pem.encode() for path, pem in facts.ca_files.items()}
    pki = MemberPki(
        client_ca=cas.get(paths.CLIENT_CA),
        peer_ca=cas.get(paths.PEER_CA),
        server=None,
        peer=None,
        revoked=facts.revocation_list or None,
    )
    return replace(host_state, pki=pki)


def members_to_start(
    facts: Facts, restart_reasons: Mapping[str, str]
) -> dict[str, str]:
    """Return the members that are not serving, each with its systemctl command."""
    commands = dict.fromkeys(hanging_members(views_of(facts)), "restart")
    for name, fact in facts.items():
        if fact.unit.active != "active":
            commands[name] = "restart" if restart_reasons.get(name) else "start"
    return commands


def members_to_restart(
    facts: Facts, restart_reasons: Mapping[str, str]
) -> dict[str, str]:
    """Return the serving members that need a restart, each with the reason.

    They are in restart order, with the leader last.
    """
    start = members_to_start(facts, restart_reasons)
    due = [name for name in facts if name not in start and restart_reasons.get(name)]
    return {name: restart_reasons[name] for name in leader_last(due, views_of(facts))}


def _restart_reason(host_state: desired.DesiredHost, changes: Sequence[Change]) -> str:
    """Return why a member needs a restart, or '' if it needs none or is stopped."""
    if not host_state.facts.is_running:
        # systemd retries a failed member, perhaps just before its files are replaced.
        is_retried = host_state.facts.unit.active == "activating"
        has_new_settings = {paths.CONF, paths.UNIT} & {*written_paths(changes)}
        return "its settings change" if is_retried and has_new_settings else ""
    gets_release = host_changes.release_changes(changes)
    other_archive = (
        "its release was installed from a different archive" if gets_release else ""
    )
    return desired.restart_reason(host_state, sends_cas=True) or other_archive


def _is_new(facts: Facts) -> bool:
    """Return whether no host has data, CA files or an adopted member yet."""
    return not any(
        fact.has_data or fact.runtime.is_adopted or fact.ca_files
        for fact in facts.values()
    )


def require_matching_pki_dir(
    wanted: Mapping[str, desired.DesiredHost],
    *,
    restarts: bool = False,
    sends_certificates: bool = True,
) -> None:
    """Raise ``Refused`` if pki.dir is missing, stale or from a different cluster.

    Using such a directory would disconnect members from each other.

    Args:
        restarts: Whether the run restarts members where needed, so that they load new
            CAs.
        sends_certificates: Whether the run sends certificates to the hosts.
    """
    trusted_cas = preflight.trusted_cas
    checks = (
        [trusted_cas.pki_mismatch, trusted_cas.new_ca_not_loaded]
        if sends_certificates
        else []
    )
    if not restarts:
        checks.append(trusted_cas.member_has_stale_cas)
    preflight.refuse(
        reason
        for host_state in wanted.values()
        if host_state.pki
        for check in checks
        for reason in check(host_state.facts, host_state.pki)
    )


def _has_certificates(run: Run, facts: Facts) -> bool:
    """Return whether any member uses or will use certificates."""
    tls = run.config.cluster.tls
    return any(tls_stage.stage_to_keep(fact, tls) for fact in facts.values())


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
    if run.dry_run or not _has_certificates(run, facts):
        return plan
    issuing = host_changes.with_tls(run)
    if not certificates.issue(issuing, facts, is_new=_is_new(facts)):
        return plan
    sending = plan_deploy(run, facts, *groups)
    return replace(sending, certificates=plan.certificates, firewall=plan.firewall)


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
    document = {"not_compared": plan.not_compared} if plan.not_compared else {}
    run.record_plan(plan.lines(), document)


def check_config_and_release(run: Run, plan: DeployPlan) -> None:
    """Fail a dry run if etcd rejects the configuration or the release is unavailable.

    A real run finds both problems in ``change_hosts``.
    """
    _test_config(run, plan)
    host_changes.fetch_archives(run, plan.facts, plan.changes)


def closed_client_ports(config: Config, facts: Facts) -> list[str]:
    """Return the client ports in use that will close because config.yaml differs."""
    closed = set()
    for name, fact in facts.items():
        urls = fact.running.get("ETCD_LISTEN_CLIENT_URLS", "")
        ports = set(re.findall(r":(\d+)(?:,|$)", urls))
        closed |= ports - {str(config.member(name).client_endpoint.port)}
    return sorted(closed)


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


def _may_precede_restart(
    change: Change, changes: Sequence[Change], facts: HostFacts
) -> bool:
    """Return whether a running member may receive this change ahead of its restart.

    This is allowed for a release, and for certificates if the CAs do not change.

    Certificates must not be deferred: if they have expired, the cluster is unhealthy
    and the rolling restart would never start. An adopted member is the exception,
    because its certificate and key are separate files that cannot be replaced
    atomically.
    """
    if isinstance(change.resource, Release):
        return True
    if facts.runtime.is_adopted:
        return (
            change.resource.path == paths.RELEASES and paths.RELEASES not in facts.paths
        )
    changed = {other.resource.path for other in changes}
    if changed & {paths.CLIENT_CA, paths.PEER_CA}:
        return False
    return change.resource.path in {paths.SERVER, paths.PEER, paths.CLIENT}


def start_stopped_members(run: Run, plan: DeployPlan) -> None:
    """Start the members that are down, then restart the unresponsive ones."""
    hanging = hanging_members(views_of(plan.facts))
    stopped = {name: verb for name, verb in plan.start.items() if name not in hanging}
    if stopped:
        run.ui.step(f"Start {', '.join(stopped)}")
        start_members(run, plan.facts, stopped, plan.changes)
    restart_unresponsive(run, plan.facts, hanging, plan.changes)
    run.resume_dependents()  # an interrupted run may have started only etcd


def restart_members(
    run: Run, plan: DeployPlan, rollbacks: Mapping[str, Rollback]
) -> None:
    """Restart the members that run with outdated files, one at a time."""
    if not plan.restart:
        return
    warn_of_drop_ins(run, plan.facts)
    with running_canary(run):
        settings_rollback.restart_all(
            run, plan.facts, plan.restart, plan.deferred_changes, rollbacks
        )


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
        "restarted": [*plan.restart],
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
    record_plan(run, plan)
    if run.dry_run:
        check_config_and_release(run, plan)
        return ""
    change_hosts(run, plan, guide_steps.files_by_directory(plan.changes))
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
    return guide_steps.next_step(run.config, facts, group)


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
            reasons.append(Reason(message, hint, host=name))
    for line in reason_lines(reasons):
        run.ui.warn(line)
