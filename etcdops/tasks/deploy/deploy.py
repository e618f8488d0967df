"""deploy; and its parts install, distribute and configure, which are tasks of their
own. start_stop_restart.py has start.

``deploy`` lists the phases, and they follow in that order. What is done depends only on
what the hosts report. So a run that was killed can be repeated, and ends in the same
state.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from etcdops import paths
from etcdops.config.notify_url import why_unreadable
from etcdops.config.settings import Config
from etcdops.errors import Unhealthy, reason_lines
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
    rolling_restart,
)
from etcdops.remote.cluster.canary import running_canary
from etcdops.remote.cluster.host_changes import Changes
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.cluster.rolling_restart import Rollback
from etcdops.remote.cluster.start_order import restart_unresponsive, start_members
from etcdops.remote.firewall import ports
from etcdops.remote.hosts import desired, preflight, tls_stage, unmanaged_files
from etcdops.remote.hosts.facts import Facts, HostFacts, read_facts, views_of
from etcdops.remote.hosts.resources import (
    Change,
    Directory,
    Release,
    written_paths,
)
from etcdops.remote.hosts.unmanaged_files import UnmanagedFile
from etcdops.remote.runs.client_impact import ClientImpact
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, host_lines, plan_lines, run_steps
from etcdops.tasks.deploy import trust_changes, unused_settings

# applies config.yaml to a timer on these hosts
TimerUpdate = Callable[[Run, Sequence[str]], Step]


def deploy(
    run: Run,
    rollbacks: Mapping[str, Rollback] = {},
    before_first: Callable[[Run], None] = lambda run: None,
    timers: Mapping[str, TimerUpdate] = {},
) -> bool:
    """Bring every host to what config.yaml says. True: a new, empty cluster runs.

    ``rollbacks``: what to do with these members if they do not come back from their
    restart. ``before_first`` is called before any change if no host has data.
    ``timers``: by the path of each timer's unit.
    """
    started = time.monotonic()
    facts = inspect_and_check(run, skip_empty=True)
    is_new = not any(fact.has_data for fact in facts.values())
    if is_new:
        before_first(run)
    plan = plan_deploy(run, facts)
    excluded_hosts.refuse_if_unsafe(run, facts, plan.restart)
    plan = check_ports(run, plan)
    timer_steps = update_timers(run, facts, timers)
    plan = issue_certificates(run, plan)
    plan = replace(
        plan, timers=timer_steps, not_compared=[*skipped_comparisons(run, facts)]
    )
    record_plan(run, plan)
    if run.dry_run:
        warn_of_config(run, facts)
        return False
    change_hosts(run, plan)
    start_stopped_members(run, plan)
    # the members that serve now know what the empty hosts need
    if len(facts) < len(run.names):
        views = query_members(run)
        raise Unhealthy(str(check_health(run.config.names, views)))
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
    """The timers of an adopted member wait until deploy has taken it over."""
    deployed = [fact for fact in facts.values() if not fact.runtime.is_adopted]
    steps = []
    for path, update in updates.items():
        if hosts := [fact.name for fact in deployed if path in fact.paths]:
            steps.append(update(run, hosts))
    return steps


def skipped_comparisons(run: Run, facts: Facts) -> Iterator[str]:
    """What this machine lacks the secrets for."""
    if _is_dry_run_without_pki(run, facts):
        yield f"CAs, certificates and revocations: {run.config.pki.dir} is not here"
    if any(paths.BACKUP_TIMER in fact.paths for fact in facts.values()):
        yield from filter(None, [why_unreadable(run.config)])


@dataclass(frozen=True)
class DeployPlan:
    """What a run will do.

    ``restart_reasons``: why each running member needs a restart, '' if it does not.
    """

    facts: Facts
    token: str
    certificates: Sequence[str]  # to make in pki.dir, one line each
    changes: Changes
    restart_reasons: Mapping[str, str]
    start: Mapping[str, str]  # as members_to_start
    restart: Mapping[str, str]  # as members_to_restart
    by_hand: Sequence[UnmanagedFile] = ()  # what the changes replace
    firewall: ports.RuleChanges = ports.NO_CHANGES
    timers: Sequence[Step] = ()
    not_compared: Sequence[str] = ()
    with_newer_certificates: Sequence[str] = ()  # the hosts that keep theirs

    @property
    def joining(self) -> list[str]:
        return [name for name in self.start if not self.facts[name].identity]

    @property
    def reconfigured(self) -> Facts:
        """The hosts whose etcd.conf or unit is written."""
        return {
            name: self.facts[name]
            for name, changes in self.changes.items()
            if {paths.CONF, paths.UNIT} & set(written_paths(changes))
        }

    @property
    def deferred_changes(self) -> dict[str, list[Change]]:
        """What each member gets right before its restart.

        So a mistake reaches one member, not all.
        """
        deferred_changes = {}
        for name in self.restart:
            changes = self.changes[name]
            adopted = self.facts[name].runtime.is_adopted
            deferred_changes[name] = [
                change
                for change in changes
                if not _may_precede_restart(change, changes, adopted)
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
                "once it has joined: /etc/etcd/identity.json, and initial-cluster-state"
                " existing"
            )
        return lines

    def lines(self) -> list[str]:
        """Everything that happens, each line with its place: 'here', or the name of a
        host."""
        lines = [
            *host_lines({"here": self.certificates}),
            *self.firewall.add.lines,
            *host_lines(self.host_lines()),
            *self.firewall.remove.lines,
        ]
        # the program of the backups is among the changes of both
        return lines + [line for line in plan_lines(self.timers) if line not in lines]


def inspect_and_check(
    run: Run,
    *,
    skip_unreachable: bool = False,
    skip_empty: bool = False,
) -> Facts:
    """The facts of every host. ``HostsFailed`` if one does not answer, ``Refused`` if a
    change would be unsafe.

    ``skip_unreachable``: leave out the hosts that do not answer, unless that is all of them.
    ``skip_empty``: leave out those without data while the cluster is down, if it can
    serve without them.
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
    """What to change on each host, and which members to start or restart. Reads
    pki.dir, and changes nothing.

    With only some ``groups``, no member restarts.
    """
    groups = groups or desired.GROUPS
    sends_certificates = desired.distribute in groups
    starts = desired.start in groups
    restarts = groups == desired.GROUPS
    if desired.configure in groups:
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
    )


def _is_dry_run_without_pki(run: Run, facts: Facts) -> bool:
    """Whether this is a dry run of deploy in a clone that has only config.yaml."""
    has_cas = any(fact.has_data and fact.ca_files for fact in facts.values())
    is_deploy_dry_run = run.dry_run and run.task == "deploy" and run.config.cluster.tls
    return (
        is_deploy_dry_run and has_cas and not any(run.keystore.directory.glob("*.pem"))
    )


def _with_host_cas(host_state: desired.DesiredHost) -> desired.DesiredHost:
    """As if pki.dir had the CAs and the revocation list that the host has."""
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
    """The members that do not serve, with the systemctl command for each."""
    commands = dict.fromkeys(hanging_members(views_of(facts)), "restart")
    for name, fact in facts.items():
        if fact.unit.active != "active":
            runs_with_old_files = fact.is_running and restart_reasons.get(name)
            commands[name] = "restart" if runs_with_old_files else "start"
    return commands


def members_to_restart(
    facts: Facts, restart_reasons: Mapping[str, str]
) -> dict[str, str]:
    """The members that serve with old files, with the reason for each. They restart one
    at a time, in this order."""
    start = members_to_start(facts, restart_reasons)
    due = [name for name in facts if name not in start and restart_reasons.get(name)]
    return {name: restart_reasons[name] for name in leader_last(due, views_of(facts))}


def _restart_reason(host_state: desired.DesiredHost, changes: Sequence[Change]) -> str:
    """Why a running member must be restarted, '' if it need not be or does not run."""
    if not host_state.facts.is_running:
        return ""
    gets_release = host_changes.release_changes(changes)
    other_archive = "its release comes from another archive" if gets_release else ""
    return desired.restart_reason(host_state, sends_cas=True) or other_archive


def _is_new(facts: Facts) -> bool:
    """Whether no member has certificates yet."""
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
    """``Refused`` if pki.dir is lost, another cluster's or an older copy: it would cut
    members off.

    ``restarts``: the members restart where they need to, so new files do not cut them
    off. ``sends_certificates``: the certificates in pki.dir are sent to the hosts.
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
    """Whether any member uses certificates, or will."""
    tls = run.config.cluster.tls
    return any(tls_stage.stage_to_keep(fact, tls) for fact in facts.values())


def check_ports(run: Run, plan: DeployPlan) -> DeployPlan:
    """Return the plan with the changes of the firewalls.

    ``Refused`` if a port would stay closed while members join or restart. Other changes
    may be repairs, which must not wait for that.
    """
    if plan.lines():
        ports.check(run, plan.facts, only_warn=not (plan.joining or plan.restart))
    return replace(plan, firewall=ports.plan_rules(run, plan.facts))


def issue_certificates(
    run: Run, plan: DeployPlan, *groups: desired.ResourceGroup
) -> DeployPlan:
    """Make the certificates that are missing, and return the plan that sends them."""
    facts = plan.facts
    if run.dry_run or not _has_certificates(run, facts):
        return plan
    issuing = host_changes.with_tls(run)
    if not certificates.issue(issuing, facts, is_new=_is_new(facts)):
        return plan
    sending = plan_deploy(run, facts, *groups)
    return replace(sending, certificates=plan.certificates, firewall=plan.firewall)


def record_plan(run: Run, plan: DeployPlan) -> None:
    """Record the plan, or print it in a dry run.

    A dry run also refuses what the run would refuse later: a restart in a cluster of
    two, a configuration that etcd rejects, a release that cannot be downloaded.
    """
    rolling_restart.require_third_member(run, views_of(plan.facts), [*plan.restart])
    host_changes.warn_of_drift(run, plan.reconfigured, plan.by_hand)
    host_changes.confirm_lockout(run, plan.by_hand)
    if plan.restart:
        closes = closed_client_ports(run.config, plan.facts)
        run.announce(
            ClientImpact.RESTARTS, *([ClientImpact.CLOSED_PORT] if closes else [])
        )
    if hosts := plan.with_newer_certificates:
        run.ui.warn(
            f"the certificates on {', '.join(hosts)} stay: they are of a later"
            f" generation than those in {run.config.pki.dir}, which may be an old"
            " copy; to replace them: `inv rotate-certs`"
        )
    for what in plan.not_compared:
        run.ui.warn(f"not compared with the hosts: {what}")
    document = {"not_compared": plan.not_compared} if plan.not_compared else {}
    run.record_plan(plan.lines(), document)
    if run.dry_run:
        _test_config(run, plan)
        host_changes.fetch_archives(run, plan.facts, plan.changes)


def closed_client_ports(config: Config, facts: Facts) -> list[str]:
    """The ports at which members serve clients now, if config.yaml names others."""
    closed = set()
    for name, fact in facts.items():
        urls = fact.running.get("ETCD_LISTEN_CLIENT_URLS", "")
        ports = set(re.findall(r":(\d+)(?:,|$)", urls))
        closed |= ports - {str(config.member(name).client_endpoint.port)}
    return sorted(closed)


def _test_config(run: Run, plan: DeployPlan) -> Changes:
    """Test the new configuration of the running members whose hosts have the release
    already, and return their changes."""
    etcd = {
        name: binary
        for name, fact in plan.facts.items()
        if (binary := etcd_binary_path(fact, run.config.cluster.version))
    }
    tested = {name: plan.changes[name] for name in etcd}
    host_changes.test_config(run, tested, etcd)
    return tested


def etcd_binary_path(facts: HostFacts, version: str) -> str:
    """Where the host of a running member has the etcd of this release, or ''."""
    if not facts.is_running:
        return ""
    if version in facts.releases:
        return f"{paths.RELEASES}/{version}/etcd"
    if not facts.runtime.is_adopted or facts.running_version != version:
        return ""
    if facts.runtime.in_container:
        return f"/proc/{facts.unit.pid}/exe"
    # not if a package has replaced it since: "/usr/bin/etcd (deleted)"
    return facts.executable if facts.executable.endswith("/etcd") else ""


def change_hosts(run: Run, plan: DeployPlan) -> None:
    """Send every change but those that a member gets right before its restart.

    etcd tests its new configuration before any host is changed. Where the release is
    not installed yet, that is possible only after the first changes.
    """
    if run.sync.is_unverified and not run.can_confirm:
        trust_changes.refuse_unverified(plan.changes, plan.facts)
    tested = _test_config(run, plan)
    plan.firewall.add.do()
    run.ui.changes("Change", plan.host_lines())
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
    change: Change, changes: Sequence[Change], adopted: bool
) -> bool:
    """Whether a running member may get this change before its restart: a release, or
    certificates of the same CAs.

    Certificates must not wait: with expired ones the cluster is not healthy, and no
    restart would begin. An adopted member is the exception: its certificate and key are
    two files, which do not match while only one is replaced.
    """
    if isinstance(change.resource, Release):
        return True
    if adopted:
        return change.resource == Directory(paths.RELEASES, 0o755)
    changed = {other.resource.path for other in changes}
    if changed & {paths.CLIENT_CA, paths.PEER_CA}:
        return False
    return change.resource.path in {paths.SERVER, paths.PEER, paths.CLIENT}


def start_stopped_members(run: Run, plan: DeployPlan) -> None:
    """Start the members that are down, side by side, and then restart those that
    hang."""
    hanging = hanging_members(views_of(plan.facts))
    stopped = {name: verb for name, verb in plan.start.items() if name not in hanging}
    if stopped:
        run.ui.step(f"Start {', '.join(stopped)}")
        with_data = [name for name, fact in plan.facts.items() if fact.has_data]
        start_members(run, stopped, with_data)
    restart_unresponsive(run, hanging)


def restart_members(
    run: Run, plan: DeployPlan, rollbacks: Mapping[str, Rollback]
) -> None:
    """Restart the members that run with something old, one at a time."""
    if not plan.restart:
        return
    warn_of_drop_ins(run, plan.facts)
    with running_canary(run):
        rolling_restart.restart_all(run, plan.restart, plan.deferred_changes, rollbacks)


def warn_of_drop_ins(run: Run, facts: Facts) -> None:
    """Name the files that change the unit of etcd: a member may not come back with
    them."""
    for name, fact in facts.items():
        for path in fact.unit.drop_ins:
            run.ui.warn(str(drop_in_reason(path, name)))


def check_cluster(run: Run, plan: DeployPlan, *, keep_settings: bool = False) -> None:
    """Wait until the whole cluster is healthy, then record the members that have
    joined.

    ``keep_settings`` is for ``desired.after_joining``.
    """
    views = views_of(plan.facts)
    if plan.start or plan.restart or not check_health(run.config.names, views):
        run.ui.step("Check the cluster")
        # what has ended by itself before may do so again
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
    """``is_checked``: the whole cluster is healthy."""
    seconds = time.monotonic() - started
    lines = plan.lines()
    text = f"{'done' if lines else 'nothing to do'} in {seconds:.1f} s"
    if is_checked:
        text += (
            f": {count(len(run.names), 'member')} healthy, etcd"
            f" {run.config.cluster.version}"
        )
    document = {
        "changes": lines,
        "started": [*plan.start],
        "restarted": [*plan.restart],
        "seconds": round(seconds, 1),
    }
    run.emit(document, text)
    stages = {name: tls_stage.of_host(fact) for name, fact in plan.facts.items()}
    if unfinished := tls_stage.unfinished_change(stages, run.config.cluster.tls):
        run.ui.line(f"transport: {unfinished}")


def warn_of_config(run: Run, facts: Facts) -> None:
    """Say what config.yaml asks for in vain."""
    if even := even_size_warning(len(run.config.members)):
        run.ui.warn(f"{even}: an odd number is better")
    unused = unused_settings.find(run, facts)
    for line in reason_lines(setting.reason for setting in unused):
        run.ui.warn(line)


def change_files(
    run: Run, group: desired.ResourceGroup, *, unattended: bool = False
) -> None:
    """install, distribute or configure: change files on every host, and restart no
    member.

    ``unattended``: skip hosts that do not respond, files that were edited by hand, and
    changes of trust that need the operator's decision.
    """
    if unattended:
        run.sync.require_current()
    started = time.monotonic()
    facts = inspect_and_check(run, skip_unreachable=unattended)
    plan = plan_deploy(run, facts, group)
    if group is desired.distribute:
        plan = issue_certificates(run, plan, group)
    withheld = []
    if unattended:
        plan = plan.preserving_unmanaged_files()
        if run.sync.is_unverified or trust_changes.is_new_trust_decision(
            plan.changes, plan.facts
        ):
            withheld = trust_changes.affected_hosts(plan.changes, plan.facts)
            plan = replace(
                plan,
                changes=trust_changes.without_trust_changes(plan.changes, withheld),
            )
    record_plan(run, plan)
    if run.dry_run:
        return
    change_hosts(run, plan)
    if withheld:
        raise Unhealthy(
            f"{run.config.pki.dir} has different CAs or revocations than"
            f" {', '.join(withheld)}, and an unattended run does not decide whom the"
            " hosts trust",
            hint="if this directory is current: `inv deploy`",
        )
    report(run, plan, started, is_checked=False)
    if group is not desired.configure:
        return
    for name, why in plan.restart_reasons.items():
        if why:
            is_installed = run.config.cluster.version in facts[name].releases
            hint = (
                "`inv restart`" if is_installed else "`inv install`; then `inv restart`"
            )
            run.ui.warn(f"{name} still runs with its old configuration ({why}); {hint}")
