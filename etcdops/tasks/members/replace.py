"""The replace-member task: replace a member whose host, disk or data is lost.

The old member is removed first, because etcd refuses to add a member while another is
down. The new member then joins as a learner with a new ID, because a member that starts
empty under its old ID loses writes that the cluster has acknowledged.

config.yaml is updated last, so that the same command completes an interrupted run.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from etcdops.config import edit_config
from etcdops.config.edit_config import Edit
from etcdops.config.load import member_from_options
from etcdops.config.settings import Member
from etcdops.config.types import HostPort
from etcdops.errors import HostsFailed, OtherCluster, Refused
from etcdops.formats.etcd import why_unhealthy
from etcdops.formats.etcd.etcdctl_output import ClusterMember
from etcdops.formats.etcd.releases import needs_all_voters_to_add_member
from etcdops.formats.etcd.why_down import STATUS_HINT
from etcdops.recovery.lost_writes import last_copy
from etcdops.remote.cluster import revoke_member, revoked_connections
from etcdops.remote.firewall import ports
from etcdops.remote.hosts import preflight
from etcdops.remote.hosts.facts import HostFacts, read_facts
from etcdops.remote.runs.client_impact import ClientImpact
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, execute_plan
from etcdops.tasks.deploy import client_access
from etcdops.tasks.members import add, clean_host, member_list
from etcdops.tasks.members.join import Join
from etcdops.tasks.members.join_state import runs_with_quorum
from etcdops.tasks.members.remove import leave_steps, require_removable


@dataclass(frozen=True)
class Replacement:
    """The plan for replacing ``old`` with a new member."""

    old_run: Run  # its config still has the old member
    old: Member
    # The old member's entry in the member list, or None if it is already removed.
    listed: ClusterMember | None
    old_host_facts: HostFacts | None  # None if the old host is unreachable
    join: Join

    @property
    def is_done(self) -> bool:
        return self.listed is None and self.join.is_done

    @property
    def keeps_keys(self) -> bool:
        """Whether the new member reuses the certificates in pki.dir.

        That requires the same name, and either that an earlier run already issued them
        for the new member, or that the CA key needed for new ones is unavailable.
        """
        join = self.join
        return self.old.name == join.name and bool(
            join.entry.listed or not revoke_member.can_issue(join.run)
        )

    def cleanup_skip_reason(self, fact: HostFacts) -> str:
        """Return the reason why the old member's host must not be cleaned up, or ''.

        Its address or SSH alias may now point to a different member's host.
        """
        new = self.join.survey.facts[self.join.name]
        if (fact.boot_id, fact.addresses) == (new.boot_id, new.addresses):
            return "its address now points to the new member's host"
        other_ids = {
            other.id for other in self.join.survey.members if other != self.listed
        }
        id_ = str(fact.identity.get("member_id") or "0")
        if int(id_, 16) in other_ids:
            return f"its address now points to the host of member {id_}"
        return clean_host.skip_reason(self.join.run.config, fact)

    def steps(self, firewall: ports.RuleChanges = ports.NO_CHANGES) -> list[Step]:
        old = self.old
        old_host_facts = self.old_host_facts
        join = self.join
        run = join.run
        keeps_keys = self.keeps_keys
        # If the name stays the same, new keys can only be issued once the old ones are
        # revoked.
        replaces_keys = not keeps_keys and old.name == join.name
        steps = [firewall.add]
        if old_host_facts and not keeps_keys:
            # Do this before issuing new certificates, to record which ones belong to
            # the old member.
            steps.append(
                Step(
                    [], lambda: revoke_member.record_other_copies(run, [old_host_facts])
                )
            )
        if not replaces_keys:
            steps.append(join.certificates(replaces_keys=False))
        steps.append(join.download())
        # The old member exits once it is removed, and may be on the same host.
        steps.append(Step([], lambda: run.note_dependents([join.name])))
        if self.listed:
            steps += leave_steps(
                run, self.old_run, join.survey, self.listed, old.name, old_host_facts
            )
        steps.append(firewall.remove)
        if not keeps_keys:
            steps += revoke_member.steps(
                run, old.name, join.other_hosts, old_host_facts
            )
        if replaces_keys:
            steps.append(join.certificates(replaces_keys=True))
        joining = join.steps(
            f"{old.name} was removed, but {join.name} has not been added; run the same"
            " command again to continue"
        )
        if join.member.address == old.address:
            return [*steps, *joining]
        cleaning = Step(self._cleanup_lines(), self.clean)
        if old_host_facts is None:  # it may be back once the new member has joined
            return [*steps, *joining, cleaning]
        if not self.cleanup_skip_reason(old_host_facts):
            steps.append(ports.remove_all_rules(self.old_run, old.name))
        # Clean up first: a rerun can find the old host only while config.yaml still has
        # its address.
        return [*steps, cleaning, *joining]

    def _cleanup_lines(self) -> list[str]:
        """Return the plan lines for ``clean``."""
        where = f"{self.old.name} ({self.old.address})"
        if self.old_host_facts is None:
            return [
                (
                    f"{where}  if it responds by then: systemctl disable --now etcd,"
                    " and remove its files"
                )
            ]
        return (
            []
            if self.cleanup_skip_reason(self.old_host_facts)
            else clean_host.lines(where, self.old_host_facts)
        )

    def clean(self) -> None:
        """Clean up the old member's host, if it is reachable and safe to change."""
        run = self.old_run
        name = self.old.name
        facts = run.fleet.try_all(read_facts, [name])
        if error := facts.errors.get(name):
            clean_host.warn_not_cleaned(run, f"{name} at {self.old.address}", error)
        elif why := self.cleanup_skip_reason(facts[name]):
            run.ui.warn(f"{name}: {why}; skipping the cleanup of its host")
        else:
            clean_host.clean(run, name, facts[name])


def replace_member(run: Run, old: str, new: str, address: str, ssh: str) -> None:
    """Replace ``old`` with a new member, by default with the same name and address."""
    # config.yaml has already been updated, so at most the new member is left to add.
    if old not in run.names and new in run.names:
        add.add_member(run, new, address, ssh)
        return
    known = run.config.member(old)
    given = member_from_options(
        run.config.cluster,
        new or old,
        address or known.address,
        ssh,
    )
    is_other_host = given.address != known.address
    if is_other_host and (known.peer_address or len(known.own_addresses) > 1):
        raise Refused(
            f"{old} has several addresses in {run.config.path.name}, and a different"
            " host needs its own",
            host=old,
            hint=(
                "enter the new host's addresses there, then:"
                f" `inv replace-member {old}`"
            ),
            kind="several-addresses",
        )
    member = known.model_copy(
        update={
            "name": given.name,
            "address": given.address,
            "ssh": given.ssh or ("" if is_other_host else known.ssh),
            "port": given.port or known.port,
        }
    )
    edit = None
    if member != known:
        edit = edit_config.replace_member(run.config, old, member)
    if run.config.names == [old]:
        raise Refused(
            "it is the only member, so no other member has its data",
            host=old,
            hint=(
                "if it is still running, add the new host first:"
                " `inv add-member NAME ADDRESS`;"
                f" otherwise, {STATUS_HINT}"
            ),
            kind="only-member",
        )
    last_copy.refuse_if_last_copy(run, old)
    new_run = run.with_config(edit.config) if edit else run
    _replace(_plan(new_run, run, known, member, edit))


def _plan(
    run: Run, old_run: Run, old: Member, member: Member, edit: Edit | None
) -> Replacement:
    survey = member_list.survey_cluster(run, member.name)
    run, survey = add.without_pending_members(run, survey, member.name)
    if error := survey.facts.errors.get(member.name):
        if isinstance(error, OtherCluster):
            raise error
        hint = f"to use a different host: `inv replace-member {old.name} ADDRESS`"
        raise HostsFailed([error], hint=hint)
    fact = survey.facts[member.name]
    old_host_facts = old_run.fleet.try_all(read_facts, [old.name]).get(old.name)
    old_identity = (old.name, member_list.peer_url(run.config, old))
    new_identity = (member.name, member_list.peer_url(run.config, member))
    moves_data = any(
        [
            *preflight.host.data_dir_mismatch(run.config, fact),
            # A member whose data is missing keeps serving only until it stops.
            *preflight.data.data_missing(fact),
            *fact.next_start.lost,
        ]
    )
    listed = find_replaced(
        survey.members, old_identity, new_identity, fact, to_other_dir=moves_data
    )
    if listed:
        require_removable(survey, survey.healthy_ids, listed, old.name)
        if old_host_facts:
            _warn_if_unnecessary(run, old, old_host_facts, listed)
    members = tuple(other for other in survey.members if other != listed)
    join = Join.plan(run, member, survey, members, edit)
    if member.address != old.address:
        join.check_old_data()
    if not join.entry.listed:
        staying = [other for other in members if other != join.entry.remove_first]
        preflight.refuse(
            preflight.member_list.at_unknown_addresses(run.config, staying)
        )
        _refuse_if_others_are_down(join, staying)
    return Replacement(old_run, old, listed, old_host_facts, join)


def _warn_if_unnecessary(
    run: Run, old: Member, fact: HostFacts, listed: ClusterMember
) -> None:
    """Warn if there may be a better option than replacing ``old``.

    ``fact`` has the facts of the old member's host.
    """
    view = fact.view
    if fact.next_start.lost or view.is_missing_data:
        return
    if runs_with_quorum(fact, listed):
        run.ui.warn(
            f"{old.name} is healthy, so it is safer to run add-member first and then"
            " remove-member"
        )
    elif fact.has_data and not (fact.is_running or view.needs_new_data):
        run.ui.warn(
            f"{old.name} still has its data, but etcd is not running; starting it may"
            " be enough: `inv start`"
        )


def find_replaced(
    members: Sequence[ClusterMember],
    old: tuple[str, str],
    new: tuple[str, str],
    fact: HostFacts,
    *,
    to_other_dir: bool = False,
) -> ClusterMember | None:
    """Return the list entry of the member to replace, or None if it is already removed.

    If both members have the same name, an interrupted run may already have added the
    new one. An entry at the new URL is assumed to be the new member, unless it is a
    voter that is not serving on the new host or whose data has to move.

    Args:
        old: The name and peer URL of the old member.
        new: The name and peer URL of the new member.
        fact: The facts of the new host.
        to_other_dir: Whether the new member needs a different data directory than the
            one that is in use on that host.
    """
    old_name, old_url = old
    new_name, new_url = new
    is_new_host = new_url == old_url or fact.has_address(HostPort.of(new_url).host)
    for listed in member_list.named(members, old_name, old_url):
        if new_name != old_name or new_url not in listed.peer_urls:
            return listed
        runs_there = runs_with_quorum(fact, listed) and not to_other_dir
        if listed.is_voter and is_new_host and not runs_there:
            return listed
    return None


def _refuse_if_others_are_down(join: Join, members: Sequence[ClusterMember]) -> None:
    """Refuse if another voter is down and this etcd release cannot add a member.

    Such a release would remove the old member and then reject the new one.
    """
    version = join.survey.facts[join.others[0]].running_version
    if not version or not needs_all_voters_to_add_member(version):
        return
    for listed in members:
        if not listed.learner and listed.id not in join.survey.healthy_ids:
            name = listed.name_or_id
            raise Refused(
                f"etcd {version} cannot add a member while another is down: {name}",
                hint=STATUS_HINT,
                kind="other-member-down",
            )


def _replace(plan: Replacement) -> None:
    old = plan.old
    join = plan.join
    run = join.run
    if plan.is_done:
        if not revoked_connections.resume(run):
            run.ui.result(
                f"nothing to do: {join.name} at {join.member.address} is a healthy"
                " voter"
            )
        return
    others = join.survey.views.without([join.name])
    for reason in why_unhealthy.unhealthy_members(others):
        run.ui.warn(f"another member is not healthy: {reason}")
    member_list.warn_unreachable_hosts(run, join.survey.facts)
    client_access.confirm_stray_data(run, [join.survey.facts[join.name]])
    client_access.warn_of_lockouts(run, join.lockouts())
    run.announce_stop([plan.old.name])
    if not plan.keeps_keys:
        revoke_member.warn_of_other_copy(
            run, old.name, plan.old_host_facts, join.other_hosts
        )
    elif run.config.cluster.tls and not join.entry.listed:
        run.ui.warn(
            f"{old.name} keeps its keys because the CA key is not on this machine;"
            f" {revoke_member.ROTATE_CA_HINT}"
        )
    new = f"{join.name} at {join.member.address}"
    cluster = run.config.cluster.name
    question = (
        f"Replace member {old.name} of cluster {cluster} with {new}, which will copy"
        " its data from the other members"
    )
    firewall = ports.check_and_plan(run, join.survey.facts, join.name)
    firewall = firewall.without_unsafe_removals(
        run.config, join.survey.members, plan.listed
    )
    closing = revoked_connections.plan(
        run, join.other_hosts, revokes=not plan.keeps_keys
    )
    execute_plan(
        run,
        [*plan.steps(firewall), Step([], lambda: _report(plan)), closing.step],
        lambda: run.confirm(question + closing.notice, join.survey.facts),
        effects=[ClientImpact.INTERRUPTION, *closing.effects],
    )


def _report(plan: Replacement) -> None:
    old = plan.old
    join = plan.join
    run = join.run
    new = f"{join.name} at {join.member.address}"
    healthy = f"{len(join.others) + 1} of {len(run.names)} members are healthy"
    run.ui.result(f"{new} has replaced {old.name} as a voter: {healthy}")
    revoke_member.warn_of_ignored_crl(run, old.name)
    if join.member.address != old.address:
        run.ui.warn(
            f"clients that use {old.address} must switch to {join.member.address}"
        )
