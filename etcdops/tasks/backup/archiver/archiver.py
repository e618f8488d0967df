"""Copies what is new in the cluster's WAL to the store, from whichever member has it.

It keeps no state of its own: the names in the store say where to go on. All members
have the same committed entries, so two archivers do no harm, and need no lock.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from datetime import timedelta

from etcdops.errors import HostError, HostsFailed, OpsError, Refused
from etcdops.formats.etcd.quorum_and_leader import quorum, statuses_of
from etcdops.formats.etcd.releases import minor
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

GAP_BACKUP_INTERVAL = 600.0  # seconds between two backups that a gap has caused
GAP_TIMEOUT = 30.0  # seconds for a silent member that may have what the others lack
FILL_RETRY_INTERVAL = 600.0  # seconds between two tries to fill a gap
# seconds between two looks for gaps, and at which timeline is the chosen one
LISTING_INTERVAL = 60.0
# A new archive begins at a backup of up to this age. After an older one, there may be
# more WAL to copy than a new backup has bytes.
MAX_FRESH_BACKUP_AGE = timedelta(hours=1)
ENCRYPTION_HINT = "set backup.age.recipients: docs/stores.md#encryption"


class Archiver:
    """``on_gap`` is told when the WAL archive gets a gap. ``sample`` is what a member has
    said last."""

    def __init__(self, run: Run, store: Store, on_gap: Callable[[str], None]) -> None:
        self.sample: MemberSample | None = None
        self._run = run
        self._store = store
        self._repository = Repository(run, store=store)
        self._on_gap = on_gap
        self._names = list(run.names)  # one that has failed goes to the end
        self._tail: WalTail | None = None
        self._unsent: Segment | None = None
        self._sent: ArchiveFile | None = None  # the last one
        # by cluster id: the backup from which the next segment leads on
        self._start_positions: dict[str, WalPosition] = {}
        # the member and its term, when it was last found not to be split off
        self._split_checked_for: tuple[str, int] | None = None
        self._next_backup = 0.0
        self._next_listing = 0.0
        self._listed: set[str] = set()
        self._next_gap_check = 0.0
        self._next_fill: dict[int, float] = {}  # by the entry before the gap

    def copy(self) -> list[ArchiveFile]:
        """Store all that was acknowledged until now. It can be called again after an
        error."""
        files = [self._send(self._unsent)] if self._unsent else []
        while True:
            try:
                segment = self._next_segment()
            except (TimelineNotChosen, WalDiverged):  # both advise a restore
                refuse_during_restore(query_members(self._run, queries=""))
                segment = self._next_segment()  # a restore may have just finished
            files.append(self._send(segment))
            if segment.times:
                break
        if self.sample and time.monotonic() >= self._next_gap_check:
            self._fill_gaps(self.sample)
        return files

    def record_recovery_point(self, newest: ArchiveFile) -> None:
        """For the metrics of the member that is followed."""
        try:
            if self._tail:
                limit = recovery_point_objective(self._run.config)
                self._tail.remote.record_recovery_point(newest.end.time, limit)
        except HostError:
            self._drop_member()

    def resume(self, run: Run, store: Store) -> None:
        """Go on with new connections, after ``close``."""
        self._run = run
        self._store = store
        self._repository = Repository(run, store=store)
        if segment := self._unsent:
            # Only the answer may have been lost. Some buckets refuse to overwrite, and
            # age makes a file of another size each time.
            for file in archive_files(store):
                if segment.is_stored_as(file):
                    self._unsent = None
                    self._sent = file

    def close(self) -> None:
        if self._tail:
            self._tail.remote.close()
            self._tail = None

    def _send(self, segment: Segment) -> ArchiveFile:
        # On a quiet cluster, two looks within one second give the same name.
        if self._sent and segment.is_stored_as(self._sent):
            return self._sent
        self._unsent = segment  # while the store is away, the hosts are left alone
        self._start_positions.pop(segment.cluster_id, None)
        self._sent = add_segment(self._run.config, self._store, segment)
        self._unsent = None
        return self._sent

    def _next_segment(self) -> Segment:
        if time.monotonic() >= self._next_listing:
            self._refresh_listing()
        if self._tail:
            # a new search says what is wrong
            with suppress(HostError, WalDiverged, TimelineNotChosen):
                self.sample = self._sample_member(self._tail.remote)
                return self._tail.next_segment(self.sample)
            self._drop_member()
        self._refresh_listing()
        deadline = time.monotonic() + GAP_TIMEOUT
        while True:  # each turn waits for a member, or goes on from a later backup
            errors: list[OpsError] = []
            for name in list(self._names):
                try:
                    return self._attach_to_member(name)
                except (HostError, TimelineNotChosen) as error:
                    if isinstance(error, HostError) and error.host != name:
                        raise  # of the store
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
        """Find the end of the WAL archive in the WAL of a member, and read on."""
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
            # again, because the store may have got more from another run since then
            self.sample = self._sample_member(remote)
            try:
                segment = tail.next_segment(self.sample)
            except WalDiverged:
                stop = ArchiveFile(sample.cluster_id, end.entry + 1, end, STOP)
                self._store.put(stop.path, b"")
                raise
            on_error.pop_all()
        self._run.ui.line(f"the WAL comes from {name}")
        self._tail = tail
        return segment

    def _sample_member(self, remote: RemoteWal) -> MemberSample:
        """Ask a member how far it is. Raises if its WAL must not be archived."""
        sample = remote.sample()
        # A member that is made a cluster of its own elects itself, in a new term.
        if self._split_checked_for != (remote.name, sample.status.term):
            _refuse_split_brain(self._run, remote, sample)
            self._split_checked_for = (remote.name, sample.status.term)
        require_chosen(self._repository.catalog(sample.cluster_id), sample.cluster_id)
        return sample

    def _refuse_passwords(self, sample: MemberSample) -> None:
        if minor(sample.status.version) == "3.4" and not self._run.config.backup.age:
            raise Refused(
                "etcd 3.4 writes passwords into its WAL, so that is stored only if it"
                " is encrypted",
                hint=ENCRYPTION_HINT,
                kind="log-has-passwords",
            )

    def _files_of(self, sample: MemberSample) -> list[ArchiveFile]:
        """List them for each search: upkeep may have archived since the last one."""
        files = archive_files(self._store)
        return [file for file in files if file.cluster_id == sample.cluster_id]

    def _end_of(self, sample: MemberSample, files: list[ArchiveFile]) -> WalPosition:
        """Where the WAL archive of this cluster ends; without one, at a backup."""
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
        """Notice that another timeline has been chosen, perhaps on another machine."""
        self._next_listing = time.monotonic() + LISTING_INTERVAL
        self._split_checked_for = None  # another host may have started since
        before = self._listed
        self._listed = {*self._store.files(TIMELINES_DIR), *self._store.files()}
        if self._listed != before:
            self._repository.forget_listing()
        send_records(self._repository)

    def _fill_gaps(self, sample: MemberSample) -> None:
        """The newest segment is stored by now, so lost ones at the end show as well."""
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
        """False if this member does not have the entries, or does not answer."""
        try:
            with closing(RemoteWal(self._run.fleet[name])) as remote:
                tail = WalTail(remote, gap.later.cluster_id, gap.end)
                for segment in tail.segments_before(
                    gap.later, self._sample_member(remote)
                ):
                    add_segment(self._run.config, self._store, segment)
        except HostError as error:
            if error.host != name:
                raise  # of the store
            return False
        except (WalDiverged, TimelineNotChosen):
            return False
        self._run.ui.warn(
            f"the store lacked the WAL from {show(gap.end.time)} to"
            f" {show(gap.later.end.time)}, and has got it from {name}"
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
            raise HostsFailed(
                errors, hint="to begin the WAL archive again: `inv backup`"
            )
        if not later:
            self._next_backup = time.monotonic() + GAP_BACKUP_INTERVAL
        self._start_positions[id_] = start = (
            min(later) if later else back_up(self._repository, sample)
        )
        if files:  # else the archive only begins later
            self._on_gap(
                f"the WAL archive has a gap from {show(end.time)} to"
                f" {show(start.time)}, and goes on from a backup:"
                f" {'; '.join(map(str, errors))}"
            )


def _refuse_split_brain(run: Run, remote: RemoteWal, sample: MemberSample) -> None:
    """Separate clusters with one id would write their WALs under the same names.

    A cluster that has most of the hosts is archived without asking the others, so that
    a host that is down does not delay it.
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
    """The newest backup, if it is as good as a new one. A restore has just made one."""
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
    """From a member like the one that has answered ``sample``: others may be on an old
    timeline, or in the middle of an upgrade."""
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
