"""Copies what is new in the cluster's log to the store, from whichever member has it.

It keeps no state of its own: the names in the store say where to go on. All members
have the same committed entries, so two copiers do no harm, and need no lock.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import ExitStack, suppress

from etcdops.backup import create
from etcdops.backup.log.file_names import STOP, End, StoredFile, entry_of, is_stopped
from etcdops.backup.log.pieces import LogPiece
from etcdops.backup.log.stored_log import add_piece, log_files
from etcdops.backup.manifest import Manifest
from etcdops.backup.of_this_cluster import own_backups
from etcdops.backup.stores.store import Store
from etcdops.cluster.ask_members import ask_members
from etcdops.errors import HostError, HostsFailed, OpsError, Refused
from etcdops.etcd.releases import minor
from etcdops.runs.run import Run
from etcdops.runs.typed_times import show
from etcdops.upkeep.follower.host_log import HostLog, Look
from etcdops.upkeep.follower.tail import Gap, LogTail, OtherWrites

BACKUP_PAUSE = 600.0  # seconds between two backups that a gap has caused
GAP_PATIENCE = 30.0  # seconds for a silent member that may have what the others lack
NO_AGE = "set backup.age.recipients: docs/stores.md#encryption"


class Copier:
    """``on_gap`` is told when the stored log gets a gap. ``look`` is what a member has
    said last."""

    def __init__(self, run: Run, store: Store, on_gap: Callable[[str], None]) -> None:
        self.look: Look | None = None
        self._run = run
        self._store = store
        self._on_gap = on_gap
        self._names = list(run.names)  # one that has failed goes to the end
        self._tail: LogTail | None = None
        self._unsent: LogPiece | None = None
        self._ends: dict[str, End] = {}  # by cluster id
        self._stopped: set[str] = set()  # ids of clusters that have lost stored writes
        self._next_backup = 0.0

    def copy(self) -> list[StoredFile]:
        """Store all that was acknowledged until now. It can be called again after an
        error."""
        files = [self._send(self._unsent)] if self._unsent else []
        while True:
            piece = self._next_piece()
            files.append(self._send(piece))
            if piece.times:
                return files

    def close(self) -> None:
        if self._tail:
            self._tail.log.close()
            self._tail = None

    def _send(self, piece: LogPiece) -> StoredFile:
        self._unsent = piece  # while the store is away, the hosts are left alone
        file = add_piece(self._run.config, self._store, piece)
        self._unsent = None
        self._ends[piece.cluster_id] = piece.end
        return file

    def _next_piece(self) -> LogPiece:
        if self._tail:
            with suppress(HostError, OtherWrites):  # a new search says what is wrong
                self.look = self._tail.log.look()
                return self._tail.next_piece(self.look)
            self._give_up_member()
        until = time.monotonic() + GAP_PATIENCE
        while True:  # each turn waits for a member, or goes on from a later backup
            errors: list[OpsError] = []
            for name in list(self._names):
                try:
                    return self._search(name)
                except HostError as error:
                    if error.host != name:  # of the store
                        raise
                    errors.append(error)
                    self._give_up_member()
            gaps = [error for error in errors if isinstance(error, Gap)]
            if not self.look or not gaps:
                raise HostsFailed(errors, hint="inv status")
            if gaps == errors or time.monotonic() >= until:
                self._go_on_after_gap(self.look, errors)
            else:
                time.sleep(GAP_PATIENCE / 6)

    def _give_up_member(self) -> None:
        self.close()
        self._names.append(self._names.pop(0))

    def _search(self, name: str) -> LogPiece:
        """Find the end of the stored log in the log of a member, and read on."""
        log = HostLog(self._run.fleet[name])
        with ExitStack() as on_error:
            on_error.callback(log.close)
            look = log.look()
            self._refuse_passwords(look)
            end = self._end_of(look)
            if look.cluster_id in self._stopped:
                raise OtherWrites(end, name)
            tail = LogTail(log, look.cluster_id, end)
            # again, because the store may have got more from another run since then
            self.look = log.look()
            try:
                piece = tail.next_piece(self.look)
            except OtherWrites:
                stop = StoredFile(look.cluster_id, end.entry + 1, end, STOP)
                self._store.put(stop.path, b"")
                self._stopped.add(look.cluster_id)
                raise
            on_error.pop_all()
        self._run.ui.line(f"the log comes from {name}")
        self._tail = tail
        return piece

    def _refuse_passwords(self, look: Look) -> None:
        if minor(look.status.version) == "3.4" and not self._run.config.backup.age:
            raise Refused(
                "etcd 3.4 writes passwords into its log, so that is stored only if it"
                " is encrypted",
                hint=NO_AGE,
                kind="log-has-passwords",
            )

    def _end_of(self, look: Look) -> End:
        """Where the stored log of this cluster ends; without one, at a new backup."""
        id_ = look.cluster_id
        if id_ not in self._ends:
            files = log_files(self._run.config, self._store)
            own = [file for file in files if file.cluster_id == id_]
            ends = [file.end for file in own] or [self._first_backup(look)]
            self._ends[id_] = max(ends)
            if is_stopped(own):
                self._stopped.add(id_)
        return self._ends[id_]

    def _first_backup(self, look: Look) -> End:
        """Not of an empty cluster on new hosts: that would become the latest."""
        own = own_backups(self._run, self._store.manifests())
        is_new = all(backup.cluster_id != look.cluster_id for backup in own)
        if is_new and own and own[0].revision > look.revision:
            raise Refused(
                "no log is stored: this cluster is new, and has fewer revisions than"
                f" {own[0].name}",
                hint=(
                    "inv restore latest brings the data back; to go on without it: inv"
                    " backup"
                ),
                kind="new-cluster-has-less",
            )
        return self._make_backup()

    def _go_on_after_gap(self, look: Look, errors: list[OpsError]) -> None:
        id_ = look.cluster_id
        end = self._ends[id_]
        later = [
            _end_of_backup(backup)
            for backup in self._store.manifests()
            if backup.cluster_id == id_ and entry_of(backup) > end.entry
        ]
        if not later and time.monotonic() < self._next_backup:
            raise HostsFailed(errors, hint="inv backup lets the log begin again")
        if not later:
            self._next_backup = time.monotonic() + BACKUP_PAUSE
        self._ends[id_] = begin = min(later) if later else self._make_backup()
        self._on_gap(
            f"the stored log has a gap from {show(end.time)} to {show(begin.time)}, and"
            f" goes on from a backup: {'; '.join(map(str, errors))}"
        )

    def _make_backup(self) -> End:
        views = ask_members(self._run)
        return _end_of_backup(create.backup_without_pruning(self._run, views))


def _end_of_backup(backup: Manifest) -> End:
    return End(entry_of(backup), backup.taken, backup.revision)
