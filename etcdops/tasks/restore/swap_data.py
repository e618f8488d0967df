"""Replace a cluster's data with a snapshot, on all hosts or on none.

Both restore and recover use this. The slow and error-prone work happens while the old
cluster is still running: the snapshot is sent to every host and staged, that is,
restored next to the old data. Only then is the cluster stopped, two directories are
renamed on each host, and the new cluster is started. If that fails, the old data is put
back and the old cluster is started again.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import partial
from typing import Self

from etcdops import paths
from etcdops.errors import HostsFailed, OpsError, Reason, Unhealthy
from etcdops.formats.etcd.credentials import Denied
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.quorum_and_leader import (
    Views,
    members_without_quorum,
    statuses_of,
)
from etcdops.formats.etcd.releases import restore_tool
from etcdops.formats.etcd.why_unhealthy import why_unhealthy
from etcdops.formats.etcd_state.snapshots import users_in
from etcdops.host_results import HostResults
from etcdops.output import count
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.repository.timeline_switch import start_timeline
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.store.manifest import Manifest, check_restored_data
from etcdops.remote.cluster import auth_state, compare_data, health_gate, host_changes
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.cluster.start import start_members
from etcdops.remote.cluster.start_order import start_without_rollback
from etcdops.remote.hosts import desired, tls_stage
from etcdops.remote.hosts.facts import Facts
from etcdops.remote.hosts.resources import (
    Change,
    DataDirMount,
    Directory,
    Release,
    User,
    WalDir,
    diff,
)
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import Host
from etcdops.remote.ssh.compression import OutgoingFile
from etcdops.tasks.restore import host_steps
from etcdops.tasks.restore.leases import LeaseCutover, request_restart
from etcdops.tasks.restore.old_cluster import OldCluster
from etcdops.tasks.restore.stale_tokens import raise_raft_index

RESTORE_ID = re.compile(r"\d{8}T\d{6}Z-[0-9a-f]{8}")
RESUME_HINT = (
    "the new cluster is serving; run the same command again to set the old data aside"
)


@dataclass(frozen=True)
class DataSwap:
    """The plan for replacing the data of the ``old`` cluster with ``snapshot``.

    Attributes:
        id: The ID of the restore, used in its directory name on every host.
        token: The initial cluster token of the new cluster.
        bump: The amount by which revisions are raised.
        changes: The other changes that each host needs.
        source: The manifest of the snapshot before it was edited for applications.
        last_entry: The last WAL entry that the unedited snapshot includes.
        leases: The decision on which leases are ended in the staged data.
        is_unsaved: Whether the old data still needs its rescue backup. The restore
            then stays unfinished, so that it can be resumed (see late_rescue.py).
    """

    run: Run
    old: OldCluster
    snapshot: Snapshot
    id: str
    token: str
    bump: int
    changes: Mapping[str, Sequence[Change]]
    source: Manifest | None = None
    last_entry: int = 0
    leases: LeaseCutover | None = None
    is_unsaved: bool = False

    @classmethod
    def plan(
        cls,
        run: Run,
        old: OldCluster,
        snapshot: Snapshot,
        known_revision: int = 0,
        data: Snapshot | None = None,
        leases: LeaseCutover | None = None,
    ) -> Self:
        """Plan the swap with the certificates currently in pki.dir, changing nothing.

        Args:
            known_revision: The highest revision that clients may have seen, even if no
                running member has it.
            data: An edited version of ``snapshot`` to restore in its place.
        """
        config = run.config
        data = data or snapshot
        info = data.info
        previous_token = snapshot.manifest.token if snapshot.manifest else ""
        token = host_changes.new_token(config, old.facts, previous_token)
        id_ = f"{datetime.now(UTC):%Y%m%dT%H%M%SZ}-{snapshot.fingerprint}"
        known_revision = max(old.revision, known_revision, info.revision)
        first = host_steps.first_revision(
            config.cluster.version, known_revision, run.now().timestamp()
        )
        bump = first and first - info.stored_revision
        new_hosts = {  # as if the members had never started
            name: replace(
                fact,
                identity={},
                view=View(),
                unit=replace(fact.unit, active="inactive", pid=0),
            )
            for name, fact in old.facts.items()
        }
        changes = {}
        # The changes are those of a deploy, except that the restored data brings its
        # own WAL.
        for name, want in host_changes.desired_states(run, new_hosts, token).items():
            stage = tls_stage.after_restore(want.facts, config.cluster.tls)
            # A container keeps its configuration and needs only the binaries that
            # perform the restore.
            steps = [desired.release] if want.facts.runtime.in_container else []
            resources = [
                resource
                for resource in desired.resources(replace(want, stage=stage), *steps)
                if not isinstance(resource, WalDir)
            ]
            changes[name] = diff(resources, old.facts[name])
        return cls(
            run,
            old,
            data,
            id_,
            token,
            bump,
            changes,
            snapshot.manifest,
            snapshot.last_entry,
            leases,
        )

    @property
    def revision(self) -> int:
        info = self.snapshot.info
        return info.stored_revision + self.bump if self.bump else info.revision

    @property
    def _unedited_revision(self) -> int:
        """The first revision, or 0 if the data differs from that of ``source``."""
        is_source = self.source and self.source.sha256 == self.snapshot.info.sha256
        has_new_leases = self.leases and self.leases.ended
        return self.revision if is_source and not has_new_leases else 0

    @property
    def result(self) -> str:
        """A summary of the outcome for the operator."""
        old_data = (
            f"; the old data is set aside as {self.id}: `inv snapshot.list --set-aside`"
        )
        had_data = any(fact.data for fact in self.old.facts.values())
        return (
            f"{count(len(self.run.names), 'member')} healthy, revision"
            f" {self.revision}{old_data if had_data else ''}"
        )

    def prepare(self) -> None:
        """Do everything that is possible while the old cluster is running.

        If staging fails, the staged data is deleted.
        """
        run = self.run
        early = {
            name: [change for change in changes_on_host if precedes_stop(change)]
            for name, changes_on_host in self.changes.items()
        }
        host_changes.push(run, early, self.old.facts)
        # Find configuration errors before the cluster is stopped.
        host_changes.test_config(run, self.changes)
        with self.discard_on_error():
            self._stage()
            self._restage_if_leases_changed()

    def _stage(self) -> None:
        data = self.leases.apply(self.snapshot) if self.leases else self.snapshot
        replace(self, snapshot=data)._send_and_restore()

    def _restage_if_leases_changed(self) -> None:
        if self.leases and self.leases.catch_up():
            self._stage()

    def _send_and_restore(self) -> None:
        run = self.run
        run.ui.step(
            f"Send the snapshot to {', '.join(run.names)} and restore it next to the"
            " old data"
        )
        file = OutgoingFile(self.snapshot.path)
        with run.ui.transfer("send to") as progress:
            run.fleet.all(
                lambda host: host_steps.stage(
                    host,
                    self.id,
                    self.snapshot.info,
                    file,
                    desired.wal_path(host.member, self.old.facts[host.name]),
                    self._restore_command(host.name),
                    progress,
                )
            )
            if self._may_have_stale_tokens():
                # As with revisions, no cluster's index grows faster than once per
                # microsecond.
                index = int(run.now().timestamp() * 1_000_000)
                run.fleet.all(lambda host: raise_raft_index(host, self.id, index))

    def _may_have_stale_tokens(self) -> bool:
        if users_in(self.snapshot.path).users:
            return True
        return bool(self.old.with_quorum) and auth_state.is_known_to_be_on(self.run)

    def _restore_command(self, name: str) -> list[str]:
        """Return the etcdutl or etcdctl command that restores this member's data."""
        cluster = self.run.config.cluster
        binary = restore_tool(cluster.version)
        scheme = "https" if cluster.tls else "http"
        urls = {
            member.name: member.peer_endpoint.url(scheme)
            for member in self.run.config.members
        }
        members = ",".join(f"{member}={url}" for member, url in urls.items())
        return [
            f"{paths.RELEASES}/{cluster.version}/{binary}",
            f"--name={name}",
            f"--initial-cluster={members}",
            f"--initial-cluster-token={self.token}",
            f"--initial-advertise-peer-urls={urls[name]}",
            *(["--skip-hash-check"] if self.snapshot.info.raw else []),
            *(
                [f"--bump-revision={self.bump}", "--mark-compacted"]
                if self.bump
                else []
            ),
        ]

    @contextmanager
    def discard_on_error(self) -> Iterator[None]:
        """Delete the staged data if the block fails or is interrupted."""
        try:
            yield
        except BaseException:
            with self.run.interrupts.rolling_back(
                "the staged files were being deleted"
            ):
                self._discard()
            raise

    def _discard(self) -> None:
        self.run.reconnect()  # Ctrl-C has closed every connection
        failed = roll_back_data(self.run, self.id).errors
        if failed:
            self.run.ui.warn(
                f"a copy of the snapshot may remain in /var/lib/etcd/restore-{self.id}"
                f" on {', '.join(failed)}; the next restore deletes it"
            )
        self.run.ui.line("deleted the staged files; nothing was restored")

    def start_new_cluster(self) -> dict[str, int]:
        """Stop the old cluster, swap the data, then start and verify the new cluster.

        This is the only part of the swap with downtime. It rolls back on any error.
        Return the PID of each old member that has stopped cleanly.
        """
        run = self.run
        id_ = self.id
        late = {
            name: [change for change in changes_on_host if not precedes_stop(change)]
            for name, changes_on_host in self.changes.items()
        }
        may_have_served = False
        try:
            clean_stops = self._stop_old_cluster()
            self._restage_if_leases_changed()
            run.ui.step("Swap the data and start the new cluster")
            mark = ["unsaved"] if self.is_unsaved else []
            run.fleet.all(lambda host: host_steps.step(host, "swap", id_, *mark))
            host_changes.push(run, late)
            may_have_served = True
            run.fleet.all(lambda host: host_steps.step(host, "release"))
            restored = run.without_password()
            verbs = dict.fromkeys(run.names, "start")
            start_without_rollback(restored, verbs, verbs, self.snapshot.info.size)
            wait_for_quorum(restored, run.names)
            views = wait_for_ids(restored)
            self._check(restored, views)
            if self.old.is_kubeadm:
                self._record_pods(views)
            else:
                record_joined(run, self.old.facts, views, self.token)
        except BaseException as error:
            with run.interrupts.rolling_back("the old data was being put back"):
                outcome = self._roll_back()
            if may_have_served and self.leases and self.leases.kept:
                request_restart(run)  # the old data has none of the locks taken since
            if isinstance(error, HostsFailed):
                raise HostsFailed(error.reasons, hint=outcome) from None
            if isinstance(error, Denied):
                outcome += (
                    "; if the snapshot has a different password: `inv stop`; then run"
                    " the same command with that password"
                )
            if isinstance(error, OpsError):
                raise OpsError(f"nothing was restored: {error}", hint=outcome) from None
            raise
        return clean_stops

    def _record_pods(self, views: Views) -> None:
        def record(host: Host) -> None:
            status = statuses_of(views)[host.name]
            ids = f"{status.cluster_id:x}", f"{status.member_id:x}"
            host_steps.step(host, "record_cluster", *ids, self.token)

        self.run.fleet.all(record)

    def commit(self, repository: Repository, task: str) -> None:
        """Set the old data aside and record the new timeline.

        After this, the swap cannot be undone.
        """
        self.run.restored_file = self.snapshot.path
        try:
            fork = self.source, self.last_entry, self._unedited_revision
            record = partial(start_timeline, repository, task, *fork)
            set_old_data_aside(
                self.run, self.id, self.run.names, record, finishes=not self.is_unsaved
            )
        except HostsFailed as error:
            raise HostsFailed(error.reasons, hint=RESUME_HINT) from None

    def _stop_old_cluster(self) -> dict[str, int]:
        """Stop all members, the leader last, and return the PIDs of the clean stops.

        Hosts where etcd is not running are also blocked from starting it.
        """
        run = self.run
        running = self.old.running
        run.ui.step(
            f"Stop {', '.join(running)}"
            if running
            else "Block etcd from starting (no member is running)"
        )
        run.note_dependents(run.names)
        leader = running[-1:]
        pids: dict[str, int] = {}
        for names in ([name for name in run.names if name not in leader], leader):
            pids |= run.fleet.all(lambda host: host_steps.halt(host, self.id), names)
        return {name: pid for name, pid in pids.items() if pid}

    def _check(self, run: Run, views: Views) -> None:
        """Verify that the cluster is new and healthy and has the snapshot's data."""
        statuses = statuses_of(views).values()
        ids = {status.cluster_id for status in statuses}
        if ids & self.old.cluster_ids:
            raise Unhealthy(
                "the members are still running in the old cluster"
                f" ({next(iter(ids)):x})"
            )
        # An election may still be in progress.
        health_gate.wait_healthy(run, poll=health_gate.query_ignoring_alarms)
        alarms = {alarm.kind for status in statuses for alarm in status.alarms}
        if alarms:
            run.ui.warn(
                f"the snapshot has an active alarm ({', '.join(sorted(alarms))}), and"
                " writes are rejected until it is cleared: `inv alarms`"
            )
        size = self.snapshot.info.size
        by_member = run.fleet.all(
            lambda host: compare_data.query_member_data(host, self.revision, size)
        )
        manifest = self.snapshot.manifest
        if manifest and self.leases and self.leases.ended:  # the hash covers their IDs
            manifest = manifest.model_copy(update={"hash": None})
        check_restored_data(by_member, manifest, self.revision, bumped=bool(self.bump))
        for name, data in by_member.items():
            if data.hash is None:
                run.ui.warn(
                    f"{name} did not return a hash of its data in time; compare the"
                    " members later: `inv check-data`"
                )

    def _roll_back(self) -> str:
        """Put the old data back and start the old cluster on the reachable hosts.

        Return a description of the outcome.
        """
        run = self.run
        old = self.old
        run.reconnect()  # Ctrl-C has closed every connection
        run.ui.step("Put the old data back")
        undone = roll_back_data(run, self.id)
        start_errors: Sequence[OpsError] = ()
        try:
            names = [name for name in old.running if name in undone]
            start_old_members(run, old, names)
        except OpsError as error:
            start_errors = error.failures
        for failure in (*undone.errors.values(), *start_errors):
            run.ui.warn(str(failure))
        if undone.errors:
            outcome = (
                "could not put the old data back on every host; once the hosts"
                " respond: `inv restore-undo`; if this was a recovery, repeat:"
                " `inv recover`"
            )
        elif start_errors:
            outcome = "the old data is back, but a member failed to start: `inv status`"
        elif old.cluster_ids:
            ids = ", ".join(f"{cluster_id:x}" for cluster_id in old.cluster_ids)
            outcome = f"the old data is back, and the old cluster ({ids}) is serving"
        else:
            outcome = "the old data is back, and as before, no member is running"
        run.ui.line(outcome)
        return outcome


def precedes_stop(change: Change) -> bool:
    """Return whether the change is applied while the old cluster is still running.

    Staging depends on these changes, and they do not affect the running members.
    """
    return isinstance(change.resource, Release | User | DataDirMount | Directory)


def newest_revision(run: Run, stored: Iterable[Manifest], stopped: Facts) -> int:
    """Return the highest revision in this cluster's backups and ``stopped`` members."""
    backups = [
        backup.revision
        for backup in stored
        if backup.cluster == run.config.cluster.name
    ]

    def read(host: Host) -> int:
        return host_steps.stored_revision(host, stopped[host.name].database_size)

    return max([0, *backups, *run.fleet.all(read, [*stopped]).values()])


def record_joined(run: Run, facts: Facts, views: Views, token: str) -> None:
    """Write identity.json on every host, replacing the old cluster's identity."""
    unrecorded = {name: replace(fact, identity={}) for name, fact in facts.items()}
    host_changes.record_joined(run, unrecorded, views, token, run.names)


def roll_back_data(run: Run, id_: str) -> HostResults[str]:
    """Undo restore ``id_`` on every reachable host and return the per-host results.

    This starts no systemd unit, but the kubelet restarts static pods.
    """
    return run.fleet.try_all(lambda host: host_steps.step(host, "undo", id_))


def set_old_data_aside(
    run: Run,
    id_: str,
    names: Sequence[str],
    on_sealed: Callable[[], None] = lambda: None,
    *,
    finishes: bool = True,
) -> None:
    """Complete restore ``id_`` by setting aside the data that it replaced.

    Every host is sealed before any commits, because a commit leaves no trace on a host
    that had no data. If only that host had committed, the next run would not know that
    the others must not be undone.

    ``on_sealed`` runs between the two rounds, so if the run is killed during it, the
    next run still finds the restore unfinished. Without ``finishes``, it stays so.
    """
    run.fleet.all(lambda host: host_steps.step(host, "seal", id_), names)
    on_sealed()
    run.fleet.all(
        lambda host: host_steps.step(host, "commit" if finishes else "set_aside", id_),
        names,
    )
    run.resume_dependents()


def start_old_members(run: Run, old: OldCluster, names: Sequence[str]) -> None:
    """Start these members from their old data and wait for each to have a quorum."""
    start_members(run, old.facts, dict.fromkeys(names, "start"), size=old.database_size)
    wait_for_quorum(run, names)


def wait_for_quorum(run: Run, names: Sequence[str]) -> None:
    """Wait until each of these members has a quorum, regardless of alarms.

    Raise ``Unhealthy`` on timeout.
    """

    def blockers(views: Views) -> Sequence[Reason]:
        return [
            why_unhealthy(name, views) or Reason("no quorum", host=name)
            for name in members_without_quorum(views)
        ]

    health_gate.wait_until(run, lambda: query_members(run, names), blockers)


def wait_for_ids(run: Run) -> Views:
    """Wait until every member reports its IDs and a leader, so they can be recorded.

    A successful health check does not imply this: the status is a separate query, which
    may have timed out or returned before the election ended.
    """

    def blockers(views: Views) -> Sequence[Reason]:
        joined = [name for name, status in statuses_of(views).items() if status.leader]
        return [
            why_unhealthy(name, views) or Reason("has no leader", host=name)
            for name in views.names
            if name not in joined
        ]

    return health_gate.wait_until(run, lambda: query_members(run, run.names), blockers)
