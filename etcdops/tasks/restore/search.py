"""Read the copies of one timeline's data until choice.py is satisfied.

The caller adds what the hosts have. The store, the hosts' backups and replays of the
WAL are added here, as leads. Any of them may fail, as the others may be enough.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from functools import cache, cached_property, partial
from itertools import count
from pathlib import Path

from etcdops.errors import DamagedData, LockLost, OpsError, UsageError
from etcdops.formats.etcd.etcdctl_output import EndpointStatus
from etcdops.formats.etcd_files.verify import seal, verify_snapshot
from etcdops.formats.etcd_files.wal import Position
from etcdops.formats.etcd_files.wal_entries import last_entry_in
from etcdops.recovery.data_dir.key_comparison import KeyComparison, compare_keys
from etcdops.recovery.data_dir.repeat_restore import copy_with_revision
from etcdops.recovery.data_dir.start_points import StartPoint
from etcdops.recovery.execution.executor import Executor
from etcdops.recovery.execution.restored_snapshot import end_of_wal, snapshot_at_fork
from etcdops.recovery.plan.timeline import Timeline
from etcdops.recovery.plan.timeline_record import TimelineRecord
from etcdops.recovery.repository.find import Backups
from etcdops.recovery.snapshots import create
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.snapshots.snapshot_ref import LocalFile
from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.runs.run import Run
from etcdops.tasks.restore.candidates import (
    ARCHIVE,
    WAL_ORIGIN,
    Candidate,
    Kind,
    Lead,
    Trace,
)
from etcdops.tasks.restore.choice import DataChoice, DataEvidence, choose, next_lead
from etcdops.tasks.restore.member_copy import MemberCopy
from etcdops.tolerated import tolerate

MAX_BACKUPS = 3  # to compare with, each from a different member or for another purpose


@dataclass(eq=False)
class Search:
    """The evidence about the timeline ``cluster_id``, and the ways to add to it.

    Attributes:
        trusted: The copy that the operator has declared to be right, or ''.
        is_isolated: Whether to use only what the caller adds. After a split brain, the
            store and the WALs may belong to any of the clusters.
        wanted: The candidate that the operator asked for, if any.
        copies: The files that have been fetched from members, by name.
        rescued: The name of the rescue backup that has been stored for a member.
        obstacle: The last error that kept a source from being read, other than damage.
    """

    backups: Backups
    cluster_id: str
    trusted: str = ""
    is_isolated: bool = False
    wanted: Candidate | None = None
    candidates: list[Candidate] = field(default_factory=list)
    traces: list[Trace] = field(default_factory=list)
    copies: dict[str, MemberCopy] = field(default_factory=dict)
    rescued: dict[str, str] = field(default_factory=dict)
    obstacle: OpsError | None = None
    _leads: list[Lead] = field(default_factory=list)
    _stored: dict[str, Manifest] = field(default_factory=dict)  # the backups with leads
    _has_store: bool = False
    _unaudited: list[Candidate] = field(default_factory=list)

    def __post_init__(self) -> None:
        self._compare_once = cache(_compare)
        self._paths = (self.backups.work / f"candidate-{n}.db" for n in count())

    @property
    def run(self) -> Run:
        return self.backups.run

    @cached_property
    def executor(self) -> Executor:
        return Executor.with_hosts(self.backups, self.cluster_id)

    @property
    def timeline(self) -> Timeline:
        if self.is_isolated:
            return Timeline(self.cluster_id)
        return self.executor.catalog.timeline(self.cluster_id)

    def add_copy(self, copy: MemberCopy) -> None:
        """Add a member's WAL and, now or as a lead, its database."""
        self.copies[copy.name] = copy
        if copy.cluster_id not in ("", self.cluster_id):
            return
        if copy.is_read:
            self._add_database(copy)
        else:
            self._add_database_lead(copy.name, copy.wal.last)

    def add_saved(self, candidate: Candidate) -> None:
        """Add the snapshot that etcd has saved from a stopped member's data.

        Its last entries may be uncommitted, so a replay starts from the database.
        """
        self.candidates.insert(0, candidate)  # it wins a tie with an earlier look
        self._unaudited.append(candidate)
        if candidate.origin not in self.copies:
            self._add_database_lead(candidate.origin, candidate.position.index)

    def add_running(self, name: str, status: EndpointStatus) -> None:
        """Add a member that responds, with a snapshot of it as a lead."""
        read = partial(self.read_running, name)
        self.traces.append(Trace(f"the data of {name}", name, revision=status.revision))
        self._leads.append(Lead(Kind.DATABASE, name, name, status.applied, read))

    def read_running(self, name: str) -> Candidate:
        """Add a snapshot of what a member has applied, which needs no quorum."""
        run = self.run
        run.ui.step(f"Save the data of {name}")
        path = next(self._paths)
        views = query_members(run, [name], queries="status")
        views.raise_errors()
        manifest = create.snapshot_member(run, views, name, path, quorum=False)
        snapshot = Snapshot(manifest.name, path, verify_snapshot(path), manifest)
        candidate = self._add_committed(name, snapshot, name, f"the data of {name}")
        self._unaudited.append(candidate)
        return candidate

    def choose(self) -> DataChoice:
        """Follow every useful lead, and return the final choice."""
        self.add_store()
        while True:
            choice = self.choice_so_far()
            if lead := next_lead(choice, self._leads, self.trusted):
                self._leads.remove(lead)
                self._attempt(f"use {lead.origin}", lead.read)
            elif choice.chosen in self._unaudited and not choice.is_verified:
                self._unaudited.remove(choice.chosen)
                self._audit(choice.chosen)
            else:
                return choice

    def choice_so_far(self) -> DataChoice:
        traces = [*self.traces, *self._archive_traces()]
        for copy in self.copies.values():
            if copy.cluster_id in ("", self.cluster_id):
                traces += copy.traces
        return choose(
            DataEvidence(
                self.candidates, traces, self._compare, self.wanted, self.trusted
            )
        )

    def add_store(self) -> None:
        """Add the leads that need no member's database, and check ``trusted``."""
        if not (self.is_isolated or self._has_store):
            self._has_store = True
            self._add_backup_leads()
            self._add_first_state_lead()
        known = {lead.origin for lead in self._leads} | {*self.run.names, *self._stored}
        known |= {candidate.origin for candidate in self.candidates}
        if self.trusted and self.trusted not in {*known, WAL_ORIGIN}:
            raise UsageError(
                f"{self.trusted} is neither a member nor a backup of this data",
                hint="pass a name that the refusal has listed, or omit --trust-copy",
            )

    def _compare(self, first: Candidate, second: Candidate) -> KeyComparison:
        if first is second:
            return KeyComparison()
        return self._compare_once(*sorted([first, second], key=id))

    def _attempt(self, what: str, work: Callable[[], object]) -> None:
        try:
            work()
        except LockLost:
            raise
        except OpsError as error:
            self.run.ui.warn(f"could not {what}: {error.summary}")
            if not isinstance(error, DamagedData):
                self.obstacle = error

    # Members' databases

    def _copy_of(self, name: str) -> MemberCopy:
        if name not in self.copies:
            self.copies[name] = MemberCopy.with_wal(self.run, name, self.backups.work)
        return self.copies[name]

    def _add_database_lead(self, name: str, entry: int) -> None:
        def read() -> None:
            copy = self._copy_of(name)
            copy.rebuild()
            self._add_database(copy)

        self._leads.append(Lead(Kind.DATABASE, name, name, entry, read))

    def _add_database(self, copy: MemberCopy) -> None:
        if copy.rebuilt and copy.commit:
            self.candidates.append(copy.rebuilt)
            self._add_replay_lead(Kind.REPLAY, copy.rebuilt, copy.commit)

    def _audit(self, candidate: Candidate) -> None:
        """Check a snapshot that no copy confirms against its own member's WAL."""
        copy = self._copy_of(candidate.origin)
        try:
            audited = copy.audited(candidate)
        except DamagedData as damage:
            self.run.ui.warn(f"cannot use the data of {copy.name}: {damage.message}")
            self.wanted = None if self.wanted is candidate else self.wanted
            self.candidates = [
                other
                for other in self.candidates
                if other.origin != copy.name or other is copy.rebuilt
            ]
            self._leads = [
                lead
                for lead in self._leads
                if lead.origin != copy.name or lead.kind is Kind.DATABASE
            ]
            return
        self.candidates[self.candidates.index(candidate)] = audited
        self.wanted = audited if self.wanted is candidate else self.wanted

    # Backups

    @cached_property
    def _backups(self) -> dict[str, Manifest]:
        """The timeline's backups by name or path, newest first."""
        backups = {backup.name: backup for backup in self.timeline.backups}
        with tolerate(OpsError):  # they exist only if the store has failed before
            backups |= self.backups.repository.local_rescues()
        # Such a rescue may have uncommitted writes, and its member has the original.
        present = {candidate.member for candidate in self.candidates}
        usable = [
            (name, backup)
            for name, backup in reversed(backups.items())
            if backup.cluster_id == self.cluster_id
            and not (_is_from_stopped_member(backup) and backup.member in present)
        ]
        return dict(sorted(usable, key=lambda item: -item[1].revision))

    def _add_backup_leads(self) -> None:
        """Add the newest backups that are not known to be damaged."""
        newest: dict[tuple[str, str], str] = {}
        for name, backup in self._backups.items():
            if name not in self.executor.damage.files:
                newest.setdefault((backup.purpose, backup.member), name)
        for name in [*[*newest.values()][:MAX_BACKUPS], self.trusted]:
            if name in self._backups and name not in self._stored:
                backup = self._stored[name] = self._backups[name]
                read = partial(self._read_backup, name, backup)
                entry = backup.entry or 0
                self.traces.append(Trace(name, name, revision=backup.revision))
                self._leads.append(Lead(Kind.BACKUP, name, backup.member, entry, read))

    def _read_backup(self, name: str, backup: Manifest) -> None:
        executor = self.executor
        with executor.attempt():
            if name == backup.name:
                snapshot = executor.fetch(backup)
            else:
                snapshot = self.backups.find(LocalFile(name, Path(name)))
            self._add_committed(name, snapshot, backup.member, name)
        if name in executor.damage.files:
            self.obstacle = executor.no_access or self.obstacle
            if not executor.no_access:
                self.traces = [
                    replace(trace, problem="it is damaged")
                    if trace.origin == name
                    else trace
                    for trace in self.traces
                ]
            self._add_backup_leads()

    def _add_committed(
        self, name: str, snapshot: Snapshot, member: str, source: str
    ) -> Candidate:
        """Add a snapshot that a running member has taken, or a backup."""
        assert snapshot.manifest
        position = Position()
        if snapshot.manifest.entry is not None:
            position = Position(StartPoint(snapshot).term, snapshot.manifest.entry)
        revision = snapshot.info.revision
        candidate = Candidate(
            source, snapshot, position, name, member, revision, is_past_wal=True
        )
        self.candidates.append(candidate)
        if not _is_from_stopped_member(snapshot.manifest):
            kind = Kind.REPLAY if name == member else Kind.REPLAY_ONTO_BACKUP
            self._add_replay_lead(kind, candidate, snapshot)
        return candidate

    # The WAL

    def _archive_traces(self) -> Iterable[Trace]:
        """Yield the end of the WAL archive, which only a replay can add."""
        if end := self.timeline.archive_end:
            trace = Trace(ARCHIVE, ARCHIVE, self._archive_end, end.revision)
            is_unread = self.obstacle or (self.wanted and self.wanted.is_database)
            yield trace if is_unread else replace(trace, problem="it has a gap")

    @cached_property
    def _archive_end(self) -> Position:
        """The last archived entry, or the first position if it cannot be read."""
        timeline = self.timeline
        assert timeline.archive_end
        with tolerate(OpsError):  # the revisions can still be compared
            archive = self.executor.archive_of(timeline)
            entries = archive.entries_from(timeline.archive_end.entry)
            return max([Position(), *(Position(e.term, e.index) for e in entries)])
        return Position()

    def _add_replay_lead(self, kind: Kind, copy: Candidate, base: Snapshot) -> None:
        timeline = self.timeline
        entry = last_entry_in(base.path)
        is_on_host = any(wal.file_with(entry + 1) for _, wal in timeline.wals)
        if is_on_host or any(file.end.entry > entry for file in timeline.archive):
            read = partial(self._replay, copy.origin, copy.member, lambda: base, copy)
            reach = max(entry, copy.position.index)
            self._leads.append(Lead(kind, copy.origin, copy.member, reach, read))

    def _add_first_state_lead(self) -> None:
        """Add the state with which the timeline started, if a WAL goes back to it."""
        wals = [wal for _, wal in self.timeline.wals if wal.files[0].number == 0]
        fork = self.executor.catalog.history.fork_of(self.cluster_id)
        read: Callable[[], None]
        if any(wal.is_complete for wal in wals):
            read = partial(self._replay, WAL_ORIGIN, "", lambda: None)
        elif wals and fork and fork.first_revision and not self.timeline.bases:
            start = partial(self._restored_state, fork)
            read = partial(self._replay, WAL_ORIGIN, fork.parent, start)
        else:
            return
        self._leads.append(Lead(Kind.REPLAY, WAL_ORIGIN, "", 0, read))

    def _restored_state(self, fork: TimelineRecord) -> Snapshot:
        """Return the database as the restore had left it, with its revision bumped."""
        wals = self.timeline.wals
        hosts = (host for host, wal in wals if host in self.copies or not wal.aside)
        entries = (self._copy_of(host).restored_entry for host in hosts)
        if not (entry := next(filter(None, entries), 0)):
            raise DamagedData("no WAL goes back to the last restore")
        parent = snapshot_at_fork(self.executor, fork)
        start = replace(parent, manifest=None, last_entry=entry)
        if fork.first_revision == parent.info.revision:
            return start
        path = next(self._paths)
        copy_with_revision(parent.path, path, fork.first_revision)
        return replace(start, path=path, info=seal(path))

    def _replay(
        self,
        origin: str,
        member: str,
        base_of: Callable[[], Snapshot | None],
        copy: Candidate | None = None,
    ) -> None:
        """Add the state after the last entry in any WAL, starting from ``base_of``."""
        base = base_of()
        path = next(self._paths)
        snapshot, position, trouble = end_of_wal(
            self.executor, self.timeline, base, path
        )
        if not position.term:  # no entry follows the base
            return
        lost = f"writes after revision {snapshot.info.revision} may be lost: {trouble}"
        self.candidates.append(
            Candidate(
                f"{copy.source} with the WAL" if copy else "the WAL",
                snapshot,
                position,
                origin,
                member,
                base.info.revision if base else 0,
                is_replayed=True,
                doubts=copy.doubts if copy else (),
                seems_damaged=bool(copy and copy.seems_damaged),
                warnings=(lost,) if trouble else (),
            )
        )


def _compare(first: Candidate, second: Candidate) -> KeyComparison:
    return compare_keys(first.snapshot, second.snapshot)


def _is_from_stopped_member(backup: Manifest) -> bool:
    return backup.purpose == "rescue" and backup.entry is None
