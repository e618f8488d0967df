"""Read and change the member list, and wait for all members to see a change.

An etcdctl command can fail and still take effect, for example after a timeout or the
loss of the leader. So only the member list determines whether a change was applied.
"""

import re
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from urllib.parse import urlsplit

from etcdops import paths
from etcdops.config.edit_config import Edit
from etcdops.config.settings import Config, Member
from etcdops.errors import HostError, Reason, Refused
from etcdops.formats.etcd import (
    cluster_health,
    messages,
    quorum_and_leader,
    why_unhealthy,
)
from etcdops.formats.etcd.cluster_health import check_health
from etcdops.formats.etcd.etcdctl_output import ClusterMember, View
from etcdops.formats.etcd.quorum_and_leader import Views, quorum
from etcdops.formats.etcd.why_down import STATUS_HINT
from etcdops.host_results import HostResults
from etcdops.remote.cluster import compare_data, health_gate, host_changes, leader
from etcdops.remote.cluster.host_changes import Changes
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.hosts import desired, preflight
from etcdops.remote.hosts.facts import (
    Facts,
    HostFacts,
    differing_keys,
    read_facts,
    views_of,
)
from etcdops.remote.hosts.resources import Change, File, diff
from etcdops.remote.hosts.run_etcdctl import EtcdctlFailed, etcdctl
from etcdops.remote.hosts.script_report import parse_conf
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, host_lines
from etcdops.tasks.clients import application

# etcd rejects membership changes until the members have been connected for 5 s.
RETRY_TIMEOUT = 15.0
CONNECTION_LOST = "connection lost"
TRANSIENT_ERRORS = f"{CONNECTION_LOST}|{messages.UNCERTAIN}|{messages.IS_NOT_READY}"
RETRY_HINT = "`inv status`; then run the same command again"

Members = tuple[ClusterMember, ...]


@dataclass(frozen=True)
class ClusterSurvey:
    """The facts of all hosts, and the member list from the most up-to-date member."""

    facts: HostResults[HostFacts]
    members: Members

    @property
    def views(self) -> Views:
        return self.facts.map(lambda fact: fact.view)

    @property
    def healthy_ids(self) -> set[int]:
        return healthy_ids(self.views)

    def others(self, name: str) -> list[str]:
        """Return the members other than ``name`` that have a quorum, leader first."""
        names = [
            other
            for other, fact in self.facts.items()
            if fact.view.has_quorum and other != name
        ]
        return sorted(names, key=lambda other: not self.facts[other].view.is_leader)

    def remaining_without(self, member: ClusterMember, name: str) -> list[str]:
        """Return ``others(name)``, except for any host on which ``member`` runs.

        When a member is renamed, the survey already lists its host under the new name.
        """
        return [
            other
            for other in self.others(name)
            if not (status := self.facts[other].view.status)
            or status.member_id != member.id
        ]


def healthy_ids(views: Views) -> set[int]:
    """Return the IDs of the members that have a quorum, regardless of alarms."""
    return {
        view.status.member_id
        for view in views.values()
        if view.has_quorum and view.status
    }


def peer_url(config: Config, member: Member) -> str:
    return member.peer_endpoint.url("https" if config.cluster.tls else "http")


def pki_mismatches(run: Run, member: Member, facts: Facts) -> list[Refused]:
    """Return a refusal for each mismatch between pki.dir and the hosts' CAs.

    The comparison uses the files that ``member`` would receive.
    """
    if not run.config.cluster.tls:
        return []
    pki = run.keystore.member_files(member, run.now())
    return [
        reason
        for fact in facts.values()
        for reason in preflight.trusted_cas.pki_mismatch(fact, pki)
    ]


def addresses(member: ClusterMember) -> set[str]:
    """Return the host parts of the member's peer URLs."""
    return {urlsplit(url).hostname or "" for url in member.peer_urls}


def named(members: Sequence[ClusterMember], name: str, url: str) -> list[ClusterMember]:
    """Return the members with this name, then any unnamed members at this URL.

    A member has no name until it first starts.
    """
    by_name = [member for member in members if member.name == name]
    by_url = [
        member for member in members if not member.name and url in member.peer_urls
    ]
    return by_name + by_url


def find(
    config: Config, members: Sequence[ClusterMember], name: str
) -> ClusterMember | None:
    """Find the member list entry for a member in config.yaml."""
    url = peer_url(config, config.member(name))
    return next(iter(named(members, name, url)), None)


def find_any(members: Sequence[ClusterMember], who: str) -> ClusterMember | None:
    """Find a member by name, hexadecimal ID or address."""
    for member in members:
        ids = (f"{member.id:x}", f"{member.id:016x}")
        if who in (member.name, *ids, *addresses(member)):
            return member
    return None


def survey_cluster(run: Run, changed: str) -> ClusterSurvey:
    """Inspect every host before the member ``changed`` is added or removed.

    Raise ``Refused`` if no other member has a quorum, if a host belongs to a different
    cluster or has an unfinished restore, or if a CORRUPT alarm is active and the
    members' data differs.
    """
    run.announce_inspection()
    facts = run.fleet.try_all(read_facts)
    older = {*preflight.member_list.hosts_in_old_cluster(facts)} - {changed}
    facts = facts.without(older)
    others = facts.without([changed])
    preflight.refuse_other_members(run.config, others)
    preflight.refuse_hosts(facts, preflight.host.interrupted_restore)
    if preflight.split_brain.detect_split(others):
        preflight.refuse(preflight.split_brain.separate_clusters(facts))
    views = views_of(others)
    survey = ClusterSurvey(facts, listed(views))
    if not survey.members:
        health = check_health(run.config.names, survey.views)
        raise Refused(
            "cannot change the membership, because no other member has a quorum",
            details=health.reasons,
            hint=STATUS_HINT,
            kind="no-quorum",
        )
    if quorum_and_leader.is_corrupt(views):
        _check_same_data(run, changed)
    # A new member would not get the CAs and names that were added manually on the other
    # hosts.
    if any(fact.ca_files for fact in facts.values()):
        manual_changes = host_changes.find_unmanaged_files(run, facts)
        needed = [
            manual_change for manual_change in manual_changes if manual_change.locks_out
        ]
        host_changes.warn_of_drift(run, {}, needed)
    return survey


def listed(views: Views) -> Members:
    """Return the member list from the member with the highest applied index.

    The list is empty if no member has a quorum.
    """
    newest = max(
        (view for view in views.values() if view.has_quorum and view.members),
        key=lambda view: view.status.applied if view.status else 0,
        default=View(),
    )
    return newest.members or ()


def _check_same_data(run: Run, changed: str) -> None:
    """Raise ``Refused`` unless the other members agree on the data and form a quorum.

    A new member copies its data from one of them. Also refuse if ``changed`` is still
    serving different data.
    """
    revision, by_member = compare_data.collect(run)
    rest = compare_data.compare(by_member.without([changed]), revision)
    if rest.bad or len(rest.good) < quorum(len(run.names)):
        why = rest.reason or "too few returned a hash of their data"
        message = f"a CORRUPT alarm is active, and even without {changed}, {why}"
        raise Refused(message, hint=compare_data.DIFFERS_HINT, kind="data-differs")
    if changed in compare_data.compare(by_member, revision).bad:
        raise Refused(
            "a CORRUPT alarm is active, and this member's data differs from the data"
            f" on {', '.join(rest.good)}",
            host=changed,
            hint="on its host: `systemctl stop etcd`; then run the same command again",
            kind="corrupt-alarm",
        )
    run.ui.warn(
        "the CORRUPT alarm will remain active; compare the members: `inv check-data`;"
        " if there is no difference: `inv etcdctl alarm disarm`"
    )


def change(
    run: Run,
    names: Sequence[str],
    args: Sequence[str],
    is_done: Callable[[Members], object],
    error: str,
) -> Members:
    """Run ``etcdctl member ARGS`` until the member list shows the change.

    Retry transient errors, and return the updated member list.

    Args:
        names: The members that may run the command.
        is_done: Returns whether a member list shows the change.
        error: The start of the error message, such as "could not remove etcd03".
    """
    via = names[0]
    message = ""
    rejections = 0
    is_retry = False
    deadline = time.monotonic() + RETRY_TIMEOUT
    waiting = "waiting until etcd is ready for this change"
    with run.ui.line_after(health_gate.MESSAGE_DELAY, waiting):
        while True:
            views = query_members(run, names)
            lists = {
                name: view.members
                for name, view in views.items()
                if view.has_quorum and view.members
            }
            for members in lists.values():
                if is_done(members):
                    return members
            is_final = message and not re.search(TRANSIENT_ERRORS, message)
            if is_final or time.monotonic() >= deadline:
                why = message or "the member list does not show the change yet"
                raise HostError(f"{error}: {why}", host=via, hint=RETRY_HINT)
            # Prefer the leader, because a follower forwards a promotion without the
            # credentials. But a member can regard a reconnected peer as inactive
            # indefinitely (etcd issue 14523), so ask the next one after that rejection.
            in_order = sorted(lists, key=lambda name: not views[name].is_leader)
            via = in_order[rejections % len(in_order)] if in_order else via
            message = run_command(run, via, args)
            rejections += messages.PEERS_INACTIVE in message
            if message or is_retry:
                time.sleep(health_gate.POLL_INTERVAL)
            is_retry = True


def run_command(run: Run, via: str, args: Sequence[str]) -> str:
    """Run ``etcdctl member ARGS`` on one host and return its error message, or ''."""
    results = run.fleet.try_all(lambda host: etcdctl(host, "member", *args), [via])
    for failure in results.errors.values():
        if isinstance(failure, EtcdctlFailed):
            return failure.why
        return f"{CONNECTION_LOST}: {failure.message}"
    return ""


def has_url(id_: int, url: str, members: Members) -> bool:
    return any(member.id == id_ and member.peer_urls == (url,) for member in members)


def set_peer_url(run: Run, names: Sequence[str], id_: int, url: str, name: str) -> None:
    """Set the peer URL of the member ``id_``, which messages call ``name``."""
    args = ("update", f"{id_:x}", f"--peer-urls={url}")
    is_set = partial(has_url, id_, url)
    change(run, names, args, is_set, f"could not set the peer URL of {name} to {url}")


def removal(run: Run, names: Sequence[str], member: ClusterMember, name: str) -> Step:
    """Return the step that removes ``member`` from the member list.

    The step runs etcdctl on one of ``names``, and waits until they are all healthy.
    """
    id_ = f"{member.id:x}"

    def is_removed(members: Members) -> bool:
        return all(other.id != member.id for other in members)

    def remove() -> None:
        run.ui.step(f"Remove {name} ({id_}) from the cluster")
        change(run, names, ("remove", id_), is_removed, f"could not remove {name}")
        wait_until_known(run, names, is_removed, f"{name} has left")

    return Step([f"{names[0]}  etcdctl member remove {id_}"], remove)


def wait_until_known(
    run: Run, names: Sequence[str], is_done: Callable[[Members], object], what: str
) -> None:
    """Wait until these members are healthy and their member lists satisfy ``is_done``.

    Alarms are ignored. ``what`` is a clause that describes the change, for messages.
    """
    run.ui.step("Check the cluster")

    def blockers(views: Views) -> Sequence[Reason]:
        reasons = [
            *why_unhealthy.unhealthy_members(views),
            *cluster_health.leader_problems(views),
        ]
        known = [is_done(view.members or ()) for view in views.values()]
        if not all(known):
            reasons.append(Reason(f"not all members know yet that {what}"))
        return reasons

    health_gate.wait_until(
        run,
        lambda: run.fleet.try_all(health_gate.query_ignoring_alarms, names),
        blockers,
    )


def warn_unreachable_hosts(run: Run, facts: HostResults[HostFacts]) -> None:
    """Warn that unreachable hosts need a deploy when they come back.

    They miss the new member list and revocation list.
    """
    for name, error in facts.errors.items():
        run.ui.warn(
            f"{name} is not responding ({error.message}); when it is back: `inv deploy`"
        )


def leadership_transfer(run: Run, name: str, *, leads: bool) -> Step:
    """Return the step that transfers leadership if ``name`` is the leader.

    A transfer is faster than an election. ``leads`` is whether it is the leader at
    planning time, and only affects the plan line.
    """

    def hand_over() -> None:
        views = query_members(run)
        if quorum_and_leader.find_leader(views) == name:
            successor = leader.successor(views, name)
            run.ui.step(f"Transfer leadership to {successor}")
            leader.hand_over(run, views, successor)

    line = f"{name}  etcdctl move-leader: transfer leadership to another voter"
    return Step([line] if leads else [], hand_over)


def change_hosts(
    run: Run,
    title: str,
    changes: Callable[[], Changes],
    facts: Mapping[str, HostFacts] = {},
) -> Step:
    """Return the step that applies ``changes`` with ``host_changes.push``.

    ``changes`` is called again when the step runs, because earlier steps may issue
    certificates or update the revocation list.
    """

    def push() -> None:
        current_changes = changes()
        run.ui.changes(title, current_changes)
        host_changes.push(run, current_changes, facts)

    return Step(host_lines(changes()), push)


def propagation_steps(
    run: Run, others: Facts, edit: Edit | None, edited: str
) -> list[Step]:
    """Return the steps that write the new member list to ``others``, then config.yaml.

    ``edited`` describes the change to config.yaml in the plan.
    """
    title = "Write the new member list to"
    steps = [change_hosts(run, title, lambda: initial_cluster_changes(run, others))]
    if edit:
        line = f"here  {edit.path.name}: {edited}"
        steps.append(Step([line], lambda: run.sync.write_config(edit)))
    return [
        *steps,
        Step([], partial(_warn_stale_addresses, run)),
        # The task's own run does not know a new member or address.
        Step([], partial(run.resume_dependents, is_final=True)),
    ]


def _warn_stale_addresses(run: Run) -> None:
    if names := application.with_stale_endpoints(run.config, run.keystore):
        commands = "; and ".join(f"`inv client.add {name}`" for name in names)
        run.ui.warn(
            f"{', '.join(names)}: the members' addresses have changed; to update the"
            f" files, which you then copy to the application's host: {commands}"
        )


def initial_cluster_changes(run: Run, others: Facts) -> Changes:
    """Return the changes that update initial-cluster in etcd.conf on ``others``.

    etcd reads that setting only when a member first starts, so no restart is needed.
    After the first removal, etcd.conf also refers to the revocation list. That file is
    sent along, because etcd would reject every connection if it were missing.

    A host whose etcd.conf differs in any other setting is left for deploy to update.
    """
    others = {name: fact for name, fact in others.items() if fact.conf}
    changes = {}
    for name, want in host_changes.desired_states(run, others).items():
        conf = desired.etcd_conf(want)
        different = differing_keys(want.facts.conf, parse_conf(conf.decode()))
        expected = {"ETCD_INITIAL_CLUSTER", *desired.REVOCATION_SETTINGS}
        if different and expected.issuperset(different):
            listed = desired.revocation_list(want)
            revoked = diff([File(paths.REVOKED, listed)], want.facts) if listed else []
            new = Change(File(paths.CONF, conf), "the new member list")
            changes[name] = [*revoked, new]
    return changes
