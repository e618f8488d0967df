"""Remove a cluster from its hosts, after taking a final backup.

The plan is derived from the current state of the hosts, so repeating the command
completes an interrupted run. config.yaml and pki.dir are kept, and nothing is deleted
from the store.
"""

import shlex
from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import partial

from etcdops import paths
from etcdops.errors import LockLost, OpsError, Refused
from etcdops.output import group_by_line
from etcdops.remote.cluster.host_changes import on_hosts
from etcdops.remote.firewall import ports
from etcdops.remote.hosts import connected_clients, preflight
from etcdops.remote.hosts.facts import HostFacts, read_facts
from etcdops.remote.runs.client_impact import ClientImpact
from etcdops.remote.runs.local_units import LocalUnits
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, execute_plan, plan_lines, run_steps
from etcdops.remote.runs.upkeep_record import UpkeepRecord
from etcdops.tasks.deploy.start_stop_restart import stop_step
from etcdops.tasks.destroy import leftovers
from etcdops.tasks.destroy.final_backup import FinalBackup
from etcdops.tasks.destroy.leftovers import Leftovers
from etcdops.tasks.members import clean_host
from etcdops.tasks.restore import late_rescue
from etcdops.tasks.restore.old_cluster import OldCluster
from etcdops.tasks.restore.restore_preflight import running_members_not_in_config

LOST_HOSTS_HINT = (
    "nothing is removed while a host may still run etcd; if the host is permanently"
    " lost, remove it from config.yaml and run the same command again"
)


@dataclass(frozen=True)
class DestroyPlan:
    """The plan for removing the cluster ``old`` from its hosts."""

    run: Run
    old: OldCluster
    remains: Mapping[str, Leftovers]
    deletes_data: bool
    backup: FinalBackup

    @classmethod
    def plan(cls, run: Run, deletes_data: bool) -> DestroyPlan:
        facts = run.fleet.try_all(read_facts)
        facts.raise_errors(LOST_HOSTS_HINT)
        remains = run.fleet.all(partial(leftovers.read, run.config))
        old = OldCluster(facts)
        return cls(run, old, remains, deletes_data, FinalBackup(run, old, deletes_data))

    def steps(self) -> list[Step]:
        run = self.run
        facts = self.old.facts
        here = ["here"] if self.old.with_quorum else []
        has_data = any(
            fact.has_data and clean_host.is_installed(fact) for fact in facts.values()
        )
        has_unsaved = any(state.unsaved for state in self.old.restores.values())
        steps = [
            Step.on(here, "store a final backup", self.backup.store_running),
            Step.on(
                ["here"] if has_unsaved else [],
                late_rescue.STORE_OLD_DATA,
                self._store_old_data,
            ),
            _remove_upkeep_step(run),
            stop_step(run, self.old.running, facts),
            Step.on(
                ["here"] if has_data else [],
                "store a backup of the stopped members, if they have later writes",
                self.backup.store_stopped,
            ),
        ]
        for name, fact in facts.items():
            remove = partial(clean_host.remove_all, run, name, fact)
            steps.append(Step(clean_host.lines(name, fact), remove))
            steps.append(ports.remove_all_rules(run, name))
        steps.append(self._uninstall_step())
        if self.deletes_data:
            steps.append(self._delete_data_step())
        return [step for step in steps if step.lines]

    def _uninstall_step(self) -> Step:
        lines = {
            name: [f"remove {path}" for path in remains.installed]
            for name, remains in self.remains.items()
        }
        uninstall = partial(leftovers.uninstall, self.run.config)
        return on_hosts(self.run, "Uninstall etcd from", lines, uninstall)

    def _delete_data_step(self) -> Step:
        lines = {
            name: list(_deletions(self.old.facts[name], remains))
            for name, remains in self.remains.items()
        }
        delete = partial(leftovers.delete_data, self.run.config)
        return on_hosts(self.run, "Delete the data on", lines, delete)

    def _store_old_data(self) -> None:
        """Store the old data that has no rescue backup, even if the hosts keep it.

        Uninstalling unmounts data_dir, so a later run could no longer store it.
        """
        try:
            late_rescue.store_unsaved(self.run)
        except OpsError as error:
            if self.deletes_data or isinstance(error, LockLost):
                raise
            self.run.ui.warn(f"{error.message}; the hosts keep it")

    def ask(self, steps: list[Step]) -> None:
        run = self.run
        name = run.config.cluster.name
        # The files to uninstall are many and replaceable, so they are not listed.
        changes = defaultdict(list)
        for line in plan_lines(steps):
            host, _, change = line.partition("  ")
            if host not in run.names:
                changes[host].append(change)
        for host, remains in self.remains.items():
            changes[host].append("stop etcd, and remove its files, keys and timers")
            if self.deletes_data:
                changes[host] += _deletions(self.old.facts[host], remains)
        for line in group_by_line(changes):
            run.ui.line(line)
        flag = " --delete-data" if self.deletes_data else ""
        run.ui.line(f"to list every change: `inv destroy{flag} --dry-run`")
        data = "delete its data there" if self.deletes_data else "set its data aside"
        run.confirm(
            f"Remove cluster {name} from {', '.join(run.names)}, and {data}",
            self.old.facts,
            answer=name,
        )


def destroy(run: Run, *, delete_data: bool = False) -> None:
    """Remove the cluster, and set its data aside unless ``delete_data`` is set."""
    run.announce_inspection()
    destroy_plan = DestroyPlan.plan(run, delete_data)
    old = destroy_plan.old
    preflight.refuse_hosts(old.facts, lambda fact: _refusals(run, fact))
    preflight.refuse(running_members_not_in_config(run, old.facts, "status"))
    steps = destroy_plan.steps()
    if not steps and not run.dry_run:
        _show_leftovers(run, destroy_plan.remains)
        run.ui.result("nothing to do: etcdops has no etcd installed on these hosts")
        return
    if old.running:
        run.ui.line(connected_clients.describe(run.fleet))
    effects = [ClientImpact.OUTAGE] if old.running else []
    if (
        execute_plan(run, steps, lambda: destroy_plan.ask(steps), effects=effects)
        is None
    ):
        return
    _show_leftovers(run, _require_nothing_left(run, delete_data))
    run.ui.result(
        f"{run.config.cluster.name} was removed from its hosts; to restore it:"
        f" `inv restore {shlex.quote(destroy_plan.backup.restore_target)}`; for an"
        " empty cluster: `inv deploy --start-over`"
    )


def _refusals(run: Run, fact: HostFacts) -> Iterator[Refused]:
    yield from preflight.host.member_mismatch(run.config, fact)
    if belongs_to_other_tool(fact):
        yield fact.refused(
            "has an etcd that etcdops did not set up",
            "remove it with the tool that installed it, or remove this host from"
            " config.yaml",
            kind="foreign-etcd",
        )
    # Allow an interrupted recovery that has only saved the data, as it changed nothing.
    if fact.view.restore.unfinished != paths.RECOVERY:
        yield from preflight.host.interrupted_restore(fact)
    clean_host.leftovers(fact)  # raises if the data cannot be set aside


def belongs_to_other_tool(fact: HostFacts) -> bool:
    """Return whether the host has an etcd process or files that are not ours."""
    listens = any(listener.program == "etcd" for listener in fact.listeners)
    if fact.runs_foreign_etcd or (listens and not fact.is_running):
        return True
    if fact.foreign_files:
        return True
    managed_paths = (paths.IDENTITY, paths.UNIT, paths.CONF, paths.TRUST, paths.TIMES)
    return clean_host.is_installed(fact) and fact.paths.keys().isdisjoint(managed_paths)


def _remove_upkeep_step(run: Run) -> Step:
    """Return the step that removes upkeep and the archiver from this machine.

    Otherwise they would keep reporting the cluster as down.
    """
    steps = LocalUnits.of(run.config).all_removal_steps()

    def remove() -> None:
        run_steps(steps)
        if last := UpkeepRecord.read(run.config):
            last.model_copy(update={"next_by": None}).try_write(run.config)

    return Step(plan_lines(steps), remove)


def _deletions(fact: HostFacts, remains: Leftovers) -> Iterator[str]:
    if fact.data and clean_host.is_installed(fact):
        yield "delete the data that was just set aside"
    for path in remains.data:
        yield f"delete {path}"
    if remains.backups:
        yield f"delete the scheduled backups in {remains.backups}"
    if remains.account:
        yield f"userdel {remains.account}"


def _require_nothing_left(run: Run, delete_data: bool) -> Mapping[str, Leftovers]:
    """Verify that the removal is complete; return what was intentionally kept."""
    new_plan = DestroyPlan.plan(run, delete_data)
    if remaining := plan_lines(new_plan.steps()):
        raise OpsError(
            f"not everything was removed: {'; '.join(remaining)}",
            hint="fix the reported problems, then run the same command again",
        )
    return new_plan.remains


def _show_leftovers(run: Run, remains_by_host: Mapping[str, Leftovers]) -> None:
    for name, remains in remains_by_host.items():
        if remains.other:
            run.ui.line(
                f"{name}: {remains.other} is kept, because it contains unmanaged files"
            )
        for path in remains.of_others:
            run.ui.line(
                f"{name}: {path} is kept, because it contains a store or another"
                " cluster's data"
            )
        if remains.with_data:
            run.ui.line(f"{name}: the data is kept in {', '.join(remains.with_data)}")
    if any(remains.with_data for remains in remains_by_host.values()):
        run.ui.line(
            "this data is not encrypted; to delete it permanently, together with the"
            " backups on the hosts: `inv destroy --delete-data`"
        )
