"""End the sessions of clients whose locks a restore or recovery would change.

A lock is a key that is attached to its holder's lease, and the holder believes in it
for as long as it can renew that lease. If the restored data had the lease, but with
other keys, two clients could hold one lock indefinitely.

So a lease keeps its ID only if the old cluster is known to have had the same keys on it
when it stopped. Every other lease is *ended*: it gets a new ID in the data that is
staged. Its client finds out at its next renewal, and its keys last for one more TTL.
The new cluster never has the old ID, even if the run is killed.
"""

from collections.abc import Collection
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Self

from etcdops.errors import OpsError, Reason
from etcdops.formats.etcd.quorum_and_leader import quorum
from etcdops.formats.etcd_files.schema import DecodeError
from etcdops.formats.etcd_files.wal_entries import last_entry_in
from etcdops.formats.etcd_state.leases import HeldKeys, Holdings, holdings_in, renumber
from etcdops.formats.etcd_state.users import UnsupportedRequest
from etcdops.output import count
from etcdops.recovery.snapshots import create
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.store.fetch_file import require_free_space
from etcdops.remote.hosts.facts import views_of
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import Host
from etcdops.tasks.restore.old_cluster import OldCluster
from etcdops.tasks.restore.wal_tail import WalCursor
from etcdops.tolerated import tolerate

SHARED_LOCKS = "two clients of this cluster may now hold the same lock"
RESTART_LOCK_HOLDERS = (
    "restart every application that uses locks, leases or elections, except Patroni"
)


@dataclass
class LeaseCutover:
    """The decision on each lease in the restored data.

    Attributes:
        restored: The leases in that data, except those of Patroni and Kubernetes.
        kept: The leases that are unchanged so far. The others are ended.
        tails: The members whose WALs show any later change, with the position in each.
    """

    run: Run
    work: Path
    restored: Holdings
    kept: Collection[int] = ()
    tails: dict[str, WalCursor] = field(default_factory=dict)

    @classmethod
    def for_restore(
        cls,
        run: Run,
        work: Path,
        restored: Holdings,
        old: OldCluster,
        *,
        had_other_data: bool,
    ) -> Self:
        """Compare the leases with those of the old cluster, if it is serving.

        Pass ``had_other_data`` if clients may have taken locks in the data of an
        interrupted restore, which the old cluster knows nothing about.
        """
        is_serving = create.can_take_complete_snapshot(views_of(old.facts))
        if restored and is_serving and not had_other_data:
            with tolerate(OpsError):
                return cls(run, work, restored)._compared_with(old)
        return cls(run, work, restored)

    @classmethod
    def for_recovery(
        cls,
        run: Run,
        work: Path,
        restored: Holdings,
        old: OldCluster,
        *,
        is_complete: bool,
    ) -> Self:
        """Keep the leases only if the recovered data has every acknowledged write.

        That is so if it ``is_complete``, with the writes of all hosts that have data,
        and the other members were too few to commit a write on their own.
        """
        membership = old.membership(run.config)
        with_data = {name for name, fact in old.facts.items() if fact.has_data}
        may_lack_writes = membership.is_quorum({*membership.voters} - with_data)
        is_unchanged = is_complete and not may_lack_writes
        return cls(run, work, restored, restored.keys() if is_unchanged else ())

    def _compared_with(self, old: OldCluster) -> Self:
        run = self.run
        views = views_of(old.facts)
        path = self.work / "current-leases.db"
        run.ui.step("Compare the leases with those of the current cluster")
        try:
            create.snapshot_cluster(run, views, path)
            current = holdings_in(path)
            entry = last_entry_in(path)
        finally:
            path.unlink(missing_ok=True)
        # Every acknowledged write is in the WAL of at least one member of any quorum.
        needed = quorum(len(old.membership(run.config).voters))
        voters = [name for name, view in views.items() if view.can_commit][:needed]
        if len(voters) < needed:
            return self
        kept = {id_ for id_, keys in self.restored.items() if current.get(id_) == keys}
        return replace(
            self, kept=kept, tails={name: WalCursor(entry) for name in voters}
        )

    @property
    def ended(self) -> set[int]:
        return self.restored.keys() - self.kept

    def catch_up(self) -> bool:
        """End the leases that clients have changed since the last look at them.

        Return whether there are any, in which case the data must be staged again. The
        result is final once the old cluster has stopped.
        """
        if not (self.kept and self.tails):
            return False
        held = HeldKeys({id_: self.restored[id_] for id_ in self.kept})

        def changed_on(host: Host) -> set[int]:
            with tolerate(DecodeError, UnsupportedRequest):
                operations = self.tails[host.name].fetch(host, self.work)
                return {id_ for change in operations for id_ in held.changed_by(change)}
            return {*self.kept}

        unchanged: set[int] = set()
        with tolerate(OpsError):
            changed = self.run.fleet.all(changed_on, [*self.tails])
            unchanged = {*self.kept}.difference(*changed.values())
        has_changed = len(unchanged) < len(self.kept)
        self.kept = unchanged
        return has_changed

    def apply(self, snapshot: Snapshot) -> Snapshot:
        """Return ``snapshot``, or a copy of it in which the leases are ended."""
        ended = self.ended
        if not ended:
            return snapshot
        path = self.work / "ended-leases.db"
        try:
            require_free_space(self.work, snapshot.info.size)
            info = renumber(snapshot.path, ended, path)
        except OpsError as error:  # a restore needs only its source and its hosts
            path.unlink(missing_ok=True)
            self.run.ui.warn(f"could not end the clients' leases: {error.summary}")
            request_restart(self.run)
            return snapshot
        self.run.ui.line(
            f"ending {count(len(ended), 'lease')} of {len(self.restored)}, whose locks"
            " may have changed; the keys last for one more TTL"
        )
        return replace(snapshot, path=path, info=info)


def request_restart(run: Run) -> None:
    """List the restart of the applications as left to do, once.

    This is for data that goes into service with leases that could not be ended. Patroni
    is exempt, because it checks its leader key, and a restart could cause a failover.
    """
    if all(reason.message != SHARED_LOCKS for reason in run.left_to_do):
        run.left_to_do.append(Reason(SHARED_LOCKS, RESTART_LOCK_HOLDERS))
