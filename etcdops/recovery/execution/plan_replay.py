"""Replay the WAL for a recovery plan, and report how the result was verified."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial

from etcdops.formats.etcd.releases import saves_index_too_early
from etcdops.formats.etcd_files.wal import Position
from etcdops.formats.etcd_files.wal_entries import WalEntry
from etcdops.recovery.execution.executor import Executor, PlanFailed
from etcdops.recovery.plan.coverage import Damage
from etcdops.recovery.plan.planner import Plan
from etcdops.recovery.plan.recovery_target import END, AtRevision, restore_command_for
from etcdops.recovery.plan.timeline import Timeline
from etcdops.recovery.replay import replay
from etcdops.recovery.replay.etcd_replayer import EtcdReplayer, SavedData
from etcdops.recovery.replay.replay import Replayer, WalReplay
from etcdops.recovery.replay.replay_input import ReplayInput
from etcdops.recovery.repository.wal_reader import WalReader
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.store import revision_times
from etcdops.recovery.store.archive.file_names import entry_of, is_stopped
from etcdops.recovery.store.archive.segments import RELEASE
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.witnesses import AuthWitness, ReplayMismatch, Witness


class PlanReplay:
    """A replay of one plan, with entries from the WAL archive and the hosts.

    ``later`` is a snapshot from after the end of the plan, to compare the result with.
    ``base`` is the snapshot to start from, if the caller already has it.
    """

    def __init__(
        self,
        executor: Executor,
        plan: Plan,
        later: Snapshot | None = None,
        base: Snapshot | None = None,
    ) -> None:
        if plan.no_wal:
            raise plan.no_wal
        self._executor = executor
        self._run = executor.backups.run
        self._plan = plan
        self._later = later
        self._base = base or (executor.fetch(plan.base) if plan.base else None)
        # Include the file with the backup's own last entry, which the backup may not
        # have applied yet (see first_entry.py).
        last = entry_of(plan.base) if plan.base else 0
        before = [
            file
            for file in plan.timeline.archive
            if file.first <= file.end.entry == last
        ]
        files = [*before, *plan.segments]
        self._archive = replace(executor.archive_of(plan.timeline), files=files)

    def save(self) -> SavedData:
        """Replay with a real etcd and save the state at the end of the plan."""
        return self.replay_with_etcd(self._save)

    def _save(self, wal: WalReplay[EtcdReplayer]) -> SavedData:
        end = self._plan.end
        self.advance_to_end(wal)
        path = self._executor.backups.work / f"revision-{wal.revision}.db"
        saved = wal.replayer.save(path, keep_running=not end.is_end)
        saved = replace(saved, last_entry=wal.next_entry - 1)
        self.confirm(wal)
        base = wal.base and wal.base.info
        if (
            base
            and base.auth_enabled
            and base.revision == end.revision
            and not end.time
        ):
            self._run.ui.warn(
                f"users and roles are taken from {wal.origin}, because they can change"
                " without a new revision; for an earlier time, use --at"
            )
        return saved

    def replay_with_etcd[T](self, work: Callable[[WalReplay[EtcdReplayer]], T]) -> T:
        """Call ``work``, possibly more than once, with a replay on a real etcd.

        Use this for any data that is written to a cluster or checked by a test restore.
        """
        with self._replay_input(needs_witnesses=True) as replay_input:
            locator = self._executor.locator
            return replay.replay_with_etcd(
                locator,
                replay_input,
                work,
                trusts_wal=self._executor.backups.trusts_wal,
            )

    def replay_for_inspection[T](self, work: Callable[[WalReplay[Replayer]], T]) -> T:
        """Call ``work``, possibly more than once, with a replay for display only."""
        with self._replay_input(needs_witnesses=not self._later) as replay_input:
            return replay.replay_for_inspection(
                self._executor.locator, replay_input, work
            )

    @property
    def trouble(self) -> str:
        """Why later writes may be missing, or ''. Valid once the WAL has ended."""
        return self._reader.trouble

    @property
    def position(self) -> Position:
        """The last entry that was read. Valid once the WAL has ended."""
        return Position(self._reader.term, self._reader.next_entry - 1)

    def advance_to_end(self, wal: WalReplay[Replayer]) -> None:
        """Advance to the plan's end; raise ``PlanFailed`` if the WAL ends first."""
        end = self._plan.end
        wal.advance_to(end.revision, end.entry)
        if end.is_end and wal.next_entry > end.entry:
            wal.require_revision(Witness(end.time, end.revision))
        elif end.is_end or wal.revision < end.revision < END:
            gap = self._reader.gap_after(wal.revision)
            raise PlanFailed(Damage(gaps=[gap]), self._reader.errors)

    def confirm(self, wal: WalReplay[Replayer]) -> None:
        """Try to verify the current state by replaying on, and report the verdict."""
        revision = wal.revision
        if named := self._executor.named:  # compare even if other witnesses agree
            wal.compare(named)
        if not self._plan.end.is_end:
            wal.confirm(self._later)
        ui = self._run.ui
        if wal.mismatch:
            ui.warn(f"the result may be wrong: {wal.mismatch.message}")
            return
        witnesses = wal.witnesses
        plan = self._plan
        known = plan.timeline.times([plan.later] if plan.later else [])
        verdict = witnesses.verdict(
            revision, partial(revision_times.time_of, known=known)
        )
        is_confirmed = witnesses.evidence or witnesses.verified.revision >= revision
        (ui.line if is_confirmed else ui.warn)(verdict)

    @contextmanager
    def _replay_input(self, *, needs_witnesses: bool) -> Iterator[ReplayInput]:
        timeline = self._plan.timeline
        base = self._plan.base
        releases = self._archive.releases
        releases |= _releases_of(timeline)
        nearest = [base.etcd_version] if base else []
        nearest += [releases[entry] for entry in sorted(releases)]
        release = next(
            filter(RELEASE.fullmatch, nearest), self._run.config.cluster.version
        )
        members = base.members if base else self._run.config.members
        replay_input = ReplayInput(
            self._base,
            release,
            partial(self._entries, needs_witnesses),
            self._witnesses(),
            releases,
            has_one_member=len(members) == 1,
        )
        self._run.ui.step(f"Replay the WAL since {replay_input.origin}")
        try:
            yield replay_input
        except ReplayMismatch as mismatch:
            mismatch.hint = self._mismatch_hint(mismatch.last_good.revision)
            raise

    def _entries(self, needs_witnesses: bool, first: int) -> Iterator[WalEntry | None]:
        work = self._executor.backups.work
        timeline = self._plan.timeline
        self._reader = WalReader(
            self._run, timeline, work, first, self._archive, needs_witnesses
        )
        return self._reader.entries_with_pauses()

    def _witnesses(self) -> list[Witness | AuthWitness]:
        """Return the witness list, to which the archive adds as it is read."""
        timeline = self._plan.timeline
        # After a VM snapshot rollback, the hosts and the archive have different writes.
        if timeline.wals and (timeline.rolled_back or is_stopped(timeline.archive)):
            return []
        witnesses = self._archive.witnesses
        witnesses += map(Witness.of, timeline.member_times)
        if self._later and self._later.manifest:
            witnesses.append(witness_of(self._later.manifest))
        return witnesses

    def _mismatch_hint(self, last_good: int) -> str:
        run = self._run
        has_several = len(self._executor.catalog.timelines) > 1
        timeline = self._plan.timeline.id if has_several else ""
        restore_command = restore_command_for(AtRevision(last_good, timeline=timeline))
        if run.task.restores:
            return (
                "to go back to that point, losing all later writes:"
                f" {restore_command}; to accept the replayed data"
                f" even though it may be wrong: `{run.command} --trust-wal`"
            )
        return (
            "while the cluster runs, compare its members and take a new backup:"
            " `inv check-data`; `inv backup`; to go back to that point:"
            f" {restore_command}"
        )


def witness_of(backup: Manifest) -> Witness:
    is_exact = not saves_index_too_early(backup.etcd_version)
    return Witness(
        backup.taken,
        backup.revision,
        max(entry_of(backup), 0) if is_exact else 0,
        is_exact,
        backup.hash,
        max(backup.compact_revision or 0, 0),
    )


def _releases_of(timeline: Timeline) -> dict[int, str]:
    """Return the releases that backups and members report, keyed by first entry."""
    releases = {entry_of(backup) + 1: backup.etcd_version for backup in timeline.bases}
    for view in timeline.running.values():
        if view.status:
            releases[view.status.applied + 1] = view.status.version
    return {entry: name for entry, name in releases.items() if RELEASE.fullmatch(name)}
