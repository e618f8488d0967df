"""Inspect the cluster whose data a restore or recovery is about to replace.

This covers what runs on each host and what interrupted restores left there.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from etcdops import paths
from etcdops.config.settings import Config
from etcdops.errors import HostsFailed, Reason, Refused, Unreachable
from etcdops.formats.etcd.etcdctl_output import EndpointStatus
from etcdops.formats.etcd.quorum_and_leader import leader_last, quorum, statuses_of
from etcdops.formats.etcd.restore_state import NO_RESTORE, RestoreState
from etcdops.formats.etcd.runtime import KubeadmPods
from etcdops.formats.etcd.split_brain import SplitBrain
from etcdops.formats.etcd.why_down import STATUS_HINT
from etcdops.formats.etcd_files.stored_data import StoredData
from etcdops.host_results import HostResults
from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.hosts import preflight, runtime_support, stored_data
from etcdops.remote.hosts.facts import HostFacts, read_facts, views_of
from etcdops.remote.runs.run import Run
from etcdops.tasks.repair.membership import Membership


@dataclass(frozen=True)
class OldCluster:
    """The cluster before a restore, as described by the facts of its hosts.

    Attributes:
        stored: What is on the disks of the members that are not serving.
    """

    facts: HostResults[HostFacts]
    stored: Mapping[str, StoredData] = field(default_factory=dict)

    @property
    def restores(self) -> dict[str, RestoreState]:
        return {name: fact.view.restore for name, fact in self.facts.items()}

    @property
    def is_kubeadm(self) -> bool:
        """Whether the members are static pods set up by kubeadm."""
        return any(
            isinstance(fact.runtime, KubeadmPods) for fact in self.facts.values()
        )

    @property
    def statuses(self) -> dict[str, EndpointStatus]:
        return statuses_of(views_of(self.facts))

    @property
    def running(self) -> list[str]:
        """The running members in the order to stop them, with the leader last.

        A leader that stops after its followers does not wait to transfer leadership.
        """
        names = [name for name, fact in self.facts.items() if fact.is_running]
        return leader_last(names, views_of(self.facts))

    @property
    def stopped(self) -> list[str]:
        """The members that have data but are not running."""
        return [
            name
            for name, fact in self.facts.items()
            if fact.has_data and not fact.is_running
        ]

    @property
    def cluster_ids(self) -> set[int]:
        """The cluster IDs that members report; several if some missed a restore."""
        return {status.cluster_id for status in self.statuses.values()}

    @property
    def split(self) -> SplitBrain | None:
        """The separate clusters that the hosts have split into, if any."""
        return preflight.split_brain.detect_split(self.facts)

    @property
    def recorded_id(self) -> str:
        """The hexadecimal ID of the cluster that the hosts were last set up for.

        Empty if the hosts record no ID or disagree.
        """
        ids = {
            str(fact.identity.get("cluster_id", "")) for fact in self.facts.values()
        } - {""}
        return ids.pop() if len(ids) == 1 else ""

    @property
    def revision(self) -> int:
        """The highest revision of any running member, or 0 if none responds."""
        return max((status.revision for status in self.statuses.values()), default=0)

    @property
    def database_size(self) -> int:
        """The size of the largest database, including those of stopped members."""
        running = [status.db_size for status in self.statuses.values()]
        stopped = [fact.database_size for fact in self.facts.values()]
        return max([0, *running, *stopped])

    def membership(self, config: Config) -> Membership:
        # An interrupted restore would be reported in place of any damage.
        views = self.facts.map(lambda fact: replace(fact.view, restore=NO_RESTORE))
        recorded = (fact.next_start.member_names for fact in self.facts.values())
        return Membership(
            config,
            views,
            [*filter(None, recorded)],
            stored=self.stored,
            never_joined=[
                name for name, fact in self.facts.items() if not fact.identity
            ],
        )

    def intact_quorum(self, config: Config) -> list[str]:
        """Return the voters that can start, or none if they cannot form a quorum.

        Unreachable members are assumed to be lost.
        """
        if preflight.member_list.too_many_have_moved(config, self.facts):
            return []
        membership = self.membership(config)
        with_data = [name for name, fact in self.facts.items() if fact.has_data]
        intact = membership.intact(gone={*membership.voters} - {*with_data})
        return intact if membership.is_quorum(intact) else []

    def newer_data_warning(self, backup: Manifest | None) -> str:
        """Return a warning if the hosts have data but no member reports its status."""
        names = [name for name, fact in self.facts.items() if fact.has_data]
        if self.statuses or not names:
            return ""
        if self.damaged and backup and backup.cluster_id == self.recorded_id:
            command = "`inv recover`"
            if self.is_kubeadm:
                command = f"`inv restore --from-member={min(self.damaged)}`"
            return (
                f"the WALs on {', '.join(self.damaged)} may have later writes than"
                f" this snapshot; to keep them, run this instead: {command}"
            )
        return (
            f"the data on disk on {', '.join(names)} may be newer than this backup,"
            " and the restored cluster will not have those writes; to keep them, first"
            " find out why etcd is not responding: `inv status`; to restore a member's"
            " own data instead:"
            f" `inv restore --from-member={names[0] if len(names) == 1 else 'MEMBER'}`"
        )

    def abandoned_members(self, config: Config) -> list[str]:
        """Return the members that will not be part of the new cluster.

        Unreachable members come first, followed by those missing from config.yaml,
        which are listed with their peer URLs.
        """
        others = preflight.member_list.members_not_in_config(config, self.facts)
        names = [*self.facts.errors]
        for name, member in others.items():
            urls = ", ".join(member.peer_urls)
            names.append(f"{name} ({urls})")
        return names

    @property
    def unfinished(self) -> str:
        """The ID of an interrupted restore, or '' if there is none.

        The ID is 'recover' for a recovery that was interrupted before its data swap.
        """
        return self.unfinished_swap or (
            paths.RECOVERY if self.stopped_by_recover else ""
        )

    @property
    def may_have_served(self) -> bool:
        """Whether any host let etcd start with the data of an interrupted restore."""
        return any(
            restore.swapped and not restore.blocked_by
            for restore in self.restores.values()
        )

    @property
    def survivors(self) -> list[str]:
        """The hosts that have member data that is not known to be damaged."""
        return [
            name
            for name, fact in self.facts.items()
            if fact.has_data and not fact.view.is_damaged
        ]

    @property
    def damaged(self) -> dict[str, str]:
        """The hosts with damaged data, mapped to the error that etcd exits with."""
        return {
            name: fact.view.failure
            for name, fact in self.facts.items()
            if fact.view.is_damaged
        }

    @property
    def with_quorum(self) -> list[str]:
        """The members that have a quorum, regardless of alarms."""
        return [name for name, fact in self.facts.items() if fact.view.has_quorum]

    @property
    def stopped_by_recover(self) -> list[str]:
        """The hosts where an interrupted recovery blocks etcd from starting.

        Their data is unchanged.
        """
        return [
            name
            for name, restore in self.restores.items()
            if restore.blocked_by == paths.RECOVERY
        ]

    @property
    def unfinished_swap(self) -> str:
        """The ID of an interrupted data swap, or '' if there is none.

        A recovery that was interrupted before its swap does not count.
        """
        ids = {restore.unfinished for restore in self.restores.values()}
        return next(iter(ids - {"", paths.RECOVERY}), "")


def read(run: Run) -> OldCluster:
    """Inspect every host, and fail if any is unreachable.

    A host that missed the restore would come back later with the old data.
    """
    old = _read(run)
    runtimes = [fact.runtime for fact in old.facts.values()]
    for runtime in runtimes:
        # restore.sh can only swap data that is in STATE_DIR.
        if runtime.in_container and runtime.data_dir != paths.STATE_DIR:
            raise runtime_support.container_refusal("restore", runtime)
    if len({runtime.manager for runtime in runtimes}) > 1:
        raise Refused(
            "some members have been migrated from kubeadm, but others are still static"
            " pods",
            hint=(
                "to migrate them: `inv deploy --from-kubeadm`; then run the same"
                " command again"
            ),
            kind="partly-left-kubeadm",
        )
    errors = [*old.facts.errors.values()]
    if errors and all(isinstance(error, Unreachable) for error in errors):
        raise HostsFailed(errors, hint=lost_hosts_hint(run.config, old))
    old.facts.raise_errors()
    return old


def lost_hosts_hint(config: Config, old: OldCluster) -> str:
    """Return the hint for a restore that cannot reach some hosts.

    If those hosts form a quorum, they will serve the old data when they come back. In
    that case the hint does not suggest removing them from config.yaml, unless the other
    hosts have no usable data.
    """
    for split in preflight.split_brain.separate_clusters(old.facts):
        return f"{split}; {split.hint}"
    if old.with_quorum:
        removals = (f"`inv remove-member {name}`" for name in old.facts.errors)
        return (
            "if they are permanently lost, remove them, which loses no data:"
            f" {'; then '.join(removals)}; then run the same command again"
        )
    needed = quorum(preflight.member_list.expected_member_count(config, old.facts))
    if len(old.facts.errors) >= needed and old.survivors:
        return f"they will serve the old data again if they come back; {STATUS_HINT}"
    return (
        f"if they are permanently lost, remove them from {config.path.name}, then run"
        " the same command again; they must stay off:"
        " docs/restore.md#handle-old-hosts-that-come-back"
    )


def unsaved_data_reason(names: str) -> Reason:
    """Return the follow-up for members whose old data has no rescue backup."""
    return Reason(
        f"the old data of {names} has no rescue backup and is only set aside on disk",
        "`inv snapshot.list --set-aside`",
    )


def warn_abandoned_members(run: Run, old: OldCluster) -> None:
    """Warn about members that are not in the new cluster and must not start again."""
    if abandoned_members := old.abandoned_members(run.config):
        run.ui.warn(
            f"not in the new cluster: {', '.join(abandoned_members)}; never start"
            " their old etcd again, because clients could write to it; to revoke the"
            " keys of each: `inv remove-member NAME`; then, for each new host:"
            " `inv add-member NAME --address=IP`"
        )


def read_reachable(run: Run) -> OldCluster:
    """Inspect every reachable host.

    Raise ``HostsFailed`` if no host is reachable, or if a host responds but fails, for
    example by rejecting the login. Such a host is not lost.
    """
    old = _read(run)
    if failed := [
        error
        for error in old.facts.errors.values()
        if not isinstance(error, Unreachable)
    ]:
        raise HostsFailed(
            failed,
            hint=(
                "a host that responds may still have its data, so fix the error; or,"
                " if the host is lost, remove it from config.yaml"
            ),
        )
    if not old.facts:
        old.facts.raise_errors()
    return old


def _read(run: Run) -> OldCluster:
    run.announce_inspection()
    facts = run.fleet.try_all(read_facts)
    return OldCluster(
        facts, stored_data.read_unless_serving(run.fleet, views_of(facts))
    )
