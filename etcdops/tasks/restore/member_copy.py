"""Read the data of a member that cannot start, or that a restore has set aside.

The files are copied to the control machine and read as ``snapshot.rebuild`` reads them:
the database is checked, and the WAL that follows it is replayed. Damage elsewhere in
the WAL therefore costs nothing.
"""

import shutil
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any, Self

from etcdops import host_scripts
from etcdops.atomic_file import create_private_dir, file_errors
from etcdops.errors import (
    CommandTimeout,
    ConnectionLost,
    DamagedData,
    DiskFull,
    LockLost,
    OpsError,
    Reason,
    Unreachable,
)
from etcdops.formats.etcd.etcdctl_output import parse_object
from etcdops.formats.etcd_files.bbolt import Database
from etcdops.formats.etcd_files.wal import Position
from etcdops.output import count
from etcdops.recovery.data_dir import commits
from etcdops.recovery.data_dir.audit import audit
from etcdops.recovery.data_dir.files import MemberFiles
from etcdops.recovery.data_dir.hidden_keys import find_hidden_keys
from etcdops.recovery.data_dir.rebuild import NOT_COMPARED, RebuildResult, rebuild
from etcdops.recovery.data_dir.source import DataDirSource
from etcdops.recovery.data_dir.start_points import find_start_points
from etcdops.recovery.data_dir.wal_scan import ScannedWal
from etcdops.recovery.execution.restored_snapshot import rebuilt_snapshot
from etcdops.recovery.plan.member_wal import FILE_NAME
from etcdops.recovery.plan.recovery_target import END
from etcdops.recovery.replay.etcd_locator import ClusterEtcdLocator
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.store.fetch_file import fetch_file
from etcdops.remote.hosts.script_report import Report, decode
from etcdops.remote.runs.run import Run
from etcdops.tasks.restore.candidates import Candidate, Trace

DATABASE = "db"
LOCK_TIMEOUT = 30  # seconds that send-member-file.sh waits for the database
# The errors after which a file may well be readable at the next attempt.
PASSING_ERRORS = (DiskFull, Unreachable, ConnectionLost, CommandTimeout)
UNKNOWN_END = Position(END, END)  # no candidate reaches it
SALVAGE_HINT = (
    "to read whatever is left, copy that data directory from the host, and run"
    " `inv snapshot.rebuild --data=COPY --to=FILE --allow-damage`"
)


@dataclass
class MemberCopy:
    """What could be read of one member's data.

    Attributes:
        directory: The directory for its files on the control machine.
        aside: The name under which the data is set aside, or ''.
        files: The modification time of each of its files on the host, by name.
        identity: The host's identity.json from the time of that data.
        rebuilt: The state of its database after its WAL, once ``rebuild`` has found it.
        commit: The commit of its database from which that state was built. Unlike the
            end of the WAL, it has only committed writes.
        error: Why its files could not be fetched or its database cannot be used.
        restored_entry: The entry at which a restore left the WAL, or 0 if unknown.
        is_damaged: Whether ``error`` is damage in its database.
        is_read: Whether there is nothing left to fetch.
        is_unknown: Whether its WAL could not be fetched, though it may be intact.
    """

    run: Run
    name: str
    directory: Path
    aside: str = ""
    files: dict[str, int] = field(default_factory=dict)
    identity: dict[str, Any] = field(default_factory=dict)
    wal: ScannedWal = field(default_factory=lambda: ScannedWal([]))
    rebuilt: Candidate | None = None
    commit: Snapshot | None = None
    error: str = ""
    restored_entry: int = 0
    is_damaged: bool = False
    is_read: bool = False
    is_unknown: bool = False

    @classmethod
    def with_wal(
        cls, run: Run, name: str, work: Path, aside: str = "", since: int = 0
    ) -> Self:
        """Fetch and scan the member's WAL, at least from entry ``since`` on.

        A failure is recorded in ``error``.
        """
        copy = cls(run, name, work / f"copy-of-{name}{aside}", aside)
        failure = copy._attempt(partial(copy._read_wal, since))
        copy.is_unknown = isinstance(failure, PASSING_ERRORS)
        return copy

    @property
    def cluster_id(self) -> str:
        if id_ := self.wal.beginning.cluster_id:
            return f"{id_:x}"
        return str(self.identity.get("cluster_id", ""))

    @property
    def token(self) -> str:
        return str(self.identity.get("token", ""))

    @property
    def traces(self) -> list[Trace]:
        """The WAL's last readable write, and any damage that may hide later ones."""
        source = f"the data of {self.name}"
        if self.is_unknown:
            return [Trace(source, self.name, UNKNOWN_END)]
        wal = self.wal
        traces = [Trace(source, self.name, wal.last_write, canary_tail=wal.canary_tail)]
        if problem := wal.tail_problem:
            # Only its database can show how far the member had got.
            end = wal.end
            damaged = replace(end, index=end.index + 1) if self.rebuilt else UNKNOWN_END
            traces.append(Trace(source, self.name, damaged, problem=problem))
        return traces

    @property
    def obstacle(self) -> Reason | None:
        """What keeps part of the data from being used, whatever the others have."""
        if self.error:
            message = f"{self.error}, so at most its WAL is used"
        elif self.rebuilt and not self.rebuilt.reaches(self.wal.end):
            message = (
                f"its WAL entries after {self.rebuilt.position.index} are used only if"
                " another source has those that are damaged"
            )
        else:
            return None
        return Reason(message, SALVAGE_HINT, self.name)

    def rebuild(self) -> None:
        """Set ``rebuilt`` or ``error``, and delete the copied files."""
        if not (self.error or self.is_read):
            self.is_damaged = isinstance(self._attempt(self._rebuild), DamagedData)
        self.is_read = True
        self.delete_files()

    def delete_files(self) -> None:
        shutil.rmtree(self.directory, ignore_errors=True)

    def audited(self, candidate: Candidate) -> Candidate:
        """Return a snapshot of this member with the doubts that its WAL raises.

        Raise ``DamagedData`` if the snapshot is certainly wrong.
        """
        if self.is_damaged:
            raise DamagedData(self.error)
        if self.is_read:  # ``rebuild`` has made the same checks
            known = self.rebuilt or candidate
            return replace(
                candidate, doubts=known.doubts, seems_damaged=known.seems_damaged
            )
        path = candidate.snapshot.path
        with Database(path) as db:
            commit = db.meta
        commits.require_readable(path, commit)
        # Only the snapshot of a running member records where it is in the WAL.
        is_placed = candidate.snapshot.manifest and candidate.snapshot.manifest.entry
        is_placed = is_placed or not candidate.is_past_wal
        findings = (
            [*audit(path, self.wal, candidate.position.index)] if is_placed else []
        )
        for finding in findings:
            if finding.is_certain:
                raise DamagedData(finding.text)
        doubts = [finding.text for finding in findings]
        if hidden := find_hidden_keys(path, commit, self.wal):
            doubts.append(f"a lost page may be hiding {count(len(hidden), 'key')}")
        return replace(candidate, doubts=(*doubts,), seems_damaged=bool(doubts))

    def _attempt(self, work: Callable[[], None]) -> OpsError | None:
        try:
            work()
        except LockLost:
            raise
        except OpsError as error:  # the other sources may have everything
            self.error = error.message
            return error
        return None

    def _read_wal(self, since: int) -> None:
        self.run.ui.step(f"Read the WAL of {self.name}")
        host = self.run.fleet[self.name]
        report = Report(host.run(host_scripts.SEND_MEMBER_FILE, self.aside, "").stdout)
        self.files = {name: int(time) for name, time in report.of_kind("file")}
        self.identity = parse_object(decode(report["identity"]))
        create_private_dir(self.directory)
        files = filter(None, map(FILE_NAME.fullmatch, sorted(self.files)))
        starts = {file[0]: int(file["entry"], 16) for file in files}
        first = max((entry for entry in starts.values() if entry <= since), default=0)
        names = [name for name, entry in starts.items() if entry >= first]
        self.wal = ScannedWal.read([*map(self._fetch, names)])
        self.run.ui.line(str(self.wal))
        if self.wal.beginning.has_first_entry:
            # A restore writes in term 1, and the first leader starts with no request.
            later = (entry for entry in self.wal.all_entries() if entry.term > 1)
            entry = next(later, None)
            self.restored_entry = entry.index - 1 if entry and not entry.data else 0

    def _fetch(self, name: str) -> Path:
        host = self.run.fleet[self.name]
        path = self.directory / name
        send = partial(host.run, host_scripts.SEND_MEMBER_FILE, self.aside, name)
        with self.run.ui.transfer("fetch from") as progress:
            fetch_file(host, send, path, progress, silent_seconds=LOCK_TIMEOUT)
        return path

    def _rebuild(self) -> None:
        run = self.run
        run.ui.step(f"Check the database of {self.name}")
        database = self._fetch(DATABASE) if DATABASE in self.files else None
        locator = ClusterEtcdLocator(run, self.directory)
        files = MemberFiles(database, [*self.wal.files])
        starts = find_start_points(files, self.wal, None, locator)
        # The WAL alone is replayed elsewhere, together with those of the other hosts.
        own = [start for start in starts.usable if start.is_member_database]
        if not own:
            raise DamagedData("its database is unusable")
        source = DataDirSource(
            database,
            self.wal,
            replace(starts, usable=own),
            locator,
            release=own[0].release(self.wal),
        )
        result = rebuild(source, None)
        rebuilt = self._candidate(result)
        commit = result.start.snapshot
        assert commit
        path = self._keep(commit.path, "commit")
        self.commit = replace(commit, name=f"the database of {self.name}", path=path)
        self.rebuilt = rebuilt

    def _keep(self, path: Path, purpose: str) -> Path:
        """Move a file out of ``directory``."""
        kept = self.directory.with_name(f"{self.directory.name}-{purpose}.db")
        with file_errors(kept):
            return path.replace(kept)

    def _candidate(self, result: RebuildResult) -> Candidate:
        saved = replace(result.saved, path=self._keep(result.saved.path, "rebuilt"))
        source = f"the database of {self.name}"
        snapshot = rebuilt_snapshot(
            self.run,
            f"{source} with its WAL",
            saved,
            member=self.name,
            cluster=self.identity.get("cluster", self.run.config.cluster.name),
            cluster_id=self.cluster_id,
            token=self.token,
            taken=datetime.fromtimestamp(max(self.files.values()), UTC),
        )
        warnings = []
        if problem := self.wal.problem_after(saved.last_entry):
            revision = saved.info.revision
            warnings.append(f"writes after revision {revision} may be lost: {problem}")
        is_logged = any(saved.last_entry in entries for entries in self.wal.ranges)
        position = replace(result.position(self.wal), committed=self.wal.committed)
        return Candidate(
            source,
            snapshot,
            position,
            self.name,
            self.name,
            result.start.revision,
            is_past_wal=not is_logged,
            doubts=(*result.doubts,),
            seems_damaged=result.doubts not in ([], [NOT_COMPARED]),
            warnings=(*warnings,),
        )


def read_all(run: Run, names: Iterable[str], work: Path) -> list[MemberCopy]:
    """Read the current data of members that are not running, one at a time."""
    copies = []
    for name in names:
        copies.append(MemberCopy.with_wal(run, name, work))
        copies[-1].rebuild()
    return copies
