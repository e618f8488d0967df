"""Replay WAL entries on top of a snapshot and verify the result along the way.

``WalReplay`` feeds batches of entries (see batching.py) to a ``Replayer``, which is
either a temporary etcd or a faster Python model of etcd's state machine.

A *witness* is an observation recorded from the live cluster, such as its revision after
a given entry or its HashKV at a given revision. The ``Verifier`` compares the replayed
state with each one, either because a batch ends there or after a stride has passed it
(see strides.py). A matching revision is only a sanity check; verifying the keys takes a
HashKV or a later snapshot.
"""

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final, Protocol

from etcdops.formats.etcd.key_format import KeyValue
from etcdops.formats.etcd_files.wal_entries import Request
from etcdops.formats.etcd_state.users import UnsupportedRequest
from etcdops.recovery.plan.recovery_target import END
from etcdops.recovery.replay.batching import (
    AuthTracker,
    Batcher,
    EntryBuffer,
    ReleaseTracker,
)
from etcdops.recovery.replay.etcd_locator import EtcdLocator
from etcdops.recovery.replay.etcd_replayer import EtcdReplayer, etcd_replayer
from etcdops.recovery.replay.first_entry import first_entries
from etcdops.recovery.replay.python_replayer import python_replayer
from etcdops.recovery.replay.replay_input import LoggedRequest, ReplayInput
from etcdops.recovery.replay.strides import (
    Inconclusive,
    PastHashes,
    Stride,
    check_stride,
    plan_stride,
)
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.store.witnesses import ReplayMismatch, Witness, Witnesses
from etcdops.remote.runs.run import Run
from etcdops.tolerated import report_tolerated

PROGRESS_SECONDS = 5.0

# The request behind one revision (if known) and the keys that it changed.
Write = tuple[Request | None, list[KeyValue]]


class Replayer(Protocol):
    """An etcd state machine to which WAL entries can be applied."""

    @property
    def revision(self) -> int: ...

    @property
    def compacted(self) -> int: ...

    @property
    def auth_revision(self) -> int:
        """The current auth revision, or 0 if unknown."""

    def set_release(self, release: str) -> None:
        """Declare which etcd release wrote the entries that follow."""

    def apply(self, batch: Sequence[LoggedRequest]) -> None:
        """Apply a batch, in which only the last request may be a compaction."""

    def writes(self, batch: Sequence[LoggedRequest]) -> Iterator[Write]:
        """Apply a batch and yield its writes, or defer them to a later call."""

    def flush_writes(self) -> Iterator[Write]:
        """Yield the writes that ``writes`` has deferred."""

    def hash(self) -> int | None:
        """Return the current HashKV, or None if it is not comparable to a member's."""

    def keys_match(self, snapshot: Path) -> bool:
        """Return whether ``snapshot`` has the same keys at the current revision."""

    def changes_with_prefix(self, prefix: bytes) -> Iterator[KeyValue]:
        """Yield changes under ``prefix``. Each key's last change is current."""


@dataclass(frozen=True)
class Striding:
    """The permission to take strides below the revision ``limit``.

    A first attempt has no limit. A repeated one has a limit, up to which the first has
    verified the strides.
    """

    past_hashes: PastHashes
    limit: int = END


class Verifier:
    """The checks of a replayer's state against the witnesses and later snapshots.

    A failed check raises ``ReplayMismatch``. With ``trusts_wal``, the first failure is
    saved in ``mismatch`` instead.
    """

    def __init__(
        self, replayer: Replayer, replay_input: ReplayInput, trusts_wal: bool
    ) -> None:
        manifest = replay_input.base and replay_input.base.manifest
        start = Witness(manifest.taken if manifest else None, replayer.revision)
        self.witnesses = Witnesses(start)
        self.trusts_wal = trusts_wal
        self.mismatch: ReplayMismatch | None = None
        self._replayer = replayer
        self._replay_input = replay_input
        self._collected = 0
        self._estimated_until = 0  # the end of the last stride with failed writes

    def check_witnesses(self, entry: int, seen_auth_revision: int) -> None:
        """Check the witnesses that are due now that ``entry`` has been applied."""
        replayer = self._replayer
        witnesses = self.witnesses
        new = self._replay_input.witnesses[self._collected :]
        self._collected += len(new)
        witnesses.add(new)
        with self._handle_mismatch():
            witnesses.check_auth_revision(
                entry, replayer.auth_revision, seen_auth_revision
            )
        with self._handle_mismatch():
            witnesses.check_revision(entry, replayer.revision)
        with self._handle_mismatch():
            witnesses.check_hash(replayer.revision, replayer.compacted, replayer.hash)

    def check_stride(
        self, stride: Stride, striding: Striding, seen_auth_revision: int
    ) -> None:
        """Check the witnesses inside a stride that has just been applied."""
        replayer = self._replayer
        is_first_attempt = striding.limit == END
        if is_first_attempt and replayer.revision < stride.highest_revision(
            stride.last
        ):
            self._estimated_until = replayer.revision
        with self._handle_mismatch(is_conclusive=not is_first_attempt):
            check_stride(
                stride,
                self.witnesses,
                striding.past_hashes,
                revision=replayer.revision,
                compacted=replayer.compacted,
                auth_revisions=(replayer.auth_revision, seen_auth_revision),
            )

    def require_verified_strides(self) -> None:
        """Raise ``Inconclusive`` unless a hash has covered all estimated revisions."""
        if self._estimated_until > self.witnesses.verified.revision:
            raise Inconclusive(self.witnesses.verified.revision)

    def check_keys(self, later: Snapshot) -> None:
        """Compare all keys with a snapshot whose history has the current revision."""
        revision = self._replayer.revision
        origin = self._replay_input.origin
        with self._handle_mismatch():
            if not self._replayer.keys_match(later.path):
                raise ReplayMismatch(
                    f"replaying the WAL from {origin} produced keys that differ from"
                    f" {later.name} at revision {revision}",
                    self.witnesses.verified,
                )
            is_at_end = revision == later.info.revision
            taken = later.manifest.taken if later.manifest and is_at_end else None
            witness = Witness(taken, revision)
            self.witnesses.mark_verified(witness, f"the keys of {later.name}")

    def check_reached(self, end: Witness) -> None:
        revision = self._replayer.revision
        with self._handle_mismatch():
            if revision < end.revision:
                raise ReplayMismatch(
                    f"the replay ended at revision {revision}, but the cluster had"
                    f" reached {end}",
                    self.witnesses.agreed,
                )

    @contextmanager
    def _handle_mismatch(self, *, is_conclusive: bool = True) -> Iterator[None]:
        try:
            yield
        except ReplayMismatch as mismatch:
            if not is_conclusive:
                raise Inconclusive(self.witnesses.verified.revision) from None
            self.require_verified_strides()
            if not self.trusts_wal:
                raise
            self.mismatch = self.mismatch or mismatch


class WalReplay[R: Replayer]:
    """A replay in progress, with every entry before ``next_entry`` applied.

    Methods raise ``ReplayMismatch`` when the replayed state disagrees with a witness.
    With ``trusts_wal``, the replay continues instead and saves the first such error in
    ``mismatch``.
    """

    def __init__(
        self,
        run: Run,
        replay_input: ReplayInput,
        replayer: R,
        first: int,
        trusts_wal: bool,
        striding: Striding | None = None,
    ) -> None:
        self.replayer: Final = replayer
        self._striding = striding
        self.base = replay_input.base
        self.origin = replay_input.origin
        self._run = run
        self._verifier = Verifier(replayer, replay_input, trusts_wal)
        self._buffer = EntryBuffer(replay_input.entries(first))
        self._releases = ReleaseTracker(run, replay_input)
        self._auth = AuthTracker(replayer.auth_revision, replay_input.release)
        self._batcher = Batcher(self._buffer, self._releases, self._auth, first)
        self._progress_shown_at = time.monotonic()

    @property
    def revision(self) -> int:
        return self.replayer.revision

    @property
    def next_entry(self) -> int:
        return self._batcher.next_entry

    @property
    def witnesses(self) -> Witnesses:
        return self._verifier.witnesses

    @property
    def mismatch(self) -> ReplayMismatch | None:
        return self._verifier.mismatch

    def advance_to(self, revision: int, entry: int = 0) -> None:
        """Advance until both ``revision`` and ``entry`` are reached or the WAL ends."""
        for batch in self._batches(revision, entry):
            self.replayer.apply(batch)

    def writes(self, revision: int) -> Iterator[Write]:
        """Advance a fresh replay to ``revision``, yielding each write."""
        for batch in self._batches(revision):
            yield from self.replayer.writes(batch)
        yield from self.replayer.flush_writes()

    def compare(self, later: Snapshot) -> bool:
        """Verify all keys against a later snapshot.

        First advance to the snapshot's compaction revision, where its history starts.
        Return False if the replay then lies outside that history, so that no
        comparison is possible.
        """
        history_start = later.info.compact_revision or 0
        self.advance_to(history_start)
        if not history_start <= self.revision <= later.info.revision:
            return False
        self._verifier.check_keys(later)
        return True

    def confirm(self, later: Snapshot | None) -> None:
        """Try to verify the keys at the current revision by replaying past it.

        Advance to the next recorded HashKV or into the history of the ``later``
        snapshot. If neither is available, check revisions only. Read errors are
        ignored, as are mismatches known to arise after the revision being verified.
        """
        revision = self.revision
        history_start = (later.info.compact_revision or 0) if later else END
        witnesses = self.witnesses
        batches = self._batches(history_start, is_confirming=True)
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
                self._read_ahead_and_check()
        except ReplayMismatch as mismatch:
            if mismatch.last_good.revision < revision:
                raise

    def require_revision(self, end: Witness) -> None:
        """Check that the finished replay has reached the revision of ``end``."""
        self._verifier.check_reached(end)

    def _batches(
        self, revision: int, entry: int = 0, *, is_confirming: bool = False
    ) -> Iterator[list[LoggedRequest]]:
        """Yield batches, each of which must be applied before requesting the next.

        With ``is_confirming``, stop at every witness, and end at a read error.
        """
        buffer = self._buffer
        while True:
            self._read_ahead_and_check()
            if self.revision >= revision and self.next_entry > entry:
                break
            if not buffer.entries and buffer.is_paused:
                buffer.is_paused = False
                continue
            if not buffer.entries:
                if buffer.read_error and not is_confirming:
                    raise buffer.read_error
                break
            self._releases.advance_to(self.next_entry)
            self.replayer.set_release(self._releases.current)
            striding = None if is_confirming else self._striding
            if striding and (
                stride := self._plan_stride(min(revision, striding.limit))
            ):
                yield self._batcher.take(stride.last, END)
                # A change of release ends a batch early.
                stride = replace(stride, last=self.next_entry - 1)
                self._verifier.check_stride(stride, striding, self._auth.highest_seen)
            else:
                yield self._batcher.take(*self._batch_limits(revision, entry))
            self._show_progress()
        self._verifier.require_verified_strides()

    def _plan_stride(self, limit: int) -> Stride | None:
        return plan_stride(self._buffer.entries, self.witnesses, self.revision, limit)

    def _batch_limits(self, revision: int, entry: int) -> tuple[int, int]:
        """Return the next batch's last entry index and maximum number of writes."""
        last = self.witnesses.next_entry or END
        hashed = self.witnesses.next_hashed_revision(self.revision) or END
        if self.revision >= revision:
            last = min(last, entry)
            revision = END
        # A failed transaction counts as a write but does not advance the revision, so
        # batches would shrink to single requests near the target. Lift the write limit
        # if a witness shows that this batch cannot overshoot.
        exact = None if self._verifier.trusts_wal else self.witnesses.exact_at(last)
        if exact and exact.revision < revision and exact.revision <= hashed:
            return last, END
        return last, min(hashed, revision) - self.revision

    def _read_ahead_and_check(self) -> None:
        self._buffer.fill()  # a witness may be stored after its entry
        self._verifier.check_witnesses(self.next_entry - 1, self._auth.highest_seen)

    def _show_progress(self) -> None:
        if time.monotonic() - self._progress_shown_at > PROGRESS_SECONDS:
            self._progress_shown_at = time.monotonic()
            reached = Witness(self.witnesses.agreed.time, self.revision)
            self._run.ui.line(f"replayed up to {reached}")


def replay_with_etcd[T](
    locator: EtcdLocator,
    replay_input: ReplayInput,
    work: Callable[[WalReplay[EtcdReplayer]], T],
    *,
    trusts_wal: bool = False,
) -> T:
    """Call ``work`` with a replay backed by a temporary etcd and return its result.

    With some etcd releases, the first entry to apply is ambiguous (see
    ``first_entries``). The candidates are then tried in turn, so ``work`` may be called
    more than once, as it may after a mismatch in a stride. If all candidates fail
    verification, raise the error from the one that got furthest or, with
    ``trusts_wal``, use that candidate anyway.
    """
    run = locator.run

    def attempt(first: int, trusts: bool, stride_limit: int = END) -> T:
        try:
            with etcd_replayer(
                locator,
                replay_input.base,
                replay_input.release,
                has_one_member=replay_input.has_one_member,
            ) as replayer:
                striding = Striding(replayer.past_hashes, stride_limit)
                return work(
                    WalReplay(run, replay_input, replayer, first, trusts, striding)
                )
        except Inconclusive as inconclusive:
            verified = inconclusive.verified
        run.ui.line(f"replaying again, in smaller steps after revision {verified}")
        return attempt(first, trusts, verified + 1)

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


def replay_for_inspection[T](
    locator: EtcdLocator,
    replay_input: ReplayInput,
    work: Callable[[WalReplay[Replayer]], T],
) -> T:
    """Call ``work`` with the fast Python replay and return its result.

    If the Python model cannot handle a request or fails verification, call ``work``
    again with a real etcd. Use this only for inspection: the result must never be
    written to a cluster.
    """
    first, *_ = first_entries(replay_input)
    try:
        with python_replayer(replay_input.base, locator.work) as replayer:
            return work(WalReplay(locator.run, replay_input, replayer, first, False))
    except UnsupportedRequest as unsupported:
        why = f"the WAL contains {unsupported}"
    except ReplayMismatch as error:
        report_tolerated(error)
        why = "the fast replay does not match the cluster's recorded state"
    locator.run.ui.line(f"falling back to a real etcd: {why}")
    return replay_with_etcd(locator, replay_input, work)
