"""Read the data of a member that cannot start, or that a restore has set aside.

The files are copied to the control machine and read as ``snapshot.rebuild`` reads them:
the database is checked, and the WAL that follows it is replayed. Damage elsewhere in
the WAL therefore costs nothing.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any, Self

from etcdops import host_scripts
from etcdops.atomic_file import create_private_dir, file_errors
from etcdops.errors import DamagedData, LockLost, OpsError, Reason
from etcdops.formats.etcd.etcdctl_output import parse_object
from etcdops.formats.etcd_files.wal import Position
from etcdops.output import Reporter
from etcdops.recovery.data_dir.comparison import compare
from etcdops.recovery.data_dir.files import MemberFiles
from etcdops.recovery.data_dir.rebuild import RebuildResult, rebuild
from etcdops.recovery.data_dir.source import DataDirSource
from etcdops.recovery.data_dir.start_points import find_start_points
from etcdops.recovery.data_dir.wal_scan import ScannedWal
from etcdops.recovery.execution.restored_snapshot import rebuilt_snapshot
from etcdops.recovery.plan.member_wal import FILE_NAME
from etcdops.recovery.replay.etcd_locator import ClusterEtcdLocator
from etcdops.recovery.store.fetch_file import fetch_file
from etcdops.remote.hosts.preflight.member_list import token_time
from etcdops.remote.hosts.script_report import Report, decode
from etcdops.remote.runs.run import Run
from etcdops.tasks.restore.candidates import Candidate, newest

DATABASE = "db"
LOCK_TIMEOUT = 30  # seconds that send-member-file.sh waits for the database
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
        error: Why its files could not be fetched or its database cannot be used.
    """

    run: Run
    name: str
    directory: Path
    aside: str = ""
    files: dict[str, int] = field(default_factory=dict)
    identity: dict[str, Any] = field(default_factory=dict)
    wal: ScannedWal = field(default_factory=lambda: ScannedWal([]))
    rebuilt: Candidate | None = None
    error: str = ""

    @classmethod
    def with_wal(cls, run: Run, name: str, work: Path, aside: str = "") -> Self:
        """Fetch and scan the member's WAL. A failure is recorded in ``error``."""
        copy = cls(run, name, work / f"copy-of-{name}", aside)
        copy._attempt(copy._read_wal)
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
    def last_written(self) -> Position:
        """The WAL's last readable entry, or the next one if damage follows it."""
        end = self.wal.end
        return replace(end, index=end.index + 1) if self.wal.tail_problem else end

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
        if not self.error:
            self._attempt(self._rebuild)
        shutil.rmtree(self.directory, ignore_errors=True)

    def _attempt(self, work: Callable[[], None]) -> None:
        try:
            work()
        except LockLost:
            raise
        except OpsError as error:  # the other sources may have everything
            self.error = error.message

    def _read_wal(self) -> None:
        self.run.ui.step(f"Read the WAL of {self.name}")
        host = self.run.fleet[self.name]
        report = Report(host.run(host_scripts.SEND_MEMBER_FILE, self.aside, "").stdout)
        self.files = {name: int(time) for name, time in report.of_kind("file")}
        self.identity = parse_object(decode(report["identity"]))
        create_private_dir(self.directory)
        names = sorted(filter(FILE_NAME.fullmatch, self.files))
        self.wal = ScannedWal.read([*map(self._fetch, names)])
        self.run.ui.line(str(self.wal))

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
        commits = [start for start in starts.usable if start.is_member_database]
        if not commits:
            raise DamagedData("its database is unusable")
        source = DataDirSource(
            database,
            self.wal,
            replace(starts, usable=commits),
            locator,
            release=commits[0].release(self.wal),
        )
        self.rebuilt = self._keep(rebuild(source, None))

    def _keep(self, result: RebuildResult) -> Candidate:
        """Move a result out of ``directory``, and describe it."""
        path = self.directory.with_name(f"{self.directory.name}.db")
        with file_errors(path):
            saved = replace(result.saved, path=result.saved.path.replace(path))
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
        if result.doubts:
            warnings.append(f"{source} is unconfirmed: {'; '.join(result.doubts)}")
        if problem := self.wal.problem_after(saved.last_entry):
            revision = saved.info.revision
            warnings.append(f"writes after revision {revision} may be lost: {problem}")
        is_logged = any(saved.last_entry in entries for entries in self.wal.ranges)
        position = replace(result.position(self.wal), committed=self.wal.committed)
        return Candidate(source, snapshot, position, not is_logged, (*warnings,))


def read_all(run: Run, names: Iterable[str], work: Path) -> list[MemberCopy]:
    """Read the current data of members that are not running, one at a time."""
    copies = []
    for name in names:
        copies.append(MemberCopy.with_wal(run, name, work))
        copies[-1].rebuild()
    return copies


def choose(best: Candidate | None, copies: Sequence[MemberCopy]) -> Candidate | None:
    """Return the newest of ``best`` and the databases in ``copies`` that verify.

    A database has no checksums, so ``best`` wins a tie. Without ``best``, the copy from
    the most recently created cluster determines which others are comparable.
    """
    for copy in sorted(copies, key=lambda copy: token_time(copy.token), reverse=True):
        if not (rebuilt := copy.rebuilt):
            continue
        if not best or (_is_newer(rebuilt, best) and _agrees(rebuilt, best)):
            best = rebuilt
    return best


def _is_newer(rebuilt: Candidate, best: Candidate) -> bool:
    return rebuilt.cluster_id == best.cluster_id and newest([best, rebuilt]) is not best


def _agrees(rebuilt: Candidate, older: Candidate) -> bool:
    """Return whether two candidates have the same records in their common history.

    Their last records can differ without any damage, because ``older`` may end with
    entries that were never committed.
    """
    comparison = compare(rebuilt.snapshot, older.snapshot.path)
    common = comparison.last_equal
    end = older.position
    # After the histories have diverged, two records can be equal by coincidence.
    if end.committed and end.term < rebuilt.position.term and not older.is_past_wal:
        uncommitted = max(end.index - end.committed, 0)  # at most one revision each
        common = min(common, older.snapshot.info.revision - uncommitted)
    return not 0 < comparison.first_different <= common


def announce(
    ui: Reporter, chosen: Candidate, copies: Sequence[MemberCopy]
) -> list[Reason]:
    """Report which data is used and what it may be missing; return ``unused_data``."""
    revision = chosen.snapshot.info.revision
    ui.line(f"{chosen.source} has the newest data, up to revision {revision}")
    unused = [*unused_data(chosen, copies)]
    for warning in (*chosen.warnings, *map(str, unused)):
        ui.warn(warning)
    return unused


def unused_data(chosen: Candidate, copies: Sequence[MemberCopy]) -> Iterator[Reason]:
    """Yield a reason for each of ``copies`` that may have writes beyond ``chosen``."""
    for copy in copies:
        if copy.cluster_id not in ("", chosen.cluster_id):
            why = f"it belongs to a different cluster ({copy.cluster_id})"
        elif copy.rebuilt and _is_newer(copy.rebuilt, chosen):
            why = f"its database is newer than {chosen.source}, but does not match it"
        elif not chosen.reaches(copy.wal.end):
            why = f"its WAL could not be replayed to its end at entry {copy.wal.last}"
        elif copy.error and copy.wal.tail_problem:
            why = copy.error
        elif not chosen.reaches(copy.last_written):
            why = copy.wal.tail_problem
        else:
            continue
        message = f"the data of {copy.name} may have writes that are omitted: {why}"
        yield Reason(message, SALVAGE_HINT)
