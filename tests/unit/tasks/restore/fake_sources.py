"""A store and hosts with small, real snapshots, from which a real ``Search`` reads.

Entry N of the WAL creates revision N, unless it is one of the ``idle`` entries. Only
the transfers and the replay by etcd are imitated.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass, field, replace
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from etcdops.errors import DamagedData, OpsError
from etcdops.formats.etcd_files.bbolt import Database
from etcdops.formats.etcd_files.read_keys import read_changes
from etcdops.formats.etcd_files.verify import verify_snapshot
from etcdops.formats.etcd_files.wal import Position, WalBeginning
from etcdops.formats.etcd_files.wal_entries import last_entry_in
from etcdops.host_results import HostResults
from etcdops.recovery.data_dir.wal_scan import ScannedWal
from etcdops.recovery.execution.executor import Executor
from etcdops.recovery.plan.member_wal import FOREVER, MemberWal, WalFile
from etcdops.recovery.plan.timeline import Timeline
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.snapshots.snapshot_ref import Backup
from etcdops.tasks.restore import search as searching
from etcdops.tasks.restore.candidates import Candidate
from etcdops.tasks.restore.member_copy import MemberCopy
from etcdops.tasks.restore.search import Search
from tests.support.builders import wal_archives
from tests.support.builders.cluster_state import view
from tests.support.builders.runs import build_run
from tests.support.fakes.fleet import FakeFleet
from tests.support.recordings.snapshots import NOW, manifest
from tests.unit.recovery.data_dir.synthetic import record, write_snapshot

ID = "c1"
TERM = 2
WRONG = b"wrong"


@dataclass
class Data:
    """A member's data directory.

    Attributes:
        applied: The last entry in its database, or 0 if that is damaged.
        wal: The entries in its WAL.
        wrong: The revisions at which its database has a wrong value.
        doubts: What a check of its database finds.
        error: Why its files cannot be fetched.
    """

    applied: int
    wal: range
    wrong: Collection[int] = ()
    doubts: tuple[str, ...] = ()
    cluster_id: str = ID
    error: OpsError | None = None


@dataclass
class Sources:
    """The sources of one timeline.

    Attributes:
        hosts: The data of each member, which is set aside as ``aside`` if that is set.
        archive: The archived entries.
        files: The snapshot of each backup, or the error from fetching it.
        fork: The record of the restore that started the timeline.
        parent: The snapshot from which that restore started.
        replay_error: Why every replay fails.
        trouble: Why every replay may have missed writes.
        read: The backups and databases that have been fetched.
    """

    work: Path
    hosts: dict[str, Data] = field(default_factory=dict)
    aside: str = ""
    archive: range = range(0)
    idle: Collection[int] = ()
    files: dict[str, Snapshot | OpsError] = field(default_factory=dict)
    fork: SimpleNamespace | None = None
    parent: Snapshot | None = None
    restored_entry: int = 0
    replay_error: OpsError | None = None
    trouble: str = ""
    read: list[str] = field(default_factory=list)
    replays: int = 0

    def __post_init__(self) -> None:
        self.run = build_run(fleet=FakeFleet(), ui=Mock(), command="inv recover")
        self.stored = []
        self.local = {}
        repository = Mock(no_access=None, local_rescues=lambda: self.local)
        self.backups = SimpleNamespace(
            run=self.run, work=self.work, repository=repository, find=self._find
        )
        self._numbers = count()

    def install(self, monkeypatch: pytest.MonkeyPatch) -> Sources:
        for owner, name, fake in (
            (Executor, "with_hosts", self._executor),
            (Executor, "archive_of", self._archive_of),
            (MemberCopy, "_read_wal", lambda copy, since: self._read_wal(copy, since)),
            (MemberCopy, "_rebuild", lambda copy: self._rebuild(copy)),
            (MemberCopy, "audited", lambda copy, saved: self._audited(copy, saved)),
            (searching, "end_of_wal", self._replay),
            (searching, "snapshot_at_fork", self._snapshot_at_fork),
            (searching, "query_members", self._query),
            (searching.create, "snapshot_member", self._snapshot_member),
        ):
            monkeypatch.setattr(owner, name, fake)
        return self

    def search(self, *names: str, **options) -> Search:
        """Return a search that has the WALs of ``names``, and may read the rest."""
        search = Search(self.backups, ID, **options)
        for name in names:
            search.add_copy(MemberCopy.with_wal(self.run, name, self.work, self.aside))
        return search

    def snapshot(self, end: int, wrong=(), path: Path | None = None, **known):
        """Return the state after the entry ``end``; ``known`` is for its manifest."""
        saved = self._write(self._records(range(2, end + 1), wrong), end, path)
        known = {"cluster_id": ID, "entry": end, **known}
        return replace(saved, manifest=manifest(revision=saved.info.revision, **known))

    def backup(self, member: str, end: int, wrong=(), *, error=None, **known) -> str:
        """Add a backup to the store, and return its name."""
        snapshot = self.snapshot(end, wrong, member=member, **known)
        self.stored.append(snapshot.manifest)
        self.files[snapshot.manifest.name] = error or snapshot
        return snapshot.manifest.name

    def saved(self, name: str) -> Candidate:
        """Return what etcd saves from the data of a stopped member."""
        data = self.hosts[name]
        end = data.wal[-1]
        snapshot = self.snapshot(end, data.wrong, member=name)
        revision = snapshot.info.revision
        return Candidate(name, snapshot, Position(TERM, end), name, name, revision)

    @property
    def warnings(self) -> str:
        return "\n".join(call.args[0] for call in self.run.ui.warn.call_args_list)

    def _records(self, entries: Iterable[int], wrong=()) -> list:
        return [
            record(entry, WRONG if entry in wrong else b"right", b"/%d" % entry)
            for entry in entries
            if entry not in self.idle
        ]

    def _write(self, records: list, entry: int, path: Path | None = None) -> Snapshot:
        meta = [(b"consistent_index", entry.to_bytes(8)), (b"term", TERM.to_bytes(8))]
        path = path or self.work / f"source-{next(self._numbers)}"
        return write_snapshot(path, records, meta=meta)

    def _find(self, stored) -> Snapshot:
        is_local = not isinstance(stored, Backup)
        assert is_local == (stored.word in self.local)
        assert not is_local or stored.path == Path(stored.word)
        self.read.append(stored.word)
        if isinstance(file := self.files[stored.word], OpsError):
            raise file
        return file

    def _executor(self, backups, cluster_id: str) -> Executor:
        wals = [
            (name, self._listed_wal(data))
            for name, data in self.hosts.items()
            if data.wal and data.cluster_id == cluster_id
        ]
        entries = self.archive
        archive = [wal_archives.file(entries[0], entries[-1], 0)] if entries else []
        timeline = Timeline(cluster_id, self.stored, archive, wals)
        catalog = SimpleNamespace(
            timeline=lambda id_: timeline if id_ == ID else Timeline(id_),
            history=SimpleNamespace(fork_of={ID: self.fork}.get),
            listing=SimpleNamespace(backups=[]),
        )
        return Executor(backups, catalog, catalog)

    def _listed_wal(self, data: Data) -> MemberWal:
        is_first = data.wal[0] == 1
        files = (WalFile(int(not is_first), data.wal[0], NOW),)
        beginning = WalBeginning(int(ID, 16), is_first, is_first and not self.fork)
        aside = self.aside and f"aside-{self.aside}"
        return MemberWal(aside, "", files, beginning, NOW, FOREVER, None, None)

    def _archive_of(self, timeline: Timeline) -> SimpleNamespace:
        def entries_from(first: int) -> list[Position]:
            if self.replay_error:
                raise self.replay_error
            return [Position(TERM, n) for n in self.archive if n >= first]

        assert timeline.archive
        return SimpleNamespace(entries_from=entries_from)

    def _read_wal(self, copy: MemberCopy, since: int) -> None:
        assert (copy.run, copy.aside) == (self.run, self.aside)
        self.run.ui.step(f"Read the WAL of {copy.name} from entry {since:d}")
        data = self.hosts[copy.name]
        if data.error:
            raise data.error
        copy.identity = {"cluster_id": data.cluster_id}
        copy.restored_entry = self.restored_entry
        if data.wal:
            end = Position(TERM, data.wal[-1])
            copy.wal = ScannedWal(
                [], ranges=[data.wal], terms={TERM: 1}, tail_problem="", last_write=end
            )
            copy.wal.canary_tail.restart(end)

    def _rebuild(self, copy: MemberCopy) -> None:
        data = self.hosts[copy.name]
        self.read.append(copy.name)
        if not data.applied:
            raise DamagedData("its database is damaged")
        end = max([data.applied, *data.wal])
        copy.commit = replace(self.snapshot(data.applied, data.wrong), manifest=None)
        copy.rebuilt = Candidate(
            f"the database of {copy.name}",
            self.snapshot(end, data.wrong, member=copy.name, entry=None),
            Position(TERM, end),
            copy.name,
            copy.name,
            data.applied,
            doubts=data.doubts,
            seems_damaged=bool(data.doubts),
        )

    def _audited(self, copy: MemberCopy, saved: Candidate) -> Candidate:
        data = self.hosts[copy.name]
        if data.doubts == ("certain",):
            raise DamagedData("a key is missing")
        return replace(saved, doubts=data.doubts)

    def _replay(self, executor, timeline: Timeline, base: Snapshot | None, path: Path):
        assert executor.backups is self.backups and path.parent == self.work
        self.replays += 1
        if self.replay_error:
            raise self.replay_error
        logged = {n for name, _ in timeline.wals for n in self.hosts[name].wal}
        logged.update(self.archive)
        records = []
        start = 1
        if base:
            assert base.info.revision == verify_snapshot(base.path).revision
            assert not base.manifest or base.manifest.cluster_id == timeline.id
            start = base.last_entry or last_entry_in(base.path)
            with Database(base.path) as db:
                records = [*db.bucket(b"key")]
        end = next(entry for entry in count(start) if entry + 1 not in logged)
        records += self._records(range(start + 1, end + 1))
        saved = self._write(records, end, path)
        known = manifest(cluster_id=ID, revision=saved.info.revision)
        position = Position(TERM, end) if end > start else Position()
        return replace(saved, manifest=known), position, self.trouble

    def _snapshot_at_fork(self, executor, fork) -> Snapshot:
        assert executor.backups is self.backups and fork is self.fork
        return self.parent

    def _query(self, run, names, queries: str) -> HostResults:
        assert (run, queries) == (self.run, "status")
        return HostResults({n: self.hosts[n].error or view(n) for n in names})

    def _snapshot_member(self, run, views, name: str, path: Path, *, quorum: bool):
        assert run is self.run and name in views and quorum is False
        self.read.append(name)
        data = self.hosts[name]
        return self.snapshot(data.applied, data.wrong, path, member=name).manifest


def contents(snapshot: Snapshot) -> tuple[int, set[int]]:
    """Return a snapshot's revision, and those at which it has a wrong value."""
    changes = read_changes(snapshot.path)
    wrong = {change.changed for change in changes if change.value == WRONG}
    return snapshot.info.revision, wrong
