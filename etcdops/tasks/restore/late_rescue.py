"""The rescue backup of a healthy cluster, taken after the new cluster serves.

It is made from the data that the restore has set aside, so it does not delay the
restore, and has every acknowledged write. Until it is stored, that data is marked as
*unsaved* on each host, and the tasks that could delete it call ``store_unsaved`` first.

Usually it is a copy of the old leader's database (``LateRescue``). If anything about
that copy is in doubt, the data is chosen as for ``restore --from-set-aside``.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Self

from etcdops import host_scripts
from etcdops.errors import (
    DamagedData,
    DiskFull,
    HostsFailed,
    LockLost,
    OpsError,
    Reason,
)
from etcdops.formats.etcd.releases import hashes_deleted_keys
from etcdops.formats.etcd.restore_state import RestoreState
from etcdops.formats.etcd_files.bbolt import Database
from etcdops.formats.etcd_files.read_keys import count_keys
from etcdops.formats.etcd_files.verify import SnapshotInfo, seal
from etcdops.formats.etcd_files.wal_entries import last_entry_in
from etcdops.formats.etcd_state.hashkv import hash_of_file
from etcdops.recovery.repository.find import Backups, open_backups
from etcdops.recovery.snapshots import create
from etcdops.recovery.snapshots.take_snapshot import build_manifest, describe_member
from etcdops.recovery.store.fetch_file import fetch_file, require_free_space
from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.cluster import compare_data
from etcdops.remote.cluster.compare_data import MemberData
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.hosts.facts import views_of
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh.background import in_background
from etcdops.tasks.restore import host_steps
from etcdops.tasks.restore.from_set_aside import read_set_aside
from etcdops.tasks.restore.old_cluster import OldCluster
from etcdops.tasks.restore.swap_data import RESUME_HINT
from etcdops.tasks.restore.verdict import Overrides
from etcdops.tolerated import tolerate

STORE_OLD_DATA = "store the old data as a rescue backup"
NOT_STORED = Reason(
    "the old data has no rescue backup and is only set aside on the hosts",
    "`inv snapshot.list --set-aside`",
)
UNSAVED_HINT = "fix that error, or see docs/backup.md#delete-old-data-directories"
MIN_MEMBERS = 3  # with fewer, no majority could outvote a damaged copy


def can_wait(old: OldCluster) -> bool:
    """Return whether the rescue backup of ``old`` can be taken after it has stopped."""
    statuses = old.statuses
    return (
        len(old.facts) >= MIN_MEMBERS
        and {*old.with_quorum} == {*statuses} == {*old.running} == {*old.facts}
        and statuses[old.running[-1]].is_leader
        and len(old.cluster_ids) == 1
        and not (old.split or old.unfinished)
        and create.can_take_complete_snapshot(views_of(old.facts))
        # Only systemd records whether etcd has stopped cleanly.
        and not any(fact.runtime.in_container for fact in old.facts.values())
        and not any(hashes_deleted_keys(status.version) for status in statuses.values())
    )


@dataclass(frozen=True)
class LateRescue:
    """What was noted about the old cluster just before it stopped.

    Attributes:
        report: The leader's description of itself, for the manifest.
        witness: The follower whose data had ``expected`` as its hash at ``revision``.
    """

    old: OldCluster
    report: dict[str, str]
    witness: str
    revision: int
    expected: MemberData

    @classmethod
    def prepare(cls, run: Run, old: OldCluster) -> Self | None:
        """Query the running cluster, or return None if the backup cannot wait."""
        if not can_wait(old):
            return None
        # Hashing pauses a member's writes, so it is left to a follower.
        witness, *_, leader = old.running
        status = old.statuses[witness]
        with tolerate(OpsError):
            report = in_background(partial(describe_member, run.fleet[leader]))
            expected = compare_data.query_member_data(
                run.fleet[witness], status.revision, status.db_size
            )
            if expected.hash is not None:
                return cls(old, report.result(), witness, status.revision, expected)
        return None

    def store(
        self, backups: Backups, aside: str, clean_stops: Mapping[str, int]
    ) -> None:
        """Store the data that is set aside as ``aside``, or raise ``OpsError``.

        ``clean_stops`` has the PID of each member that was stopped without a failure.
        """
        run = backups.run
        path = backups.work / "old-leader.db"
        run.ui.step(f"Store the old data of {self._leader}")
        try:
            manifest = self._fetch(run, aside, path, clean_stops)
        except LockLost, DiskFull:
            raise
        except OpsError as error:
            path.unlink(missing_ok=True)
            run.ui.line(f"cannot rely on this copy alone: {error.summary}")
            _store_chosen_copy(backups, aside, _read_states(run))
        else:
            backups.repository.add_rescue(path, manifest, is_required=True)
            _mark_saved(run, aside, run.names)
        finally:
            path.unlink(missing_ok=True)

    @property
    def _leader(self) -> str:
        return self.old.running[-1]

    def _fetch(
        self, run: Run, aside: str, path: Path, clean_stops: Mapping[str, int]
    ) -> Manifest:
        """Fetch the leader's database, or raise ``OpsError`` if it may lack a write.

        A member applies a write before it acknowledges it, and a clean stop leaves all
        that it has applied in its database.
        """
        for name, fact in self.old.facts.items():
            if clean_stops.get(name) != fact.unit.pid:
                raise OpsError(f"{name} did not stop cleanly")
        host = run.fleet[self._leader]
        require_free_space(path.parent, self.old.database_size)
        send = partial(host.run, host_scripts.SEND_MEMBER_FILE, aside, "db")
        with run.ui.transfer("fetch from") as progress:
            fetch_file(host, send, path, progress)
        with Database(path) as database:
            database.check()
        info = seal(path)
        entry = last_entry_in(path)
        entries = run.fleet.all(
            lambda other: host_steps.last_entry_set_aside(other, aside),
            self.old.running[:-1],
        )
        if ahead := [name for name in entries if entries[name] > entry]:
            raise OpsError(f"the data of {', '.join(ahead)} is newer")
        data = self._verified_data(path, info)
        cluster = run.config.cluster.name
        manifest = build_manifest(host, cluster, self.report, info, data)
        return manifest.model_copy(update={"entry": entry, "complete": True})

    def _verified_data(self, path: Path, info: SnapshotInfo) -> MemberData:
        """Return what etcd would report for the file, if it agrees with the witness."""
        expected = self.expected
        compacted = max(expected.compact_revision or 0, 0)
        if (info.compact_revision or 0) != compacted:
            raise OpsError(f"it was compacted after {self.witness} had been queried")
        hash_ = hash_of_file(path, self.revision)
        if info.revision < self.revision or hash_ != expected.hash:
            raise DamagedData(f"it differs from the data of {self.witness}")
        if info.revision > self.revision:
            hash_ = hash_of_file(path, info.revision)
        keys = count_keys(path)
        # If every key has been deleted, etcd hashes the compacted records as well.
        return MemberData(
            info.revision, keys, hash_ if keys else None, expected.compact_revision
        )


def store_and_finish(run: Run, id_: str, store: Callable[[], None]) -> None:
    """Call ``store``, and only then record on the hosts that restore ``id_`` is over.

    A failure does not keep the restore unfinished, as that would block other tasks.
    """
    try:
        store()
    except LockLost:
        raise
    except OpsError as error:
        run.warn_and_continue(
            f"no rescue backup was stored: {error.summary}", NOT_STORED
        )
    try:
        run.fleet.all(lambda host: host_steps.step(host, "commit", id_))
    except HostsFailed as error:
        raise HostsFailed(error.reasons, hint=RESUME_HINT) from None


def store_unsaved(run: Run, only: str = "") -> None:
    """Store a rescue backup of the unsaved data on the hosts, or raise ``OpsError``.

    ``only`` limits this to the data that is set aside under that name.
    """
    states = _read_states(run)
    unsaved = {name for state in states.values() for name in state.unsaved}
    for aside in sorted(unsaved & {only} if only else unsaved):
        try:
            with open_backups(run) as backups:
                _store_chosen_copy(backups, aside, states)
        except LockLost:
            raise
        except OpsError as error:
            raise OpsError(
                f"could not store the old data {aside}, which has no rescue backup:"
                f" {error.summary}",
                hint=UNSAVED_HINT,
            ) from None


def _read_states(run: Run) -> dict[str, RestoreState]:
    return {name: view.restore for name, view in query_members(run, queries="").items()}


def _store_chosen_copy(
    backups: Backups, aside: str, states: Mapping[str, RestoreState]
) -> None:
    run = backups.run
    run.ui.step(f"Compare the members' copies of the old data {aside}, and store it")
    overrides = Overrides(accepts_loss=True)  # the hosts keep what it may omit
    snapshot, is_complete = read_set_aside(backups, states, aside, overrides)
    assert snapshot.manifest
    # When the old cluster stopped is unknown. With an earlier date, a restore to a
    # point in time could take this backup's last writes for older ones.
    update = {"complete": is_complete, "taken": run.now()}
    manifest = snapshot.manifest.model_copy(update=update)
    backups.repository.add_rescue(snapshot.path, manifest, is_required=True)
    _mark_saved(run, aside, [*states])


def _mark_saved(run: Run, aside: str, names: Sequence[str]) -> None:
    run.fleet.all(lambda host: host_steps.step(host, "mark_saved", aside), names)
