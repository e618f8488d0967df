"""Look at the member list and all hosts, change the list with etcdctl, and wait until
all members know the change.

A command may fail and still have taken effect (a timeout, a leader that has just died).
So the member list alone decides whether a change was made.
"""

from __future__ import annotations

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

# etcd refuses a change until its members have been connected for 5 s
RETRY_TIMEOUT = 15.0
CONNECTION_LOST = "connection lost"
TRANSIENT_ERRORS = f"{CONNECTION_LOST}|{messages.UNCERTAIN}|{messages.IS_NOT_READY}"
RETRY_HINT = "`inv status`; then run the same command again"

Members = tuple[ClusterMember, ...]


@dataclass(frozen=True)
class ClusterSurvey:
    """``members``: the member list, from the member that has applied most."""

    facts: HostResults[HostFacts]
    members: Members

    @property
    def views(self) -> Views:
        return self.facts.map(lambda fact: fact.view)

    @property
    def healthy_ids(self) -> set[int]:
        return healthy_ids(self.views)

    def others(self, name: str) -> list[str]:
        """The members that have a quorum, without ``name``. The leader is the first."""
        names = [
            other
            for other, fact in self.facts.items()
            if fact.view.has_quorum and other != name
        ]
        return sorted(names, key=lambda other: not self.facts[other].view.is_leader)


def healthy_ids(views: Views) -> set[int]:
    """The ids of the members that have a quorum, even if an alarm is raised."""
    return {
        view.status.member_id
        for view in views.values()
        if view.has_quorum and view.status
    }


def peer_url(config: Config, member: Member) -> str:
    return member.peer_endpoint.url("https" if config.cluster.tls else "http")


def pki_mismatches(run: Run, member: Member, facts: Facts) -> list[Refused]:
    """What is wrong between pki.dir, which has the files of ``member``, and the
    hosts."""
    if not run.config.cluster.tls:
        return []
    pki = run.keystore.member_files(member, run.now())
    return [
        reason
        for fact in facts.values()
        for reason in preflight.trusted_cas.pki_mismatch(fact, pki)
    ]


def addresses(member: ClusterMember) -> set[str]:
    """The hosts in the peer URLs."""
    return {urlsplit(url).hostname or "" for url in member.peer_urls}


def named(members: Sequence[ClusterMember], name: str, url: str) -> list[ClusterMember]:
    """The members with this name, and those at this URL that have no name because they
    have never started."""
    by_name = [member for member in members if member.name == name]
    by_url = [
        member for member in members if not member.name and url in member.peer_urls
    ]
    return by_name + by_url


def find(
    config: Config, members: Sequence[ClusterMember], name: str
) -> ClusterMember | None:
    """Find a member of config.yaml in the member list."""
    url = peer_url(config, config.member(name))
    return next(iter(named(members, name, url)), None)


def find_any(members: Sequence[ClusterMember], who: str) -> ClusterMember | None:
    """Find a member by its name, its id in hexadecimal, or its address."""
    for member in members:
        ids = (f"{member.id:x}", f"{member.id:016x}")
        if who in (member.name, *ids, *addresses(member)):
            return member
    return None


def survey_cluster(run: Run, changed: str) -> ClusterSurvey:
    """Look at every host. ``changed``: the member that comes or goes.

    ``Refused`` if no other member has a quorum, if a host belongs to another cluster or
    has an unfinished restore, or if the alarm CORRUPT is raised and the other members
    hold different data.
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
            f"no other member can commit, so the membership cannot change: {health}",
            hint=(
                "`inv status`; if most members are lost for good, with any writes that"
                " only they had: `inv recover`"
            ),
            kind="no-quorum",
        )
    if quorum_and_leader.is_corrupt(views):
        _check_same_data(run, changed)
    # a new member would lack the CAs and names that somebody has added on the others
    if any(fact.ca_files for fact in facts.values()):
        manual_changes = host_changes.find_unmanaged_files(run, facts)
        needed = [
            manual_change for manual_change in manual_changes if manual_change.locks_out
        ]
        host_changes.warn_of_drift(run, {}, needed)
    return survey


def listed(views: Views) -> Members:
    """The member list, from the member that has applied most; () if none has a
    quorum."""
    newest = max(
        (view for view in views.values() if view.has_quorum and view.members),
        key=lambda view: view.status.applied if view.status else 0,
        default=View(),
    )
    return newest.members or ()


def _check_same_data(run: Run, changed: str) -> None:
    """``Refused`` unless a majority of the other members holds the same data: a new
    member copies it."""
    revision, by_member = compare_data.collect(run)
    rest = compare_data.compare(by_member.without([changed]), revision)
    if rest.bad or len(rest.good) < quorum(len(run.names)):
        why = rest.reason or "too few gave a hash of their data"
        message = (
            f"the alarm CORRUPT is raised; of the members other than {changed}, {why}"
        )
        raise Refused(message, hint=compare_data.DIFFERS_HINT, kind="data-differs")
    if changed in compare_data.compare(by_member, revision).bad:
        raise Refused(
            "the alarm CORRUPT is raised, and this member serves other data than"
            f" {', '.join(rest.good)}",
            host=changed,
            hint="on its host: `systemctl stop etcd`; then run the same command again",
            kind="corrupt-alarm",
        )
    run.ui.warn(
        "the alarm CORRUPT stays; compare the members: `inv check-data`; if there is"
        " no difference: `inv etcdctl alarm disarm`"
    )


def change(
    run: Run,
    names: Sequence[str],
    args: Sequence[str],
    is_done: Callable[[Members], object],
    error: str,
) -> Members:
    """Run `etcdctl member WORDS` through one of ``names`` until the member list
    ``is_done``; return that list.

    Temporary errors are retried. ``error`` begins the error message, as in "does not
    remove etcd03".
    """
    via = names[0]
    message = ""
    deadline = time.monotonic() + RETRY_TIMEOUT
    with run.ui.line_after(health_gate.MESSAGE_DELAY, f"waiting: {via} {error} yet"):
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
                why = message or "its list of members does not show it yet"
                raise HostError(f"{error}: {why}", host=via, hint=RETRY_HINT)
            # etcd forwards a promotion to the leader without the login
            leaders = [name for name in lists if views[name].is_leader]
            via = next(iter([*leaders, *lists]), via)
            message = run_command(run, via, args)
            time.sleep(health_gate.POLL_INTERVAL)


def run_command(run: Run, via: str, args: Sequence[str]) -> str:
    """Run `etcdctl member WORDS` on one host, and return its error message, or ''."""
    results = run.fleet.try_all(lambda host: etcdctl(host, "member", *args), [via])
    for failure in results.errors.values():
        if isinstance(failure, EtcdctlFailed):
            return failure.why
        return f"{CONNECTION_LOST}: {failure.message}"
    return ""


def has_url(id_: int, url: str, members: Members) -> bool:
    return any(member.id == id_ and member.peer_urls == (url,) for member in members)


def set_peer_url(run: Run, names: Sequence[str], id_: int, url: str, name: str) -> None:
    """Change the URL at which the others reach the member ``name``, or ``id_``."""
    args = ("update", f"{id_:x}", f"--peer-urls={url}")
    is_set = partial(has_url, id_, url)
    change(run, names, args, is_set, f"does not take {url} for {name}")


def removal(run: Run, names: Sequence[str], member: ClusterMember, name: str) -> Step:
    """Remove ``member`` through the members ``names``, and wait until they are healthy
    without it."""
    id_ = f"{member.id:x}"

    def is_removed(members: Members) -> bool:
        return all(other.id != member.id for other in members)

    def remove() -> None:
        run.ui.step(f"Remove {name} ({id_}) from the cluster")
        change(run, names, ("remove", id_), is_removed, f"does not remove {name}")
        wait_until_known(run, names, is_removed, f"{name} has left")

    return Step([f"{names[0]}  etcdctl member remove {id_}"], remove)


def wait_until_known(
    run: Run, names: Sequence[str], is_done: Callable[[Members], object], what: str
) -> None:
    """Wait until these members are healthy, and each has a member list that
    ``is_done``. Alarms do not matter."""
    run.ui.step("Check the cluster")

    def blockers(views: Views) -> Sequence[Reason]:
        reasons = [
            *why_unhealthy.unhealthy_members(views),
            *cluster_health.leader_problems(views),
        ]
        known = [is_done(view.members or ()) for view in views.values()]
        if not all(known):
            reasons.append(Reason(f"not every member knows that {what}"))
        return reasons

    health_gate.wait_until(
        run,
        lambda: run.fleet.try_all(health_gate.query_ignoring_alarms, names),
        blockers,
    )


def warn_unreachable_hosts(run: Run, facts: HostResults[HostFacts]) -> None:
    """Say what these hosts need when they are back: the new list of members, and the
    revocation list."""
    for name, error in facts.errors.items():
        run.ui.warn(
            f"{name} does not answer ({error.message}); when it does: `inv deploy`"
        )


def leadership_transfer(run: Run, name: str, *, leads: bool) -> Step:
    """If ``name`` is the leader, move the lead to another voter, which is faster than
    an election. ``leads``: whether it is the leader so far."""

    def hand_over() -> None:
        views = query_members(run)
        if quorum_and_leader.find_leader(views) == name:
            successor = leader.successor(views, name)
            run.ui.step(f"Hand the lead to {successor}")
            leader.hand_over(run, views, successor)

    line = f"{name}  etcdctl move-leader: another voter leads"
    return Step([line] if leads else [], hand_over)


def change_hosts(
    run: Run,
    title: str,
    changes: Callable[[], Changes],
    facts: Mapping[str, HostFacts] = {},
) -> Step:
    """Send ``changes`` to their hosts, as ``host_changes.push``.

    When the step is done, they are asked for again: earlier steps make certificates,
    and change the revocation list.
    """

    def push() -> None:
        current_changes = changes()
        run.ui.changes(title, current_changes)
        host_changes.push(run, current_changes, facts)

    return Step(host_lines(changes()), push)


def propagation_steps(
    run: Run, others: Facts, edit: Edit | None, edited: str
) -> list[Step]:
    """Write the new list of members to the hosts ``others``, and at last to
    config.yaml.

    ``edited`` says what changes there.
    """
    title = "Write the new list of members to"
    steps = [change_hosts(run, title, lambda: initial_cluster_changes(run, others))]
    if edit:
        steps.append(Step([f"here  {edit.path.name}: {edited}"], edit.write))
    return [*steps, Step([], partial(_warn_stale_addresses, run))]


def _warn_stale_addresses(run: Run) -> None:
    if names := application.with_stale_endpoints(run.config, run.keystore):
        run.ui.warn(
            f"{', '.join(names)}: the members' addresses have changed; to write the"
            " new ones, which you then copy to the application's host:"
            f" `inv client.add {names[0]}`"
        )


def initial_cluster_changes(run: Run, others: Facts) -> Changes:
    """etcd.conf with the new initial-cluster, for all hosts but that of the member that
    comes or goes.

    etcd reads this list only at the first start of a member, so no restart is needed.
    From the first removal on, the file also names the revocation list, and etcd would
    refuse everybody without that. If deploy would change more in etcd.conf, the change
    is left to deploy.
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
            new = Change(File(paths.CONF, conf), "the new list of members")
            changes[name] = [*revoked, new]
    return changes
