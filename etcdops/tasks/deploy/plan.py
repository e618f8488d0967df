"""The plan of a deployment: the files to change, and the members to start or restart.

The plan is derived from the state that the hosts report, not from a record of earlier
runs, so an interrupted run can be repeated and reaches the same result. Nothing here
changes a host or pki.dir; phases.py carries the plan out.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from etcdops import paths
from etcdops.config.notify_url import why_unreadable
from etcdops.formats.etcd.quorum_and_leader import leader_last
from etcdops.formats.etcd.why_unhealthy import hanging_members
from etcdops.pki.keystore import MemberPki
from etcdops.remote.cluster import certificates, host_changes, pending_settings
from etcdops.remote.cluster.host_changes import Changes
from etcdops.remote.cluster.revoked_connections import RESTART
from etcdops.remote.firewall import ports
from etcdops.remote.hosts import desired, preflight, tls_stage, unmanaged_files
from etcdops.remote.hosts.facts import Facts, HostFacts, views_of
from etcdops.remote.hosts.resources import Change, Release, written_paths
from etcdops.remote.hosts.unmanaged_files import UnmanagedFile
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, host_lines, plan_lines
from etcdops.tasks.deploy import client_access

# Returns the step that updates a systemd timer on these hosts to match config.yaml.
TimerUpdate = Callable[[Run, Sequence[str]], Step]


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
        closing: The members to restart if a revoked certificate may be connected.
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
    closing: Collection[str] = ()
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
    def changes_with_timers(self) -> Changes:
        return {
            name: [
                *changes,
                *(
                    change
                    for step in self.timers
                    for change in step.changes.get(name, ())
                ),
            ]
            for name, changes in self.changes.items()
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
        timers = [line for line in plan_lines(self.timers) if line not in lines]
        closing = [f"{name}  {RESTART}" for name in self.closing]
        return [*lines, *timers, *closing]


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
    if sends_certificates and uses_certificates(run, facts):
        missing = certificates.plan(run, is_new=is_untouched(facts))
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
    is_deploy_dry_run = (
        run.dry_run and run.task.name == "deploy" and run.config.cluster.tls
    )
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


def is_untouched(facts: Facts) -> bool:
    """Return whether no host has data, CA files or an adopted member yet."""
    return not any(
        fact.has_data or fact.runtime.is_adopted or fact.ca_files
        for fact in facts.values()
    )


def uses_certificates(run: Run, facts: Facts) -> bool:
    """Return whether any member uses or will use certificates."""
    tls = run.config.cluster.tls
    return any(tls_stage.stage_to_keep(fact, tls) for fact in facts.values())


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


def timer_steps(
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
