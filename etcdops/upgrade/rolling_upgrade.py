"""One step of an upgrade or downgrade: restart every member with the next release, one
after the other.

Everything that can be checked is checked before the first member stops. If a member
does not come back, it gets its old release again, and the run ends.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial

from etcdops.backup import create
from etcdops.cluster import auth_state, compare_data, health_gate, host_changes
from etcdops.cluster.host_changes import Changes
from etcdops.cluster.rolling_restart import (
    Rollback,
    one_by_one,
    restart_and_wait,
    restart_member,
)
from etcdops.cluster.start_stop_restart import require_running
from etcdops.config import edit_config
from etcdops.config.edit_config import Edit
from etcdops.config.settings import Config
from etcdops.errors import HostError, Reason, Refused
from etcdops.etcd import quorum_and_leader
from etcdops.etcd.cluster_health import check_health
from etcdops.etcd.etcdctl_output import View
from etcdops.etcd.quorum_and_leader import Views
from etcdops.etcd.releases import minor
from etcdops.etcd.translate_settings import Translation, translate_flags
from etcdops.etcd.upgrade_path import VersionStep
from etcdops.hosts import apply, desired, refusals
from etcdops.hosts.facts import Facts, gather
from etcdops.hosts.resources import Change
from etcdops.hosts.run_etcdctl import etcdctl
from etcdops.runs.run import Run
from etcdops.upgrade import raft_log

VERSION_TIMEOUT = 30.0  # seconds; the leader compares the members' versions every 4 s


def translate_settings(config: Config, version: str) -> Translation:
    """The settings as the other release names them; within a minor they stay."""
    if minor(version) == config.cluster.minor:
        return Translation(dict(config.cluster.settings))
    translated = translate_flags(config.cluster.settings, version)
    refusals.refuse(
        Refused(reason, hint="remove it from config.yaml, if you do not need it")
        for reason in translated.reasons
    )
    return translated


def config_for(config: Config, version: str) -> Config:
    changes = {
        "version": version,
        "settings": translate_settings(config, version).settings,
    }
    return config.model_copy(
        update={"cluster": config.cluster.model_copy(update=changes)}
    )


def edit_version(config: Config, version: str) -> Edit:
    return edit_config.change_release(
        config,
        config_for(config, version),
        translate_settings(config, version).replaced,
    )


def write_version(run: Run, version: str) -> None:
    if run.config.cluster.version != version:
        edit_version(run.config, version).write()
        run.reload_config()
        run.ui.line(f"{run.path.name} has cluster.version: {version} now")


def run_downgrade(run: Run, name: str, *words: str) -> None:
    """Run `etcdctl downgrade WORDS` on the host of one member."""
    run.fleet.on(name, lambda host: etcdctl(host, "downgrade", *words))


@dataclass(frozen=True)
class RollingUpgrade:
    """One ``step`` of an upgrade or downgrade, for the cluster of ``run``."""

    run: Run
    step: VersionStep

    @property
    def new(self) -> Run:
        """The run with the configuration for the new release."""
        return self.run.with_config(config_for(self.run.config, self.step.end))

    @property
    def old(self) -> Run:
        """The run with the configuration for the old release."""
        config = config_for(self.run.config, self.step.start)
        # The digest in config.yaml is that of the new release.
        release = config.release.model_copy(update={"sha256": ""})
        return self.run.with_config(config.model_copy(update={"release": release}))

    def changes(self, facts: Facts, run: Run | None = None) -> Changes:
        """What to change on each host for the release of ``run``, by default the new
        one."""
        wanted = host_changes.desired_states(run or self.new, facts)
        return host_changes.changes_for(wanted, desired.install, desired.configure)

    def carry_out(self) -> None:
        """Bring every member to the new release, and write it to config.yaml."""
        run = self.run
        new = self.new
        step = self.step
        facts = self._restore_failed(run.fleet.all(gather))
        changes = self.changes(facts)
        due = [
            name
            for name, fact in facts.items()
            if changes[name] or fact.running_version != step.end
        ]
        refusals.refuse_hosts(
            facts, partial(refusals.host.not_enough_space, new.config)
        )
        releases = {name: host_changes.of_release(changes[name]) for name in changes}
        host_changes.push(new, releases, facts)
        host_changes.test_config(new, changes)
        refusals.refuse(self._other_changes(facts))
        views = health_gate.wait_healthy(run)
        self._require_possible(views, due)
        backup = create.backup_without_pruning(run, views)
        run.ui.line(f"backup from before the change: {backup.file}")
        with (
            raft_log.new_snapshots(run, due)
            if step.needs_new_wal
            else contextlib.nullcontext()
        ):
            if step.is_downgrade and step.changes_minor:
                self._enable_downgrade()
            for name, rest in one_by_one(run, due, f"changed to {step.end}"):
                still_old = [
                    other
                    for other in rest
                    if minor(facts[other].installed_version) == minor(step.start)
                ]
                if step.changes_minor and not still_old:
                    run.ui.line(
                        f"{name} is the last member; way to return after it:"
                        f" {step.how_to_return}"
                    )
                run.ui.step(f"Restart {name} ({step})")
                sent = releases[name]
                late = [change for change in changes[name] if change not in sent]
                self._restart(name, late, rest, still_old)
        self._check_cluster()
        write_version(run, step.end)

    def _restore_failed(self, facts: Facts) -> Facts:
        """If an interrupted run has left one member down with the new release, start it
        with the old one.

        A full quota does not count as down. If two members are down, neither is
        touched.
        """
        step = self.step
        down = [
            name
            for name, fact in facts.items()
            if not fact.view.without_nospace().healthy
        ]
        failed = len(down) == 1 and step.end in {
            facts[down[0]].running_version,
            facts[down[0]].installed_version,
        }
        if failed:
            self.run.ui.step(
                f"{down[0]} is down with {step.end}: return it to {step.start}"
            )
            self._put_back(down[0])
        mixed = len({minor(fact.installed_version) for fact in facts.values()}) > 1
        # `inv start` would refuse
        if not failed and (mixed or self.run.config.cluster.version != step.start):
            require_running(self.run, facts, step.start)
        views = self.run.fleet.try_all(health_gate.ask)
        health = check_health(self.run.config.names, views)
        if not health:
            raise Refused(
                f"the cluster is not healthy: {health}",
                hint=health.hint("inv start", "inv status"),
            )
        return self.run.fleet.all(gather) if failed else facts

    def _other_changes(self, facts: Facts) -> Iterator[Refused]:
        """A restart must not bring anything else: it could not be taken back together
        with the release."""
        if any(fact.running_version == self.step.end for fact in facts.values()):
            # The step has begun already, and a setting may have been corrected so that
            # it can go on.
            return
        for name, want in host_changes.desired_states(self.old, facts).items():
            why = desired.restart_reason(want) if facts[name].is_running else ""
            # A run changes snapshot-count itself, for new raft snapshots.
            if why and why != "snapshot-count":
                message = f"a restart would change more than the release: {why}"
                yield Refused(message, host=name, hint="run inv deploy first")

    def _require_possible(self, views: Views, due: Sequence[str]) -> None:
        """``Refused`` if a member, or the cluster, could not be used with the new
        release."""
        run = self.run
        step = self.step
        if due and (
            unsafe := quorum_and_leader.quorum_lost_without(
                run.config.names, views, due[0]
            )
        ):
            hint = (
                "with two members: add a third one first (inv add-member), and remove"
                " it afterwards"
            )
            raise Refused(unsafe, host=due[0], hint=hint)
        if step.is_downgrade or not step.changes_minor:
            return
        if minor(step.start) == "3.4" and auth_state.is_on(run):
            raise Refused(
                "authentication is on, and 3.4 and 3.5 cannot read each other's log"
                " entries about it, so the members cannot be upgraded one by one",
                hint=(
                    "stop all writers; inv backup; set cluster.version in config.yaml;"
                    " inv restore latest"
                ),
            )
        if minor(step.end) == "3.6":
            refusals.refuse(raft_log.members_with_v2_data(run))
        if minor(step.end) in {"3.6", "3.7"}:
            ids = {
                status.member_id for status in quorum_and_leader.voters(views).values()
            }
            refusals.refuse(raft_log.members_noted_as_removed(run, ids))

    def _enable_downgrade(self) -> None:
        """From then on the members write only what the older release can read."""
        run = self.run
        old = minor(self.step.start)
        new = minor(self.step.end)
        statuses = quorum_and_leader.voters(run.fleet.try_all(health_gate.ask))
        if any(minor(status.version) == new for status in statuses.values()):
            return  # some members have the older release already
        if not any(status.downgrade for status in statuses.values()):
            self._wait_for_storage_version(f"{old}.0")
            run.ui.step(f"Enable the downgrade to {new}")
            for verb in ("validate", "enable"):
                run_downgrade(run, next(iter(statuses)), verb, new)
        self._wait_for_storage_version(f"{new}.0")

    def _wait_for_storage_version(self, wanted: str) -> None:
        def missing(views: Views) -> Sequence[Reason]:
            return [
                Reason(f"storage version is still {status.storage}", host=name)
                for name, status in quorum_and_leader.voters(views).items()
                if status.storage != wanted
            ]

        run = self.run
        health_gate.wait_until(
            run,
            lambda: run.fleet.try_all(health_gate.ask),
            missing,
            seconds=VERSION_TIMEOUT,
        )

    def _restart(
        self,
        name: str,
        changes: Sequence[Change],
        rest: Sequence[str],
        still_old: Sequence[str],
    ) -> None:
        """Restart one member with the new release, or with the old one if it does not
        come back.

        ``still_old``: those of the ``rest`` that have the old minor, so that the
        cluster keeps its version.
        """
        start = self.step.start
        end = self.step.end
        rollback = Rollback(
            new=f"etcd {end}",
            old=f"etcd {start}",
            serves_new=lambda: self._can_commit(name, end),
            undo=lambda: self._put_back(name),
            verify=lambda: self._verify(name),
            keep_new=lambda: "" if still_old else self._why_not_back(name),
            cancel_hint=(
                f"or cancel the downgrade: inv upgrade --to={start}"
                if self.step.is_downgrade
                else ""
            ),
        )
        restart_member(
            self.new,
            name,
            rest,
            lambda: host_changes.push(self.new, {name: changes}),
            rollback,
        )

    def _can_commit(self, name: str, version: str) -> bool:
        """Whether the member runs this release and has a quorum."""
        view = self.run.fleet.try_all(health_gate.ask, [name]).get(name, View())
        return view.can_commit and bool(view.status and view.status.version == version)

    def _verify(self, name: str) -> None:
        host = self.run.fleet[name]
        status = health_gate.ask(host).status
        if status is None:
            raise HostError("it does not report its version")
        if status.version != self.step.end:
            raise HostError(f"it runs etcd {status.version}, not {self.step.end}")
        if unknown := raft_log.read(host).unknown_settings:
            raise HostError(f"it does not know the setting {unknown}")

    def _why_not_back(self, name: str) -> str:
        """Why the last member must not get the old release again, or ''.

        Once all members have the new release, the leader raises the version of the
        cluster, and the old release does not start in it any more ("invalid
        downgrade"). To be certain, ask the others while ``name`` is stopped.
        """
        run = self.run
        step = self.step
        if (
            step.is_downgrade
            or not step.changes_minor
            or self._can_commit(name, step.start)
        ):
            return ""
        others = [other for other in run.names if other != name]
        run.ui.step(f"Stop {name}, and ask the others for the cluster version")
        stopped = run.fleet.try_all(
            lambda host: apply.control_etcd(host, "stop", seconds=run.timeout), [name]
        )
        logs = run.fleet.try_all(raft_log.read, others)
        all_old = all(log.cluster_version == minor(step.start) for log in logs.values())
        if others and all_old and not logs.errors and not stopped.errors:
            return ""
        run.fleet.try_all(
            lambda host: apply.control_etcd(host, "start", seconds=run.timeout), [name]
        )
        return f"the cluster version is {minor(step.end)}, or may be"

    def _put_back(self, name: str) -> None:
        """Give one member its old release and configuration."""
        run = self.old
        facts = run.fleet.all(gather)
        changes = {name: self.changes(facts, run)[name]}
        host_changes.push(run, changes, facts)
        # if it can, it was not restarted yet
        if not self._can_commit(name, self.step.start):
            restart_and_wait(run, name)

    def _check_cluster(self) -> None:
        """Wait until all members are healthy, have the same data, and agree on the
        version of the cluster."""
        run = self.run
        step = self.step
        compare_data.check_same(
            run, health_gate.wait_healthy(self.new, settle=health_gate.SETTLE)
        )
        if step.changes_minor:
            raft_log.wait_for_cluster_version(run, minor(step.end), VERSION_TIMEOUT)
        if step.is_downgrade:
            health_gate.wait_until(
                run,
                lambda: run.fleet.try_all(health_gate.ask),
                _pending_downgrades,
                seconds=VERSION_TIMEOUT,
            )


def _pending_downgrades(views: Views) -> Sequence[Reason]:
    statuses = quorum_and_leader.voters(views).items()
    return [
        Reason(f"the downgrade to {status.downgrade} is not finished", host=name)
        for name, status in statuses
        if status.downgrade
    ]
