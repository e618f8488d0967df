"""The add-member task: prepare a host and add it to the cluster as a voter.

config.yaml is updated last, so that the same command completes an interrupted run.
"""

import shlex
from collections.abc import Sequence
from dataclasses import replace

from etcdops.config import edit_config
from etcdops.config.edit_config import Edit
from etcdops.config.load import member_from_options
from etcdops.config.settings import Member
from etcdops.errors import HostsFailed, UsageError
from etcdops.formats.etcd.cluster_health import check_health
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.quorum_and_leader import (
    even_size_warning,
    members_without_quorum,
)
from etcdops.formats.etcd.why_down import STATUS_HINT
from etcdops.remote.cluster import revoke_member, revoked_connections
from etcdops.remote.firewall import ports
from etcdops.remote.runs.client_impact import ClientImpact
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, execute_plan
from etcdops.tasks.deploy import client_access
from etcdops.tasks.members import member_list
from etcdops.tasks.members.join import Join
from etcdops.tasks.members.member_list import ClusterSurvey


def add_member(run: Run, name: str, address: str, ssh: str) -> None:
    """Add a member and promote it to voter, or roll back if that fails."""
    member, edit = _new_member(run, name, address, ssh)
    if run.config.names == [name]:
        raise UsageError(
            f"{name} is the only member in {run.config.path}",
            hint="to start a cluster: `inv deploy`",
        )
    full_run = run.with_config(edit.config) if edit else run
    survey = member_list.survey_cluster(full_run, member.name)
    if error := survey.facts.errors.get(member.name):
        raise HostsFailed([error])
    new_run, survey = without_pending_members(full_run, survey, member.name)
    join = Join.plan(new_run, member, survey, survey.members, edit)
    # replace-member cannot take the address of a member that is in config.yaml.
    new_host = [address, *([f"--ssh={ssh}"] if ssh else [])] if edit else []
    _require_healthy(join, new_host)
    _add(join)


def without_pending_members(
    run: Run, survey: ClusterSurvey, name: str
) -> tuple[Run, ClusterSurvey]:
    """Exclude the members in config.yaml that have not joined yet, except ``name``."""

    def is_listed(member: Member) -> bool:
        identifiers = (member.name, member.peer_endpoint.host)
        return any(member_list.find_any(survey.members, who) for who in identifiers)

    pending = [
        member.name
        for member in run.config.members
        if member.name != name and not is_listed(member)
    ]
    if pending:
        run.ui.line(
            f"skipping members that are not in the cluster yet: {', '.join(pending)}"
        )
    survey = replace(survey, facts=survey.facts.without(pending))
    return run.only([other for other in run.names if other not in pending]), survey


def _add(join: Join) -> None:
    run = join.run
    name = join.name
    voters = len(run.names)
    if join.is_done:
        if not revoked_connections.resume(run):
            run.ui.result(
                f"nothing to do: {name} is already a voter and is in"
                f" {run.config.path.name}"
            )
        return
    if even_warning := even_size_warning(voters):
        run.ui.warn(f"{even_warning}: an odd number is better")
    loss = join.check_old_data()
    client_access.confirm_stray_data(run, [join.survey.facts[name]])
    client_access.confirm_lockouts(run, join.lockouts())
    closing = revoked_connections.plan(
        run, join.other_hosts, revokes=join.has_keys_of_former_member
    )
    result = (
        f"{name} is a voter and is in {run.config.path.name}; {voters} members are"
        " healthy"
    )
    execute_plan(
        run,
        [*_steps(join), Step([], lambda: run.ui.result(result)), closing.step],
        lambda: _confirm(join, loss),
        effects=[ClientImpact.INTERRUPTION, *closing.effects],
    )


def _steps(join: Join) -> list[Step]:
    replaces_keys = join.has_keys_of_former_member
    revoking = []
    if replaces_keys:
        revoking = revoke_member.steps(join.run, join.name, join.other_hosts)
    firewall = ports.check_and_plan(join.run, join.survey.facts, join.name)
    return [
        firewall.add,
        *revoking,
        join.certificates(replaces_keys=replaces_keys),
        join.download(),
        *join.steps(f"the cluster is unchanged; {join.name} was not added"),
        firewall.without_unsafe_removals(
            join.run.config, join.survey.members, None
        ).remove,
    ]


def _confirm(join: Join, loss: str) -> None:
    """Ask before discarding a manually added member or old data.

    Otherwise, report if this run continues an earlier one. ``loss`` describes the
    writes that exist only on the new member's host, and is empty if there are none.
    """
    name = join.name
    entry = join.entry
    question = ""
    if entry.misconfiguration and entry.remove_first:
        question = (
            f"Remove member {entry.remove_first.id:x} ({entry.misconfiguration}) and"
            f" add {name} correctly"
        )
    elif entry.clean_first and join.survey.facts[name].view.has_quorum:
        question = (
            f"{name} is still serving in the cluster from before a restore or"
            " recovery: stop it and set its data aside, including everything clients"
            " have written to it since"
        )
    elif loss:
        question = f"{loss}: set that data aside"
    elif entry.listed or entry.remove_first:
        join.run.ui.line(f"an earlier run started adding {name}; continuing from there")
    if question:
        join.run.confirm(question, join.survey.facts)


def _new_member(
    run: Run, name: str, address: str, ssh: str
) -> tuple[Member, Edit | None]:
    """Return the new member and the edit that adds it to config.yaml.

    The edit is None if the member is already there.
    """
    if name not in run.config.names:
        if not address:
            raise UsageError(
                f"the address of {name} is missing",
                hint=f"`inv add-member {shlex.quote(name)} ADDRESS`",
            )
        if all(member.peer_address for member in run.config.members):
            raise UsageError(
                f"the other members have a peer_address, so {name} needs one too",
                hint=(
                    f"add {name} to {run.config.path.name} with both addresses, then:"
                    f" `inv add-member {name}`"
                ),
            )
        member = member_from_options(run.config.cluster, name, address, ssh)
        return member, edit_config.add_member(run.config, member)
    known = run.config.member(name)
    given = member_from_options(run.config.cluster, name, address or known.address, ssh)
    is_same_sshd = given.ssh in ("", known.ssh) and given.port in (0, known.port)
    if given.address != known.address or not is_same_sshd:
        raise UsageError(
            f"{name} is already in {run.config.path}, at {known.address}",
            hint=(
                "choose a different name; or, if its host has a new address:"
                f" `inv move-member {name} ADDRESS`; if it is lost:"
                f" `inv replace-member {name} ADDRESS`"
            ),
        )
    return known, None


def _require_healthy(join: Join, new_host: Sequence[str]) -> None:
    """Raise ``Refused`` unless all existing members are healthy, ignoring NOSPACE.

    etcd itself refuses to add a member while another is down. A lost member has to be
    replaced instead; ``new_host`` holds the arguments that select the host for that.
    """
    own_ids = {
        listed.id for listed in (join.entry.listed, join.entry.remove_first) if listed
    }

    def without_new(view: View) -> View:
        members = tuple(
            member for member in view.members or () if member.id not in own_ids
        )
        return replace(view.without_nospace(), members=members or None)

    views = join.survey.views.without([join.name])
    old = [name for name in join.run.names if name != join.name]
    health = check_health(old, views.map(without_new))
    if not health:
        lost = members_without_quorum(views)
        replacing = [
            f"if {name} is lost: `inv replace-member {shlex.join([name, *new_host])}`"
            for name in lost
        ]
        raise health.refusal(
            "a member can only be added to a healthy cluster",
            hint="; ".join([STATUS_HINT, *replacing]),
        )
