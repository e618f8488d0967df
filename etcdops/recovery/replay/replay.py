"""Leads a replayer through the entries, and stops at each witness to check it."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Generic, Protocol, TypeVar

from etcdops.errors import OpsError
from etcdops.formats.etcd.key_format import KeyValue
from etcdops.formats.etcd.releases import LATEST_PATCHES, minor, saves_index_too_early
from etcdops.formats.etcd_files.wal_entries import Request, WalEntry, parse_request
from etcdops.formats.etcd_state.state import AUTH_CHANGE_KINDS
from etcdops.formats.etcd_state.users import UnsupportedRequest
from etcdops.output import MIB
from etcdops.recovery.plan.recovery_target import END
from etcdops.recovery.replay.etcd_locator import EtcdLocator
from etcdops.recovery.replay.etcd_replayer import EtcdReplayer, etcd_replayer
from etcdops.recovery.replay.etcd_requests import SKIPPED_KINDS, new_cluster_version
from etcdops.recovery.replay.first_entry import first_entries
from etcdops.recovery.replay.python_replayer import python_replayer
from etcdops.recovery.replay.replay_input import WRITE_KINDS, LoggedRequest, ReplayInput
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.store.witnesses import ReplayMismatch, Witness, Witnesses
from etcdops.remote.runs.run import Run

BATCH_BYTES = 2 * MIB
OVERHEAD = 300  # bytes of memory for an entry besides its data
PROGRESS_SECONDS = 5.0

Write = tuple[Request | None, list[KeyValue]]  # one revision, and its request if known


class Replayer(Protocol):
    """Holds the data of a cluster, and applies entries to it."""

    @property
    def revision(self) -> int: ...

    @property
    def compacted(self) -> int: ...

    @property
    def auth_revision(self) -> int:
        """0 if it is not known."""

    def set_release(self, release: str) -> None:
        """This release of etcd has written the entries that come now."""

    def apply(self, batch: Sequence[LoggedRequest]) -> None:
        """Only the last one may be a compaction."""

    def writes(self, batch: Sequence[LoggedRequest]) -> Iterator[Write]:
        """``apply``, and yield what is written, now or with a later batch."""

    def flush_writes(self) -> Iterator[Write]:
        """What ``writes`` has not yielded yet."""

    def hash(self) -> int | None:
        """Its HashKV; None if it has none that can be compared."""

    def keys_match(self, snapshot: Path) -> bool:
        """Whether the snapshot had the same keys at this revision."""

    def changes_with_prefix(self, prefix: bytes) -> Iterator[KeyValue]:
        """Changes of these keys. The last one of each says what it is now."""


R = TypeVar("R", bound=Replayer, covariant=True)
T = TypeVar("T")


class WalReplay(Generic[R]):
    """``replayer`` has the cluster as it was before ``next_entry``.

    Each method raises ``ReplayMismatch`` if a witness disagrees. But if it
    ``trusts_wal``, it goes on, and keeps the first one as ``mismatch``.
    """

    def __init__(
        self,
        run: Run,
        replay_input: ReplayInput,
        replayer: R,
        first: int,
        trusts_wal: bool,
    ) -> None:
        self.replayer = replayer
        self.base = replay_input.base
        self.origin = replay_input.origin
        self.next_entry = first
        manifest = replay_input.base and replay_input.base.manifest
        start = Witness(manifest.taken if manifest else None, replayer.revision)
        self.witnesses = Witnesses(start)
        self.mismatch: ReplayMismatch | None = None
        self._run = run
        self._replay_input = replay_input
        self._trusts_wal = trusts_wal
        self._release = replay_input.release
        self._entries = replay_input.entries(first)
        self._buffer: deque[WalEntry] = deque()
        self._buffer_size = 0
        self._is_paused = False
        self._error: OpsError | None = None  # of the entry after those ahead
        self._witness_count = 0
        self._auth_revision = 0  # the highest one in a request
        # That if etcd has accepted every change of users. A request with a higher one
        # has a JWT from before a restore, which etcd accepts.
        self._possible_auth_revision = replayer.auth_revision
        if saves_index_too_early(replay_input.release):  # the backup may lack a change
            self._possible_auth_revision += 1
        self._progress_shown_at = time.monotonic()

    @property
    def revision(self) -> int:
        return self.replayer.revision

    def advance_to(self, revision: int, entry: int = 0) -> None:
        """Go on until right after ``revision``, and then to ``entry``; or until the
        entries end."""
        for batch in self._batches(revision, entry):
            self.replayer.apply(batch)

    def writes(self, revision: int) -> Iterator[Write]:
        """As ``advance_to`` from the beginning, and yield each revision on the way."""
        for batch in self._batches(revision):
            yield from self.replayer.writes(batch)
        yield from self.replayer.flush_writes()

    def compare(self, later: Snapshot) -> bool:
        """Go on until the history of a ``later`` snapshot begins, and compare all keys
        with it. Returns whether that was possible."""
        history_start = later.info.compact_revision or 0
        self.advance_to(history_start)
        if not history_start <= self.revision <= later.info.revision:
            return False
        with self._checking():
            if not self.replayer.keys_match(later.path):
                raise ReplayMismatch(
                    f"the WAL leads from {self.origin} to other keys than {later.name}"
                    f" has at revision {self.revision}",
                    self.witnesses.verified,
                )
            is_at_snapshot_revision = self.revision == later.info.revision
            taken = (
                later.manifest.taken
                if later.manifest and is_at_snapshot_revision
                else None
            )
            witness = Witness(taken, self.revision)
            self.witnesses.mark_verified(witness, f"the keys of {later.name}")
        return True

    def confirm(self, later: Snapshot | None) -> None:
        """Go on until the present keys are proven: by the next HashKV, or by a
        ``later`` snapshot. What goes wrong only after them does not count."""
        revision = self.revision
        history_start = (later.info.compact_revision or 0) if later else END
        witnesses = self.witnesses
        batches = self._batches(history_start, stop_at_error=True)
        try:
            while witnesses.verified.revision < revision and not self.mismatch:
                may_be_verified = later or witnesses.has_hashes
                if not may_be_verified and witnesses.agreed.revision >= revision:
                    return
                batch = next(batches, None)
                if batch is None:
                    if later and self.revision >= history_start:
                        self.compare(later)
                    return
                self.replayer.apply(batch)
                self._check()
        except ReplayMismatch as mismatch:
            if mismatch.last_good.revision < revision:
                raise

    def require_revision(self, end: Witness) -> None:
        """After all entries up to ``end``, the replay must have its revision."""
        with self._checking():
            if self.revision < end.revision:
                raise ReplayMismatch(
                    f"the WAL leads only to revision {self.revision}, where the cluster"
                    f" had {end}",
                    self.witnesses.agreed,
                )

    def _batches(
        self, revision: int, entry: int = 0, *, stop_at_error: bool = False
    ) -> Iterator[list[LoggedRequest]]:
        """The caller applies each one before it takes the next."""
        while True:
            self._check()
            if self.revision >= revision and self.next_entry > entry:
                return
            if not self._buffer and self._is_paused:
                self._is_paused = False
                continue
            if not self._buffer:
                if self._error and not stop_at_error:
                    raise self._error
                return
            self._release = self._replay_input.releases.get(
                self.next_entry, self._release
            )
            self.replayer.set_release(self._release)
            yield self._take_batch(*self._limits(revision, entry))
            self._show_progress()

    def _limits(self, revision: int, entry: int) -> tuple[int, int]:
        """The last entry of the next batch, and how many of its requests may write."""
        last = self.witnesses.next_entry or END
        hashed = self.witnesses.next_hashed_revision(self.revision) or END
        if self.revision >= revision:
            last = min(last, entry)
            revision = END
        # without this, each transaction that fails would be a batch near the goal
        exact = None if self._trusts_wal else self.witnesses.exact_at(last)
        if exact and exact.revision < revision and exact.revision <= hashed:
            return last, END
        return last, min(hashed, revision) - self.revision

    def _take_batch(self, last: int, writes: int) -> list[LoggedRequest]:
        batch = []
        buffer = self._buffer
        releases = self._replay_input.releases
        release = self._release
        while buffer and writes and self.next_entry <= last:
            if self.next_entry in releases and releases[self.next_entry] != release:
                break
            entry = buffer.popleft()
            self._buffer_size -= len(entry.data) + OVERHEAD
            self.next_entry += 1
            request = parse_request(entry)
            if not request:
                continue
            logged = LoggedRequest(entry.data, request)
            auth_revision = request.auth_revision
            if self._auth_revision < auth_revision <= self._possible_auth_revision:
                self._auth_revision = auth_revision
            if request.kind in WRITE_KINDS:
                batch.append(logged)
                writes -= 1
            elif request.kind in SKIPPED_KINDS:
                self._follow_cluster_version(new_cluster_version(logged))
                if self._release != release:
                    break
            else:
                batch.append(logged)
                self._possible_auth_revision += request.kind in AUTH_CHANGE_KINDS
                if request.kind == "compact":
                    break
        return batch

    def _follow_cluster_version(self, version: str) -> None:
        """The WAL itself tells of an upgrade, but only to which minor release."""
        if version not in LATEST_PATCHES or version == minor(self._release):
            return
        releases = self._replay_input.releases
        nearest = sorted(releases, key=lambda entry: abs(entry - self.next_entry))
        known = [releases[entry] for entry in nearest]
        if version not in map(minor, known):  # only then it needs config.yaml
            known += [self._run.config.cluster.version, LATEST_PATCHES[version]]
        self._release = next(
            candidate for candidate in known if minor(candidate) == version
        )

    def _read_ahead(self) -> None:
        """An error counts only when the replay needs what comes after it."""
        try:
            while self._buffer_size < BATCH_BYTES and not self._is_paused:
                if entry := next(self._entries):
                    self._buffer.append(entry)
                    self._buffer_size += len(entry.data) + OVERHEAD
                else:
                    self._is_paused = True
        except StopIteration:
            pass
        except OpsError as error:
            self._error = error
        new = self._replay_input.witnesses[self._witness_count :]
        self._witness_count += len(new)
        self.witnesses.add(new)

    def _check(self) -> None:
        self._read_ahead()  # a witness may be stored after its entry
        replayer = self.replayer
        witnesses = self.witnesses
        entry = self.next_entry - 1
        with self._checking():
            witnesses.check_auth_revision(
                entry, replayer.auth_revision, self._auth_revision
            )
        with self._checking():
            witnesses.check_revision(entry, replayer.revision)
        with self._checking():
            witnesses.check_hash(replayer.revision, replayer.compacted, replayer.hash)

    @contextmanager
    def _checking(self) -> Iterator[None]:
        try:
            yield
        except ReplayMismatch as mismatch:
            if not self._trusts_wal:
                raise
            self.mismatch = self.mismatch or mismatch

    def _show_progress(self) -> None:
        if time.monotonic() - self._progress_shown_at > PROGRESS_SECONDS:
            self._progress_shown_at = time.monotonic()
            reached = Witness(self.witnesses.agreed.time, self.revision)
            self._run.ui.line(f"replayed up to {reached}")


def replay_with_etcd(
    locator: EtcdLocator,
    replay_input: ReplayInput,
    work: Callable[[WalReplay[EtcdReplayer]], T],
    *,
    trusts_wal: bool = False,
) -> T:
    """Let ``work`` replay with a real etcd. It is called again if a witness says that
    the backup ends at another entry."""

    def attempt(first: int, trusts: bool) -> T:
        with etcd_replayer(
            locator,
            replay_input.base,
            replay_input.release,
            has_one_member=replay_input.has_one_member,
        ) as replayer:
            return work(WalReplay(locator.run, replay_input, replayer, first, trusts))

    candidates = first_entries(replay_input)
    if len(candidates) == 1:
        return attempt(candidates[0], trusts_wal)
    failed = {}
    for first in candidates:
        try:
            return attempt(first, trusts=False)
        except ReplayMismatch as mismatch:
            failed[first] = mismatch
    best = max(failed, key=lambda first: failed[first].last_good.revision)
    if trusts_wal:
        return attempt(best, trusts=True)
    raise failed[best]


def replay_for_inspection(
    locator: EtcdLocator,
    replay_input: ReplayInput,
    work: Callable[[WalReplay[Replayer]], T],
) -> T:
    """Let ``work`` replay in Python; and again with a real etcd, if that is in doubt.
    No cluster may get what it finds."""
    first, *_ = first_entries(replay_input)
    try:
        with python_replayer(replay_input.base, locator.work) as replayer:
            return work(WalReplay(locator.run, replay_input, replayer, first, False))
    except UnsupportedRequest as unsupported:
        why = f"the WAL has {unsupported}"
    except ReplayMismatch:
        why = "the fast replay differs from what the cluster has recorded"
    locator.run.ui.line(f"etcd itself takes over: {why}")
    return replay_with_etcd(locator, replay_input, work)
