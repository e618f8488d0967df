"""The remove-member task: remove a member, revoke its keys and clean up its host.

The plan is derived from the state of the cluster and the hosts, and config.yaml is
updated last, so the same command completes an interrupted run.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass

from etcdops.config import edit_config
from etcdops.config.load import member_from_options
from etcdops.config.settings import Config
from etcdops.errors import OtherCluster, Refused, UsageError
from etcdops.formats.etcd.etcdctl_output import ClusterMember
from etcdops.formats.etcd.quorum_and_leader import quorum
from etcdops.formats.etcd.why_down import STATUS_HINT
from etcdops.output import count
from etcdops.recovery.lost_writes import last_copy
from etcdops.remote.cluster import host_changes, revoke_member, revoked_connections
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.firewall import ports
from etcdops.remote.hosts.facts import Facts, HostFacts
from etcdops.remote.runs.client_impact import ClientImpact
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, execute_plan
from etcdops.tasks.members import clean_host, member_list

LOW_REDUNDANCY_WARNINGS = {
    2: "only two members will remain, so the cluster will stop if either is down",
    1: (
        "only one member will remain, so the cluster will stop if it is down, and its"
        " disk will have the only copy of the data"
    ),
}


@dataclass(frozen=True)
class Removal:
    """The plan for removing the member ``name``."""

    run: Run  # its config still includes the member
    name: str
    survey: member_list.ClusterSurvey
    member: ClusterMember | None  # None if it is not in the member list
    cleanup_skip_reason: str  # why the host is not cleaned up, or ''
    edit: edit_config.Edit | None  # None if the member is not in config.yaml

    @property
    def voters_left(self) -> int:
        return sum(
            not member.learner and member != self.member
            for member in self.survey.members
        )

    @property
    def host_facts(self) -> HostFacts | None:
        """The facts of the member's host, or None if it is unreachable."""
        return self.survey.facts.get(self.name)

    @property
    def others(self) -> Facts:
        return self.survey.facts.without([self.name])

    @property
    def remaining(self) -> Run:
        """A run for the cluster without the member."""
        return self.run.only([other for other in self.run.names if other != self.name])

    def steps(self) -> list[Step]:
        run = self.run
        name = self.name
        member = self.member
        steps = []
        if member:
            steps += leave_steps(run, run, self.survey, member, name, self.host_facts)
        had_certificates = (
            not member
            or member.started
            or revoke_member.has_keys(run, name, self.host_facts)
        )
        if had_certificates:
            steps += revoke_member.steps(run, name, self.others, self.host_facts)
        if not self.cleanup_skip_reason:
            fact = self.survey.facts[name]
            lines = clean_host.lines(name, fact)
            steps.append(Step(lines, lambda: clean_host.clean(run, name, fact)))
            steps.append(ports.remove_all_rules(run, name))
        elif error := self.survey.facts.errors.get(name):
            steps.append(
                Step([], lambda: clean_host.warn_not_cleaned(run, name, error))
            )
        remaining = self.remaining
        firewall = ports.plan_rules(remaining, self.others)
        steps.append(
            firewall.without_unsafe_removals(
                remaining.config, self.survey.members, member
            ).remove
        )
        steps += member_list.propagation_steps(
            remaining, self.others, self.edit, f"remove {name}"
        )
        return steps


def leave_steps(
    run: Run,
    old_run: Run,
    survey: member_list.ClusterSurvey,
    member: ClusterMember,
    name: str,
    host_facts: HostFacts | None,
) -> list[Step]:
    """Return the steps that take ``member`` out of the member list.

    Args:
        old_run: A run whose config still includes the member.
        host_facts: The facts of the member's host, or None if it is unreachable.
    """
    steps = [Step([], lambda: require_still_removable(run, survey, member, name))]
    if host_facts and host_facts.view.is_leader:
        steps.append(member_list.leadership_transfer(old_run, name, leads=True))
    remaining = survey.remaining_without(member, name)
    return [*steps, member_list.removal(run, remaining, member, name)]


def remove_member(run: Run, name: str) -> None:
    """Remove a member from the cluster, its host (if reachable) and config.yaml.

    ``name`` may also be an ID or address, because a member that has never started has
    no name.
    """
    if not name:
        raise UsageError(
            "the member name is empty", hint=f"members: {', '.join(run.names)}"
        )
    members: member_list.Members = ()
    if name not in run.names:
        members = member_list.listed(query_members(run))
        if not members:
            run.config.member(name)  # raises the error for an unknown member
    unknown = member_list.find_any(members, name)
    if unknown and unknown.name in run.names:
        name = unknown.name
    if name in run.names:
        last_copy.refuse_if_last_copy(run, name)
        removal = _plan(run, name)
    elif unknown:
        removal = _plan_unknown(run, unknown)
        if not removal.cleanup_skip_reason:
            last_copy.refuse_if_last_copy(removal.run, removal.name)
    elif unnamed := _find_unnamed(run.config, members):
        place = f"{unnamed.id:x} at {', '.join(unnamed.peer_urls)}"
        raise Refused(
            f"no member is named {name}, but one has never started and has no name"
            f" yet: {place}",
            hint=(
                f"if that is {name}, which has no data yet:"
                f" `inv remove-member {unnamed.id:x}`; then run the same command"
                " again"
            ),
            kind="nameless-member",
        )
    elif revoke_member.has_keys(run, name):  # it was removed by hand
        removal = Removal(
            run, name, member_list.survey_cluster(run, name), None, "is unknown", None
        )
    else:
        if not revoked_connections.resume(run):
            run.ui.result(
                f"nothing to do: {name} is neither in the cluster nor in"
                f" {run.config.path.name}"
            )
        return
    _remove(run, removal)


def _remove(run: Run, removal: Removal) -> None:
    name = removal.name
    revoke_member.refuse_stale_crl(run, removal.others)
    revoke_member.warn_of_other_copy(run, name, removal.host_facts, removal.others)
    _warn(run, removal)
    run.announce_stop([name])
    cluster = run.config.cluster.name
    question = f"Permanently remove member {name} from cluster {cluster}"
    closing = revoked_connections.plan(
        removal.remaining,
        removal.others,
        revokes=revoke_member.has_keys(run, name, removal.host_facts),
    )
    execute_plan(
        run,
        [*removal.steps(), Step([], lambda: _report(run, removal)), closing.step],
        lambda: run.confirm(question + closing.notice, removal.survey.facts),
        effects=[ClientImpact.INTERRUPTION, *closing.effects],
    )


def _report(run: Run, removal: Removal) -> None:
    name = removal.name
    are = "is" if removal.voters_left == 1 else "are"
    config_note = f", and {run.config.path.name} is updated" if removal.edit else ""
    run.ui.result(
        f"{name} is removed: {count(removal.voters_left, 'member')} {are}"
        f" left{config_note}"
    )
    revoke_member.warn_of_ignored_crl(run, name)


def _find_unnamed(
    config: Config, members: Sequence[ClusterMember]
) -> ClusterMember | None:
    """Return a member that has never started and is not in config.yaml, if any."""
    known = {member_list.peer_url(config, member) for member in config.members}
    for member in members:
        if not member.name and known.isdisjoint(member.peer_urls):
            return member
    return None


def _plan(run: Run, name: str) -> Removal:
    config = run.config
    if len(run.names) == 1:
        raise Refused(
            "it is the only member",
            host=name,
            hint="to stop the cluster and keep its data: `inv stop`",
            kind="only-member",
        )
    survey = member_list.survey_cluster(run, name)
    member = member_list.find(config, survey.members, name)
    if member:
        require_removable(survey, survey.healthy_ids, member, name)
    edit = edit_config.remove_member(config, name)
    return Removal(
        run, name, survey, member, _cleanup_skip_reason(config, survey, name), edit
    )


def _plan_unknown(run: Run, member: ClusterMember) -> Removal:
    """Plan the removal of a member that is not in config.yaml.

    Such a member is usually left over from an interrupted add-member.
    """
    config = run.config
    address = next(iter(member_list.addresses(member)))
    name = member.name_or_id
    same_address = [
        other.name for other in config.members if other.peer_endpoint.host == address
    ]
    if not same_address:
        new = member_from_options(config.cluster, name, address)
        run = run.with_members([*config.members, new])
    survey = member_list.survey_cluster(run, name)
    require_removable(survey, survey.healthy_ids, member, name)
    if same_address:
        cleanup_skip_reason = f"has the address of {same_address[0]}"
    else:
        cleanup_skip_reason = _cleanup_skip_reason(config, survey, name)
        token = host_changes.find_token(config, survey.facts.without([name]))
        if not cleanup_skip_reason and survey.facts[name].token != token:
            cleanup_skip_reason = "has no files from this cluster"
    return Removal(run, name, survey, member, cleanup_skip_reason, None)


def _cleanup_skip_reason(
    config: Config, survey: member_list.ClusterSurvey, name: str
) -> str:
    if error := survey.facts.errors.get(name):
        if isinstance(error, OtherCluster):
            return error.message
        return f"is not responding ({error.message})"
    return clean_host.skip_reason(config, survey.facts[name])


def require_still_removable(
    run: Run, survey: member_list.ClusterSurvey, member: ClusterMember, name: str
) -> None:
    """Repeat ``require_removable`` with the members' current health.

    The confirmation prompt may have been open for hours, and etcd itself allows a
    removal while another member is hanging.
    """
    views = query_members(run, survey.others(name))
    require_removable(survey, member_list.healthy_ids(views), member, name)


def require_removable(
    survey: member_list.ClusterSurvey,
    healthy_ids: Collection[int],
    member: ClusterMember,
    name: str,
) -> None:
    """Raise ``Refused`` if the cluster would lose its quorum without ``member``.

    Only the remaining voters count, so a dead member can be removed as long as enough
    of the others are healthy.
    """
    remaining = [
        other for other in survey.members if not other.learner and other.id != member.id
    ]
    healthy = sum(other.id in healthy_ids for other in remaining)
    needed = quorum(len(remaining))
    if member.learner or healthy >= needed:
        return
    why = (
        (
            f"only {healthy} of the {count(len(remaining), 'voter')} that would remain"
            f" can commit, but a quorum needs {needed}, so the cluster would stop"
        )
        if remaining
        else "it is the only voter, and a cluster needs at least one"
    )
    raise Refused(
        f"cannot be removed: {why}",
        host=name,
        hint=STATUS_HINT,
        kind="would-lose-quorum",
    )


def _warn(run: Run, removal: Removal) -> None:
    if removal.edit and removal.voters_left in LOW_REDUNDANCY_WARNINGS:
        run.ui.warn(LOW_REDUNDANCY_WARNINGS[removal.voters_left])
    survey = removal.survey
    # The hosts that a recovery has abandoned must not come back.
    former = [
        name
        for name in survey.facts.errors
        if not member_list.find(removal.run.config, survey.members, name)
    ]
    member_list.warn_unreachable_hosts(
        run, survey.facts.without([removal.name, *former])
    )
    if removal.cleanup_skip_reason:
        run.ui.warn(
            f"{removal.name}: {removal.cleanup_skip_reason}; skipping the cleanup of"
            " its host"
        )
