"""Join a member to a running cluster, for add-member and replace-member.

The new member joins as a learner, so it does not count toward the quorum until it has
caught up. If anything fails before it is promoted, the learner is removed and its host
is cleaned up.
"""

import re
import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial
from urllib.parse import urlsplit

from etcdops import host_scripts, paths
from etcdops.config.edit_config import Edit
from etcdops.config.settings import Member
from etcdops.errors import HostError, HostsFailed, OpsError, cause
from etcdops.formats.etcd import messages
from etcdops.formats.etcd.credentials import Credentials
from etcdops.formats.etcd.etcdctl_output import ClusterMember, EndpointStatus
from etcdops.formats.etcd.known_bugs import known_bugs
from etcdops.recovery.lost_writes import last_copy
from etcdops.remote.cluster import (
    certificates,
    health_gate,
    host_changes,
    revoke_member,
)
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.cluster.service import control_members
from etcdops.remote.firewall import ports
from etcdops.remote.hosts import desired, preflight, tls_stage
from etcdops.remote.hosts.facts import Facts, HostFacts, read_output_and_facts
from etcdops.remote.hosts.resources import Change, Enabled, diff
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, plan_lines, run_steps
from etcdops.remote.ssh import Host, timeout_for_size
from etcdops.tasks.backup.schedule import schedule
from etcdops.tasks.deploy import client_access
from etcdops.tasks.deploy.access_changes import AccessChange
from etcdops.tasks.members import clean_host, member_list
from etcdops.tasks.members.join_state import JoinState, find_join_state, runs_as
from etcdops.tasks.members.member_list import TRANSIENT_ERRORS, ClusterSurvey, Members
from etcdops.tolerated import tolerate

# Seconds to wait for a learner that makes progress but never catches up. An allowance
# for the size of the database is added.
MAX_SYNC_TIME = 6 * 3600.0
# Seconds to wait for the learner to open its ports. If etcdctl finds one closed, it
# waits a second before it tries again.
LISTEN_TIMEOUT = 2
# If the learner's etcd exits, systemd restarts it.
RESTART_TIMEOUT = 20  # seconds to wait for a restart
MAX_STARTS = 3  # after this many exits, wait only a second
# etcd promotes a learner only if it has this fraction of the leader's entries.
IN_SYNC_RATIO = 0.9


@dataclass(frozen=True)
class Join:
    """The plan for making ``member`` a voter."""

    run: Run  # its config includes the new member
    member: Member
    survey: ClusterSurvey
    entry: JoinState
    token: str
    edit: Edit | None  # None if the member is already in config.yaml

    @classmethod
    def plan(
        cls,
        run: Run,
        member: Member,
        survey: ClusterSurvey,
        members: Members,
        edit: Edit | None,
    ) -> Join:
        """Plan the join, or raise ``Refused`` with all reasons against it.

        ``members`` is the member list, excluding any member that will be removed first.
        """
        name = member.name
        token = host_changes.find_token(run.config, survey.facts.without([name]))
        reasons = preflight.for_new_member(
            run.config, name, survey.facts, {listed.id for listed in members}, token
        )
        preflight.refuse(
            [*reasons, *member_list.pki_mismatches(run, member, survey.facts)]
        )
        wanted = host_changes.desired_states(run, survey.facts, token)
        preflight.refuse(client_access.unworkable_settings(wanted))
        entry = find_join_state(run.config, members, member, survey.facts[name])
        return cls(run, member, survey, entry, token, edit)

    @property
    def name(self) -> str:
        return self.member.name

    @property
    def others(self) -> list[str]:
        return self.survey.others(self.name)

    @property
    def other_hosts(self) -> Facts:
        return self.survey.facts.without([self.name])

    @property
    def url(self) -> str:
        return member_list.peer_url(self.run.config, self.member)

    @property
    def is_done(self) -> bool:
        return self.entry.is_voter and not (
            self.changes()
            or member_list.initial_cluster_changes(self.run, self.other_hosts)
            or self.edit
        )

    @property
    def has_keys_of_former_member(self) -> bool:
        """Whether pki.dir has unrevoked certificates of a former member with this name.

        An interrupted run may also have left certificates for this host. Those are safe
        to reuse, and are recognized by the other hosts not knowing the name.
        """
        if not self.run.config.cluster.tls or self.entry.listed:
            return False
        keystore = self.run.keystore
        leaves = keystore.requests([self.member])
        items = keystore.update(self.run.now(), leaves, dry_run=True)
        was_member = any(
            self.name in dict(fact.initial_members)
            for fact in self.other_hosts.values()
        )
        return (
            (was_member or any(item.action == "renew" for item in items))
            and revoke_member.has_keys(self.run, self.name)
            and revoke_member.can_issue(self.run)
        )

    def lockouts(self) -> list[AccessChange]:
        """Return the new member's restrictions that the other members do not have."""
        if self.entry.is_voter:  # it keeps its settings
            return []
        others = host_changes.desired_states(self.run, self.other_hosts, self.token)
        lockouts = client_access.find_lockouts(self.run, others)
        # The other hosts keep listening on their addresses.
        return [reason for reason in lockouts if not reason.host]

    def check_old_data(self) -> str:
        """Refuse if the join would set aside the only copy of some writes.

        If the data predates a restore and has writes that no backup has, return a
        description of that loss instead. Otherwise return ''.
        """
        is_set_aside = self.entry.clean_first and self.survey.facts[self.name].has_data
        return (
            last_copy.refuse_if_last_copy(self.run, self.name) if is_set_aside else ""
        )

    def changes(self) -> Sequence[Change]:
        """Return the changes that the host needs before etcd starts.

        A member that is already a voter only needs its identity file.
        """
        fact = self.survey.facts[self.name]
        if self.entry.is_voter:
            return self._identity_changes(fact)
        fact = clean_host.facts_after(fact) if self.entry.clean_first else fact
        steps = (desired.install, desired.distribute, desired.configure)
        return diff(desired.resources(self._desired(fact), *steps), fact)

    def _desired(self, fact: HostFacts) -> desired.DesiredHost:
        facts = {**self.other_hosts, self.name: fact}
        wanted = host_changes.desired_states(self.run, facts, self.token)
        stage = tls_stage.for_new_member(
            self.other_hosts.values(), self.run.config.cluster.tls
        )
        # A new member does not start unless its initial-cluster has the same URLs as
        # the member list.
        schemes = {
            listed.name: urlsplit(listed.peer_urls[0]).scheme
            for listed in self.survey.members
            if listed.peer_urls and listed.name != self.name
        }
        want = wanted[self.name]
        return replace(want, joining=True, stage=stage, peer_schemes=schemes)

    def certificates(self, *, replaces_keys: bool) -> Step:
        """Return the step that issues the member's certificates.

        Pass ``replaces_keys`` if an earlier step removes the certificates that pki.dir
        has for this name.
        """
        return certificates.step(
            self.run.only([self.name]),
            self.survey.facts,
            without=[self.name] if replaces_keys else [],
        )

    def download(self) -> Step:
        """Return the step that downloads the etcd release.

        The download can fail, so it must precede any change to the cluster. A dry run
        raises the errors that can be detected without downloading.
        """

        def fetch() -> None:
            changes = {self.name: self.changes()}
            host_changes.fetch_archives(self.run, self.survey.facts, changes)

        if self.run.dry_run:
            fetch()
        return Step([], fetch)

    def steps(self, rollback_message: str) -> list[Step]:
        """Return the steps that make the member a voter and update the configuration.

        ``rollback_message`` describes the state of the cluster if the join fails and is
        rolled back.
        """
        run = self.run
        name = self.name
        joining = self._join_steps()
        return [
            Step(
                plan_lines(joining),
                lambda: self._run_or_roll_back(joining, rollback_message),
            ),
            Step(
                [],
                lambda: member_list.wait_until_known(
                    run, [*self.others, name], self._is_voter, f"{name} is a voter"
                ),
            ),
            Step([], run.resume_dependents),
            *self._scheduled_backups(),
            *member_list.propagation_steps(
                run, self.other_hosts, self.edit, f"{name} at {self.member.address}"
            ),
        ]

    def _scheduled_backups(self) -> list[Step]:
        """Return the step that installs the backup timer, if other hosts have one."""
        facts = self.other_hosts.values()
        if not any(paths.BACKUP_SERVICE in fact.paths for fact in facts):
            return []
        return [Step([f"{self.name}  {paths.BACKUP_TIMER}"], self._schedule_backups)]

    def _schedule_backups(self) -> None:
        try:
            with self.run.ui.nested():
                schedule(self.run, {})
        except OpsError as error:
            self.run.ui.warn(f"could not schedule backups on {self.name}: {error}")

    def _join_steps(self) -> list[Step]:
        """Return the steps up to the promotion, which can be rolled back."""
        run = self.run
        name = self.name
        entry = self.entry
        via = self.others[0]
        steps = [Step([], self._warn_known_bugs)]
        if entry.remove_first or entry.clean_first:
            steps.append(Step([], lambda: run.note_dependents([name])))
        if entry.remove_first:
            steps.append(
                member_list.removal(run, self.others, entry.remove_first, name)
            )
        if entry.clean_first:
            line = (
                f"{name}  systemctl disable --now etcd; set aside {entry.clean_first}"
            )
            steps.append(Step([line], lambda: clean_host.remove_member(run, name)))
        steps.append(
            member_list.change_hosts(
                run, "Prepare", lambda: {name: self.changes()}, self.survey.facts
            )
        )
        if entry.is_voter:
            return steps
        add = f"{via}  etcdctl member add {name} --learner --peer-urls={self.url}"
        promote = [
            f"{name}  systemctl enable --now etcd",
            f"{name}  once it is in sync: {paths.IDENTITY}",
            f"{via}  once it is in sync: etcdctl member promote",
        ]
        lines = promote if entry.listed else [add, *promote]
        return [*steps, Step(lines, self._start_and_promote)]

    def _run_or_roll_back(self, joining: Sequence[Step], rollback_message: str) -> None:
        try:
            run_steps(joining)
        except BaseException as error:
            with self.run.interrupts.rolling_back(
                f"adding {self.name} was being rolled back"
            ):
                outcome = self._roll_back(rollback_message)
            if isinstance(error, OpsError):
                failure = cause(error)
                failure.hint = outcome
                raise failure from None
            raise

    def _warn_known_bugs(self) -> None:
        version = self.run.config.cluster.version
        for bug in known_bugs(version):
            if bug.affects_adding_members:
                self.run.ui.warn(bug.describe_with_fix(f"etcd {version}"))

    def _find(self, members: Members) -> ClusterMember | None:
        """Find the new member by peer URL, since it has no name until it starts."""
        return next(
            (listed for listed in members if self.url in listed.peer_urls), None
        )

    def _is_voter(self, members: Members) -> bool:
        listed = self._find(members)
        return listed is not None and listed.is_voter

    def _add(self) -> None:
        if self.entry.listed is None:
            self.run.ui.step(f"Add {self.name} to the cluster as a learner")
        args = ("add", self.name, "--learner", f"--peer-urls={self.url}")
        member_list.change(
            self.run, self.others, args, self._find, f"could not add {self.name}"
        )

    def _start_and_promote(self) -> None:
        """Add the member as a learner, start it, and promote it once it is in sync.

        Raise ``HostError`` if it does not start, makes no progress, or cannot be
        reached by another member.
        """
        run = self.run
        name = self.name
        self._add()
        run.ui.step(f"Start {name} and wait until it is in sync")
        control_members(run, {name: "begin"}, LISTEN_TIMEOUT)
        started_at = last_progress_at = time.monotonic()
        copied = (0, 0)
        exit_count = 0  # polls that found etcd not running
        with run.ui.transfer("copy to") as progress:
            while True:
                learner = self._poll_learner()
                now = time.monotonic()
                if learner.is_in_sync and self._promote(learner):
                    run.ui.line(
                        f"in sync after {now - started_at:.1f} s; promoted to voter"
                    )
                    return
                if not learner.fact.is_running:
                    exit_count += 1
                    self._require_start(
                        RESTART_TIMEOUT if exit_count < MAX_STARTS else 1
                    )
                # The learner is making progress if its applied index or its database
                # grows.
                if learner.applied > copied[0] or learner.size > copied[1]:
                    copied = (learner.applied, learner.size)
                    last_progress_at = now
                total_size = learner.furthest.db_size if learner.furthest else 0
                time_limit = MAX_SYNC_TIME + timeout_for_size(total_size)
                if (
                    now - last_progress_at > run.timeout
                    or now - started_at > time_limit
                ):
                    self._require_reachable()
                    self._require_start(1)
                    raise HostError(
                        f"is not in sync after {now - started_at:.0f} s", host=name
                    )
                progress(name, learner.size, total_size)
                time.sleep(health_gate.POLL_INTERVAL)

    def _poll_learner(self) -> Learner:
        fact, size = self.run.fleet.on(self.name, _read_learner_host)
        views = query_members(self.run, self.others)
        statuses = [
            view.status for view in views.values() if view.has_quorum and view.status
        ]
        furthest = max(statuses, key=lambda status: status.index, default=None)
        return Learner(fact, size, self._find(member_list.listed(views)), furthest)

    def _promote(self, learner: Learner) -> bool:
        """Promote the learner, or return False if etcd rejects that for the moment."""
        assert learner.listed
        # The identity file keeps the unit from starting etcd without data. A voter must
        # never start empty, so write it before the promotion.
        identity = self._identity_changes(learner.fact_with_status)
        host_changes.push(self.run, {self.name: identity})
        if not learner.listed.learner:
            return True
        # If the others could not reach this voter, it would go unnoticed until one of
        # them had to send it a snapshot.
        self._require_reachable()
        args = ("promote", f"{learner.listed.id:x}")
        try:
            member_list.change(
                self.run,
                self.others,
                args,
                self._is_voter,
                f"could not promote {self.name}",
            )
        except HostError as error:
            if re.search(
                f"{messages.IS_NOT_IN_SYNC}|{TRANSIENT_ERRORS}", error.message
            ):
                return False
            raise
        return True

    def _require_reachable(self) -> None:
        """Raise ``HostError`` unless every other member can reach the new peer port.

        A firewall that rejects connections looks like a closed port, so it can only be
        detected once etcd is listening.
        """
        for port in ports.find_closed(self.run, [*self.others, self.name]):
            if port.is_for_peers and port.reason.host == self.name:
                raise HostError(port.reason.text, host=self.name)

    def _require_start(self, seconds: int) -> None:
        """Raise ``HostError`` with etcd's error unless it starts within ``seconds``."""
        control_members(self.run, {self.name: "start"}, seconds)

    def _identity_changes(self, fact: HostFacts) -> Sequence[Change]:
        return diff([*desired.identity_file(self._desired(fact)), Enabled()], fact)

    def _roll_back(self, rollback_message: str) -> str:
        """Remove the new member unless it is a voter, and describe the outcome."""
        run = self.run
        name = self.name
        run.reconnect()  # Ctrl-C has closed every connection
        run.ui.step(f"Roll back: remove {name}")
        try:
            outcome = self._remove() or rollback_message
        except OpsError as failure:
            run.ui.warn(str(failure))
            # If config.yaml does not have the name yet, identify the member by address.
            who = self.member.peer_endpoint.host if self.edit else name
            outcome = (
                f"could not finish removing {name}; to remove it, which loses no data:"
                f" `inv remove-member {who}`; or, to finish adding it, run the same"
                " command again"
            )
        run.ui.line(outcome)
        return outcome

    def _remove(self) -> str:
        """Remove the new member from the cluster and from its host, and return ''.

        If it is already a voter, leave it in place and return a message instead.
        """
        run = self.run
        name = self.name
        for _ in range(2):
            views = query_members(run, self.others)
            members = member_list.listed(views)
            if listed := self._find(members):
                break
            # `member add` can still take effect after its connection was closed.
            time.sleep(1.0)
        if not members:  # it may have been promoted
            message = (
                "no other member reported whether it is already a voter, so its host"
                " was left unchanged"
            )
            raise HostError(message, host=name)
        if listed and listed.is_voter:
            return (
                f"{name} is already a voter; run the same command again to finish the"
                " remaining steps"
            )
        if listed:
            with_quorum = [other for other, view in views.items() if view.has_quorum]
            member_list.removal(run, with_quorum, listed, name).do()
        clean_host.remove_member(run, name)
        ports.remove_all_rules(run, name).do()
        remaining_run = run.only([other for other in run.names if other != name])
        with tolerate(HostsFailed):  # the next deploy removes any leftover rules
            firewall = ports.plan_rules(remaining_run, self.others)
            firewall.without_unsafe_removals(
                remaining_run.config, members, listed
            ).remove.do()
        return ""


@dataclass(frozen=True)
class Learner:
    """One sample of the new member's state, from its host and the other members."""

    fact: HostFacts
    size: int  # bytes copied so far
    listed: ClusterMember | None  # None if no other member responds
    furthest: EndpointStatus | None  # status of the member with the highest index

    @property
    def applied(self) -> int:
        return self.fact.view.status.applied if self.fact.view.status else 0

    @property
    def is_in_sync(self) -> bool:
        """Whether the learner is ready for a promotion attempt.

        With authentication enabled, a learner may refuse to report its status. The
        promotion is then attempted anyway, and etcd rejects it if that is too early.
        """
        if self.fact.unit.active != "active":
            return False
        if not (self.listed and self.listed.started):
            return False
        if not (self.furthest and self.furthest.leader):
            return False  # the identity file cannot be written yet
        if self.fact.view.status is None:
            return Credentials().denial(self.fact.view.error) is not None
        newest = self.furthest.index
        return (
            runs_as(self.fact, self.listed) and self.applied >= IN_SYNC_RATIO * newest
        )

    @property
    def fact_with_status(self) -> HostFacts:
        """The host facts, with the status that the identity file requires.

        The status is derived from another member's, because a learner may not report
        one.
        """
        assert self.furthest and self.listed
        status = replace(self.furthest, member_id=self.listed.id, learner=True)
        return replace(self.fact, view=replace(self.fact.view, status=status))


def _read_learner_host(host: Host) -> tuple[HostFacts, int]:
    """Return the host facts and the size of the learner's data in bytes.

    The WAL is excluded, because etcd preallocates 64 MB for each WAL file.
    """
    database = f"{paths.DATA_DIR}/member/snap"
    size = host.run('du -sk -- "$1" 2>/dev/null || true', database).stdout.split()
    # A learner rejects logins and the other queries. Before etcd 3.6, etcdctl would
    # retry them until its timeout.
    read = partial(
        read_output_and_facts,
        host,
        program=host_scripts.FACTS_WITHOUT_NEXT_START,
        queries="status",
        user=Credentials(),
    )
    _, facts = read()
    if facts.view.status and facts.unit.active == "activating":
        _, facts = read()  # it became ready during the query
    return facts, int(size[0]) << 10 if size else 0
