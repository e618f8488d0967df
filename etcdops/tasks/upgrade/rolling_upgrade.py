"""Carry out one step of an upgrade or downgrade as a rolling restart.

As much as possible is checked before the first member stops. If a member fails with the
new release, it is rolled back to the old one where etcd allows that, and the run stops.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property, partial

from etcdops.config.settings import Config
from etcdops.errors import HostError, HostsFailed, OpsError, Refused, cause
from etcdops.formats.etcd import quorum_and_leader
from etcdops.formats.etcd.cluster_health import check_health
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.messages import DATA_IS_NEWER
from etcdops.formats.etcd.quorum_and_leader import Views
from etcdops.formats.etcd.releases import (
    minor,
    parse_version,
    stops_members_marked_removed,
)
from etcdops.formats.etcd.upgrade_path import VersionStep
from etcdops.recovery.repository import new_backup
from etcdops.recovery.repository.repository import Repository
from etcdops.remote.cluster import (
    auth_state,
    compare_data,
    health_gate,
    host_changes,
    pending_settings,
)
from etcdops.remote.cluster.host_changes import Changes
from etcdops.remote.cluster.query_members import query_member, query_members
from etcdops.remote.cluster.rolling_restart import (
    Rollback,
    restart_and_wait,
    restart_member,
    rolling_step,
)
from etcdops.remote.cluster.service import control_members
from etcdops.remote.hosts import desired, preflight
from etcdops.remote.hosts.facts import Facts, read_facts, views_of
from etcdops.remote.hosts.resources import Change
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, host_lines
from etcdops.tasks.deploy import client_access
from etcdops.tasks.deploy.access_changes import Harm
from etcdops.tasks.deploy.start_stop_restart import require_running
from etcdops.tasks.upgrade import downgrade_state, raft_log, version_pin
from etcdops.tasks.upgrade.target_release import (
    changes_for_release,
    config_for,
    facts_with_release,
    write_version,
)
from etcdops.tolerated import tolerate


def failed_step(config: Config, facts: Facts) -> VersionStep | None:
    """Return the unfinished upgrade that left a single-member cluster down, if any.

    No other member can show what the old release was, but config.yaml still has it,
    because a step updates that file last.
    """
    if len(facts) != 1:
        return None
    (fact,) = facts.values()
    old = config.cluster.version
    is_newer = parse_version(fact.installed_version) > parse_version(old)
    if is_newer and old in fact.releases and not fact.view.has_quorum:
        return VersionStep(old, fact.installed_version)
    return None


@dataclass(frozen=True)
class RollingUpgrade:
    """The plan for one ``step`` of an upgrade or downgrade.

    ``config`` and ``facts`` describe config.yaml and the hosts as the previous step
    leaves them.
    """

    run: Run
    step: VersionStep
    config: Config
    facts: Facts

    @property
    def new(self) -> Run:
        """The run with the configuration for the new release."""
        return self.run.with_config(config_for(self.config, self.step.end))

    @property
    def old(self) -> Run:
        """The run with the configuration for the old release."""
        config = config_for(self.config, self.step.start)
        # The checksum in config.yaml belongs to the new release.
        release = config.release.model_copy(update={"sha256": ""})
        return self.run.with_config(config.model_copy(update={"release": release}))

    @cached_property
    def failed(self) -> list[str]:
        """The member, if any, that an interrupted run left down on the new release.

        A NOSPACE alarm does not count as being down. If several members are down, the
        list is empty and none of them is touched.
        """
        if failed_step(self.config, self.facts):
            return [*self.facts]
        down = [
            fact
            for fact in self.facts.values()
            if not fact.view.without_nospace().healthy
        ]
        has_failed = len(down) == 1 and down[0].installed_version == self.step.end
        return [down[0].name] if has_failed else []

    @cached_property
    def before(self) -> Facts:
        """The host facts as they will be once the ``failed`` member is rolled back."""
        if not self.failed:
            return self.facts
        reverted = facts_with_release(self.old, self.facts)
        return {**self.facts, **{name: reverted[name] for name in self.failed}}

    @cached_property
    def changes(self) -> Changes:
        return changes_for_release(self.new, self.before)

    @cached_property
    def releases(self) -> Changes:
        """The changes that every host gets before the first restart."""
        return {
            name: host_changes.release_changes(changes)
            for name, changes in self.changes.items()
        }

    @cached_property
    def pending(self) -> list[str]:
        """The members to restart, with the leader last."""
        names = [
            name
            for name, fact in self.before.items()
            if self.changes[name] or fact.running_version != self.step.end
        ]
        return quorum_and_leader.leader_last(names, views_of(self.facts))

    @property
    def pins_version(self) -> bool:
        """Whether the step needs a ``version_pin`` to make a rollback possible."""
        return len(self.facts) == 1 and self.step.raises_minor

    def following(self, step: VersionStep) -> RollingUpgrade:
        """Return the plan for ``step``, which comes right after this one."""
        facts = facts_with_release(self.new, self.before)
        return RollingUpgrade(self.run, step, self.new.config, facts)

    def steps(self) -> list[Step]:
        """Return the steps that change every member's release and then config.yaml."""
        run = self.run
        step = self.step
        outcome = f"changed to {step.end}"
        restarts = [rolling_step(run, self.pending, self._member_steps, outcome)]
        has_started = any(map(self._has_new_minor, self.before))
        if step.is_downgrade and step.changes_minor and not has_started:
            restarts.insert(0, downgrade_state.enable(run, step))
        if self.pins_version:
            restarts.insert(0, version_pin.add(run))
        if step.needs_new_wal or step.drops_api_v2:
            restarts = [raft_log.after_new_snapshots(run, step, self.pending, restarts)]
        pinned = self.facts if self.pins_version else ()
        return [
            Step([], lambda: run.ui.step(f"etcd {step}")),
            self.revert_failed_member(),
            Step([], self._require_ready),
            Step(host_lines(self.releases), self._install),
            Step([], self._require_safe),
            Step(["here  inv backup"], self._back_up),
            *restarts,
            Step([], self._check_members),
            Step.on(pinned, version_pin.REMOVAL, lambda: version_pin.remove(run)),
            Step([], self._check_cluster_version),
            write_version(run, self.config.cluster.version, step.end),
        ]

    def revert_failed_member(self) -> Step:
        """Return the step that rolls the ``failed`` member back to its old release."""
        lines = [
            f"{name}  is down with {self.facts[name].installed_version}; roll it back"
            f" to {self.step.start} first"
            for name in self.failed
        ]
        return Step(lines, self._revert_failed if lines else lambda: None)

    def check_start(self) -> None:
        """Run the initial checks in a dry run, unless a member needs repair first."""
        if not self.failed:
            self._require_ready()
            self._require_safe()

    def check_release(self) -> None:
        """Check in a dry run that the release is available and accepts its settings.

        The settings can be tested only on hosts that already have the release.
        """
        host_changes.fetch_archives(self.new, self.facts, self.releases)
        testable = {
            name: changes
            for name, changes in self.changes.items()
            if not self.releases[name]
        }
        host_changes.test_config(self.new, testable)

    def _member_steps(self, name: str, remaining: Sequence[str]) -> list[Step]:
        sent = self.releases[name]
        late = [change for change in self.changes[name] if change not in sent]
        lines = [*late, f"systemctl restart etcd  (etcd {self.step})"]
        return [
            Step(
                host_lines({name: lines}), lambda: self._restart(name, late, remaining)
            )
        ]

    def _has_new_minor(self, name: str) -> bool:
        return minor(self.before[name].installed_version) != minor(self.step.start)

    def _revert_failed(self) -> None:
        (name,) = self.failed
        old = self.step.start
        new = self.facts[name].installed_version
        self.run.ui.step(f"Roll {name} back to {old}, because it is down with {new}")
        try:
            self._revert(name)
        except OpsError as error:
            if DATA_IS_NEWER not in cause(error).message:
                raise
            self._install_on(name, self.run.with_config(config_for(self.config, new)))
            raise HostError(
                f"cannot roll back to etcd {old}, because the cluster version is"
                f" already {minor(new)}; {new} was reinstalled, and the data is"
                " unchanged",
                host=name,
                hint=f"to find out why {new} does not run: `inv logs {name}`",
            ) from None

    def _require_ready(self) -> None:
        """Refuse unless the cluster is healthy and the hosts have enough disk space."""
        run = self.run
        facts = run.fleet.all(read_facts)
        mixed = len({minor(fact.installed_version) for fact in facts.values()}) > 1
        # An interrupted upgrade has its own way to start a member that is down.
        if mixed or self.config.cluster.version != self.step.start:
            require_running(run, facts, self.step.start)
        health = check_health(run.config.names, views_of(facts))
        if not health:
            raise health.refusal()
        has_no_space = partial(preflight.host.not_enough_space, self.new.config)
        preflight.refuse_hosts(facts, has_no_space)

    def _install(self) -> None:
        """Install the new release next to the old one, and validate its settings."""
        host_changes.push(self.new, self.releases, self.facts)
        host_changes.test_config(self.new, self.changes)

    def _require_safe(self) -> None:
        preflight.refuse(self._other_changes(self.run.fleet.all(read_facts)))
        self._require_supported(health_gate.wait_healthy(self.run), self.pending)

    def _back_up(self) -> None:
        run = self.run
        views = health_gate.wait_healthy(run)
        backup = new_backup.backup_without_pruning(run, views, Repository(run))
        run.ui.line(f"backup from before the change: {backup.file}")

    def _other_changes(self, facts: Facts) -> Iterator[Refused]:
        """Refuse if a restart would also apply changes other than the release.

        Those changes could not be rolled back together with the release.
        """
        if any(fact.running_version == self.step.end for fact in facts.values()):
            # The step is being resumed, and the operator may have corrected a setting
            # so that it can continue. That is no reason to lock out known clients.
            wanted = host_changes.desired_states(self.new, facts)
            yield from client_access.unworkable_settings(wanted)
            for lockout in client_access.find_lockouts(self.new, wanted):
                if lockout.harm is not Harm.OBSERVED:
                    self.run.ui.warn(str(lockout))
                    continue
                yield Refused(
                    lockout.message,
                    host=lockout.host,
                    hint=(
                        f"revert that in {self.run.path.name} until all members run"
                        f" {self.step.end}"
                    ),
                    kind="other-changes",
                )
            return
        for name, want in host_changes.desired_states(self.old, facts).items():
            # An upgrade overrides snapshot-count itself, to force Raft snapshots.
            why = desired.restart_reason(want, ignored_flags=["snapshot-count"])
            # Those restarts use the host's files, even if config.yaml was reverted.
            forces_snapshots = self.step.needs_new_wal or self.step.drops_api_v2
            if forces_snapshots and pending_settings.saved_files(facts[name]):
                why = why or "the settings that configure has written"
            if facts[name].is_running and why:
                message = f"a restart would change more than the release: {why}"
                yield Refused(
                    message,
                    host=name,
                    hint="first run `inv deploy`",
                    kind="other-changes",
                )

    def _require_supported(self, views: Views, pending: Sequence[str]) -> None:
        """Refuse if the restarts would lose quorum or the data cannot be upgraded."""
        run = self.run
        step = self.step
        if pending and (
            unsafe := quorum_and_leader.quorum_loss_reason(
                run.config.names, views, pending[0]
            )
        ):
            hint = (
                "with two members, add a third one first:"
                " `inv add-member NAME ADDRESS`; remove it afterward"
            )
            raise Refused(unsafe, host=pending[0], hint=hint, kind="would-lose-quorum")
        if not step.raises_minor:
            return
        if step.changes_auth_entries and auth_state.is_on(run):
            raise Refused(
                "authentication is on, and 3.4 and 3.5 cannot read each other's WAL"
                " entries about it, so the members cannot be upgraded one by one",
                hint=(
                    "stop all writers; `inv backup`; set cluster.version in"
                    " config.yaml; then, losing any write after that backup:"
                    " `inv restore latest`"
                ),
                kind="auth-blocks-upgrade",
            )
        if step.drops_api_v2:
            preflight.refuse(raft_log.members_with_v2_keys(run))
        if stops_members_marked_removed(step.end):
            ids = {
                status.member_id for status in quorum_and_leader.voters(views).values()
            }
            preflight.refuse(raft_log.members_marked_removed(run, ids))

    def _restart(
        self, name: str, changes: Sequence[Change], remaining: Sequence[str]
    ) -> None:
        """Restart one member with the new release, and roll back if that fails."""
        step = self.step
        start = step.start
        end = step.end
        # The cluster version cannot rise while another member is on the old minor.
        is_last = all(map(self._has_new_minor, remaining))
        if step.changes_minor and is_last:
            self.run.ui.line(
                f"{name} is the last member; rollback after its restart:"
                f" {step.rollback_hint}"
            )
        self.run.ui.step(f"Restart {name} ({step})")
        rollback = Rollback(
            new=f"etcd {end}",
            old=f"etcd {start}",
            is_serving_new=lambda: self._can_commit(name, end),
            undo=lambda: self._revert(name),
            verify=lambda: self._verify(name),
            rollback_blocker=lambda: self._rollback_blocker(name) if is_last else "",
            cancel_hint=(
                f"or cancel the downgrade: `inv upgrade --to={start}`"
                if step.is_downgrade
                else ""
            ),
        )
        restart_member(
            self.new,
            name,
            remaining,
            lambda: host_changes.push(self.new, {name: changes}),
            rollback,
        )

    def _can_commit(self, name: str, version: str) -> bool:
        """Return whether the member runs ``version`` and can commit writes."""
        view = query_members(self.run, [name]).get(name, View())
        return view.can_commit and bool(view.status and view.status.version == version)

    def _verify(self, name: str) -> None:
        host = self.run.fleet[name]
        status = query_member(host, "status").status
        if status is None:
            raise HostError("it does not report its version")
        if status.version != self.step.end:
            raise HostError(f"it runs etcd {status.version}, not {self.step.end}")
        if unknown := raft_log.read(host).unknown_settings:
            raise HostError(f"it does not recognize the setting {unknown}")

    def _rollback_blocker(self, name: str) -> str:
        """Return why the last member cannot be rolled back, or '' if it can.

        Once all members run the new release, the leader raises the cluster version, and
        the old release then refuses to start ("invalid downgrade"). To get a reliable
        answer, stop ``name`` before querying the other members.
        """
        run = self.run
        step = self.step
        if (
            not step.raises_minor
            or self.pins_version
            or self._can_commit(name, step.start)
        ):
            return ""
        others = [other for other in run.names if other != name]
        run.ui.step(f"Stop {name} and query the others for the cluster version")
        with tolerate(HostsFailed):
            control_members(run, {name: "stop"})
            logs = run.fleet.all(raft_log.read, others)
            if all(log.cluster_version == minor(step.start) for log in logs.values()):
                return ""
        with tolerate(HostsFailed):
            control_members(run, {name: "start"})
        return f"the cluster version may already be {minor(step.end)}"

    def _revert(self, name: str) -> None:
        """Roll one member back to its old release and configuration."""
        run = self.old
        # Check this first: while the files are being replaced, systemd may start the
        # old release with the new settings.
        was_never_restarted = self._can_commit(name, self.step.start)
        self._install_on(name, run)
        if not was_never_restarted:
            restart_and_wait(run, name)
        version_pin.remove(run)

    @staticmethod
    def _install_on(name: str, run: Run) -> None:
        """Install the release and settings from ``run.config`` on one member."""
        facts = run.fleet.all(read_facts)
        host_changes.push(run, {name: changes_for_release(run, facts)[name]}, facts)

    def _check_members(self) -> None:
        """Wait until all members are healthy and have the same data."""
        compare_data.require_same_data(
            self.run, health_gate.wait_healthy(self.new, settle=health_gate.SETTLE)
        )

    def _check_cluster_version(self) -> None:
        run = self.run
        step = self.step
        if step.changes_minor:
            raft_log.wait_for_cluster_version(run, minor(step.end))
        if step.is_downgrade:
            downgrade_state.wait_until_finished(run)
