"""Copy new WAL entries to the store, from any member that has them.

The archiver has no persistent state: the file names in the store determine where it
resumes. All members have the same committed entries, so two archivers can safely run at
once without a lock.
"""

import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from datetime import timedelta

from etcdops.errors import HostError, HostsFailed, OpsError, Refused
from etcdops.formats.etcd.quorum_and_leader import quorum, statuses_of
from etcdops.formats.etcd.releases import hashes_passwords_before_wal, minor
from etcdops.formats.etcd.running_restore import refuse_during_restore
from etcdops.formats.etcd.split_brain import find_split_brain
from etcdops.recovery.plan.catalog import Catalog
from etcdops.recovery.plan.timeline_record import TIMELINES_DIR
from etcdops.recovery.repository import new_backup
from etcdops.recovery.repository.freshness_metric import recovery_point_objective
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.repository.timeline_switch import (
    TimelineNotChosen,
    require_chosen,
    send_records,
)
from etcdops.recovery.store.archive.file_names import (
    STOP,
    ArchiveFile,
    WalPosition,
    end_of,
    entry_of,
    is_stopped,
)
from etcdops.recovery.store.archive.segments import Segment
from etcdops.recovery.store.archive.wal_archive import add_segment, archive_files
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.store import Store
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.time_args import show
from etcdops.tasks.backup.archiver.gaps import ArchiveGap, gaps_in, start_position
from etcdops.tasks.backup.archiver.remote_wal import MemberSample, RemoteWal
from etcdops.tasks.backup.archiver.tail import MissingEntry, WalDiverged, WalTail
from etcdops.tolerated import report_tolerated, tolerate

GAP_BACKUP_INTERVAL = 600.0  # minimum seconds between backups caused by a gap
GAP_TIMEOUT = 30.0  # seconds to wait for a member that may have missing entries
FILL_RETRY_INTERVAL = 600.0  # seconds between attempts to fill a gap
# Seconds between checks for gaps and for a change of the chosen timeline.
LISTING_INTERVAL = 60.0
# A new archive starts from an existing backup only up to this age. The WAL since an
# older one may be larger than a new backup.
MAX_FRESH_BACKUP_AGE = timedelta(hours=1)
ENCRYPTION_HINT = "set backup.age.recipients: docs/stores.md#encrypt-backups"


class Archiver:
    """A WAL copier that follows one member at a time, and fails over to the others.

    ``on_gap`` is called with a message whenever the archive has to skip entries.

    Attributes:
        sample: The most recent sample of a member, or None before the first one.
    """

    def __init__(self, run: Run, store: Store, on_gap: Callable[[str], None]) -> None:
        self.sample: MemberSample | None = None
        self._run = run
        self._store = store
        self._repository = Repository(run, store=store)
        self._on_gap = on_gap
        self._names = list(run.names)  # a member that fails moves to the end
        self._tail: WalTail | None = None
        self._unsent: Segment | None = None
        self._sent: ArchiveFile | None = None  # the most recently stored segment
        # For each cluster ID, the position of the backup that the next segment
        # continues from.
        self._start_positions: dict[str, WalPosition] = {}
        # The member and Raft term for which the split-brain check last passed.
        self._split_checked_for: tuple[str, int] | None = None
        self._next_backup = 0.0
        self._next_listing = 0.0
        self._listed: set[str] = set()
        self._bypassed: set[str] = set()  # disputed backups that no restore needs
        self._next_gap_check = 0.0
        self._next_fill: dict[int, float] = {}  # keyed by the entry before the gap

    def copy(self) -> list[ArchiveFile]:
        """Store every write acknowledged so far, and return the stored files.

        It is safe to call this again after an error.
        """
        files = [self._send(self._unsent)] if self._unsent else []
        while True:
            try:
                segment = self._next_segment()
            except (TimelineNotChosen, WalDiverged) as error:  # both advise a restore
                report_tolerated(error)
                refuse_during_restore(query_members(self._run, queries=""))
                segment = self._next_segment()  # a restore may have just finished
            files.append(self._send(segment))
            if segment.times:
                break
        if self.sample and time.monotonic() >= self._next_gap_check:
            self._fill_gaps(self.sample)
        return files

    def record_recovery_point(self, newest: ArchiveFile) -> None:
        """Publish the time of ``newest`` in the metrics of the followed member."""
        if self._is_blocked_by_dispute(newest.cluster_id):
            return
        try:
            if self._tail:
                limit = recovery_point_objective(self._run.config)
                self._tail.remote.record_recovery_point(newest.end.time, limit)
        except HostError as error:  # the next ``copy`` tries another member
            report_tolerated(error)
            self._drop_member()

    def _is_blocked_by_dispute(self, id_: str) -> bool:
        """Return whether there is a disputed backup that a restore cannot bypass."""
        disputed = set(self._repository.catalog(id_).disputed)
        if disputed - self._bypassed:
            # List the store again, because the cached listing lacks the latest WAL.
            if not Repository(self._run, id_, self._store).health().recovery_time:
                return True
            self._bypassed = disputed
        return False

    def resume(self, run: Run, store: Store) -> None:
        """Continue with new connections after ``close``."""
        self._run = run
        self._store = store
        self._repository = Repository(run, store=store)
        if segment := self._unsent:
            # The upload may have succeeded with only its response lost. Repeating it
            # could then fail: some buckets refuse overwrites, and age produces a file
            # of a different size each time.
            for file in archive_files(store):
                if segment.is_stored_as(file):
                    self._unsent = None
                    self._sent = file

    def close(self) -> None:
        if self._tail:
            self._tail.remote.close()
            self._tail = None

    def _send(self, segment: Segment) -> ArchiveFile:
        # On an idle cluster, two samples in the same second produce the same name.
        if self._sent and segment.is_stored_as(self._sent):
            return self._sent
        self._unsent = segment  # while the store is down, only this is retried
        self._start_positions.pop(segment.cluster_id, None)
        self._sent = add_segment(self._run.config, self._store, segment)
        self._unsent = None
        return self._sent

    def _next_segment(self) -> Segment:
        if time.monotonic() >= self._next_listing:
            self._refresh_listing()
        if self._tail:
            # On failure, search all members below, which reports any lasting error.
            with tolerate(HostError, WalDiverged, TimelineNotChosen):
                self.sample = self._sample_member(self._tail.remote)
                return self._tail.next_segment(self.sample)
            self._drop_member()
        self._refresh_listing()
        deadline = time.monotonic() + GAP_TIMEOUT
        # Each iteration either waits for a member or skips to a later backup.
        while True:
            errors: list[OpsError] = []
            for name in list(self._names):
                try:
                    return self._attach_to_member(name)
                except (HostError, TimelineNotChosen) as error:
                    if isinstance(error, HostError) and error.host != name:
                        raise  # the store failed, not the member
                    errors.append(error)
                    self._drop_member()
            gaps = [error for error in errors if isinstance(error, MissingEntry)]
            if not self.sample or not gaps:
                refusals = (
                    error for error in errors if isinstance(error, TimelineNotChosen)
                )
                raise next(refusals, HostsFailed(errors, hint="`inv status`"))
            if gaps == errors or time.monotonic() >= deadline:
                self._resume_after_gap(self.sample, errors)
            else:
                time.sleep(GAP_TIMEOUT / 6)

    def _drop_member(self) -> None:
        self.close()
        self._names.append(self._names.pop(0))

    def _attach_to_member(self, name: str) -> Segment:
        """Find the archive's end in a member's WAL, and return the next segment."""
        remote = RemoteWal(self._run.fleet[name])
        with ExitStack() as on_error:
            on_error.callback(remote.close)
            sample = self._sample_member(remote)
            self._refuse_passwords(sample)
            files = self._files_of(sample)
            end = self._end_of(sample, files)
            if is_stopped(files):
                raise WalDiverged(end, name)
            tail = WalTail(remote, sample.cluster_id, end)
            # Sample again: another run may have extended the archive since then.
            self.sample = self._sample_member(remote)
            try:
                segment = tail.next_segment(self.sample)
            except WalDiverged:
                stop = ArchiveFile(sample.cluster_id, end.entry + 1, end, STOP)
                self._store.put(stop.path, b"")
                raise
            on_error.pop_all()
        self._run.ui.line(f"reading the WAL from {name}")
        self._tail = tail
        return segment

    def _sample_member(self, remote: RemoteWal) -> MemberSample:
        """Sample a member's progress; raise if its WAL must not be archived."""
        sample = remote.sample()
        # A member that is forced into its own cluster elects itself in a new term, so
        # repeat the check whenever the term changes.
        if self._split_checked_for != (remote.name, sample.status.term):
            _refuse_split_brain(self._run, remote, sample)
            self._split_checked_for = (remote.name, sample.status.term)
        require_chosen(self._repository.catalog(sample.cluster_id), sample.cluster_id)
        return sample

    def _refuse_passwords(self, sample: MemberSample) -> None:
        has_passwords = not hashes_passwords_before_wal(sample.status.version)
        if has_passwords and not self._run.config.backup.age:
            raise Refused(
                "etcd 3.4 writes passwords into its WAL, so the WAL is archived only"
                " with encryption",
                hint=ENCRYPTION_HINT,
                kind="log-has-passwords",
            )

    def _files_of(self, sample: MemberSample) -> list[ArchiveFile]:
        """List the archive files of the sampled cluster.

        The result is not cached, because upkeep may add files at any time.
        """
        files = archive_files(self._store)
        return [file for file in files if file.cluster_id == sample.cluster_id]

    def _end_of(self, sample: MemberSample, files: list[ArchiveFile]) -> WalPosition:
        """Return the position from which archiving continues.

        If the cluster has no archive yet, start from a recent backup, or take a new
        one.
        """
        id_ = sample.cluster_id
        if not files and id_ not in self._start_positions:
            fresh = fresh_backup(self._repository.catalog(id_), sample)
            self._start_positions[id_] = (
                start_position(fresh) if fresh else back_up(self._repository, sample)
            )
        ends = [file.end for file in files]
        if id_ in self._start_positions:
            ends.append(self._start_positions[id_])
        return max(ends)

    def _refresh_listing(self) -> None:
        """List the store again, in case another machine has chosen a new timeline."""
        self._next_listing = time.monotonic() + LISTING_INTERVAL
        self._split_checked_for = None  # another host may have started since
        before = self._listed
        self._listed = {*self._store.files(TIMELINES_DIR), *self._store.files()}
        if self._listed != before:
            self._repository.forget_listing()
        send_records(self._repository)

    def _fill_gaps(self, sample: MemberSample) -> None:
        """Try to fill the gaps in the archive from the members' WALs.

        Call this after storing the newest segment, so that segments lost from the end
        of the archive also show up as a gap.
        """
        now = time.monotonic()
        self._next_gap_check = now + LISTING_INTERVAL
        bases = (
            self._repository.catalog(sample.cluster_id)
            .timeline(sample.cluster_id)
            .bases
        )
        for gap in gaps_in(self._files_of(sample), bases):
            if now < self._next_fill.get(gap.end.entry, 0):
                continue
            if not any(self._fill(gap, name) for name in self._names):
                self._next_fill[gap.end.entry] = now + FILL_RETRY_INTERVAL

    def _fill(self, gap: ArchiveGap, name: str) -> bool:
        """Fill ``gap`` from one member; return False if that member cannot do so."""
        try:
            with closing(RemoteWal(self._run.fleet[name])) as remote:
                tail = WalTail(remote, gap.later.cluster_id, gap.end)
                for segment in tail.segments_before(
                    gap.later, self._sample_member(remote)
                ):
                    add_segment(self._run.config, self._store, segment)
        except HostError as error:
            if error.host != name:
                raise  # the store failed, not the member
            return False
        except (WalDiverged, TimelineNotChosen) as error:
            report_tolerated(error)
            return False
        self._run.ui.warn(
            f"the store was missing the WAL from {show(gap.end.time)} to"
            f" {show(gap.later.end.time)}; filled the gap from {name}"
        )
        return True

    def _resume_after_gap(self, sample: MemberSample, errors: list[OpsError]) -> None:
        id_ = sample.cluster_id
        files = self._files_of(sample)
        end = self._end_of(sample, files)
        later = [
            end_of(backup)
            for backup in self._store.manifests()
            if backup.cluster_id == id_ and entry_of(backup) > end.entry
        ]
        if not later and time.monotonic() < self._next_backup:
            raise HostsFailed(errors, hint="to restart the WAL archive: `inv backup`")
        if not later:
            self._next_backup = time.monotonic() + GAP_BACKUP_INTERVAL
        self._start_positions[id_] = start = (
            min(later) if later else back_up(self._repository, sample)
        )
        if files:  # an empty archive has no gap; it just starts later
            self._on_gap(
                f"the WAL archive has a gap from {show(end.time)} to"
                f" {show(start.time)}, and resumes from a backup:"
                f" {'; '.join(map(str, errors))}"
            )


def _refuse_split_brain(run: Run, remote: RemoteWal, sample: MemberSample) -> None:
    """Raise ``HostError`` if the hosts form separate clusters with the same ID.

    Their segments would collide in the store. If the member's cluster includes a
    majority of the hosts, skip querying the others, so that a host that is down causes
    no delay.
    """
    if remote.count_members() >= quorum(len(run.names)):
        return
    with_same_id = {
        name: view
        for name, view in query_members(run).items()
        if view.status and view.status.cluster_id == sample.status.cluster_id
    }
    if find_split_brain(with_same_id):
        raise HostError(
            "the hosts are separate clusters, so the WAL is not archived",
            host=remote.name,
        )


def fresh_backup(catalog: Catalog, sample: MemberSample) -> Manifest | None:
    """Return the newest backup if a new archive can start from it, or else None.

    This avoids a redundant backup, for example right after a restore.
    """
    keys = catalog.listing.keys
    for backup in catalog.timeline(sample.cluster_id).bases[-1:]:
        if (
            abs(sample.time - backup.taken) <= MAX_FRESH_BACKUP_AGE
            and 0 <= entry_of(backup) <= sample.status.applied
            and backup.revision <= sample.revision
            and minor(backup.etcd_version) == minor(sample.status.version)
            and not keys.is_outdated(backup)
        ):
            return backup
    return None


def back_up(repository: Repository, sample: MemberSample) -> WalPosition:
    """Take a backup, and return the position from which the archive continues.

    Use only members with the same cluster ID and minor version as ``sample``. Others
    may be on an old timeline, or at a different stage of an upgrade.
    """
    run = repository.run
    views = query_members(run)
    kind = sample.status.cluster_id, minor(sample.status.version)
    others = [
        name
        for name, status in statuses_of(views).items()
        if (status.cluster_id, minor(status.version)) != kind
    ]
    backup = new_backup.backup_without_pruning(run, views.without(others), repository)
    return start_position(backup)
