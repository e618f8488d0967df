"""Rebuild a snapshot from a data directory with a real etcd, and verify it.

A bbolt database has no checksums for its data pages, so a replay that starts from one
can be wrong without any error. The result is therefore checked against the WAL, against
the database's readable records and, if possible, against a second replay from the
latest commit. It is *confirmed* if no doubts remain.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from etcdops.errors import DamagedData, Refused
from etcdops.formats.etcd_files.wal import Position
from etcdops.output import count
from etcdops.recovery.data_dir.audit import audit, format_sample_keys
from etcdops.recovery.data_dir.comparison import (
    RecordComparison,
    compare,
    have_same_state,
)
from etcdops.recovery.data_dir.replay_plan import plan_data_dir
from etcdops.recovery.data_dir.snapshot_position import PositionVerdict, check_position
from etcdops.recovery.data_dir.source import DataDirSource
from etcdops.recovery.data_dir.start_points import (
    BEST_EFFORT_HINT,
    LATEST,
    PREVIOUS,
    StartPoint,
    no_start_point_error,
)
from etcdops.recovery.data_dir.wal_scan import ScannedWal
from etcdops.recovery.plan.recovery_target import END
from etcdops.recovery.replay import replay
from etcdops.recovery.replay.etcd_locator import EtcdCrashed, EtcdFailed
from etcdops.recovery.replay.etcd_replayer import EtcdReplayer, SavedData
from etcdops.recovery.replay.replay import WalReplay
from etcdops.recovery.replay.rewind import LEASE_SECONDS, rewind
from etcdops.recovery.store.witnesses import ReplayMismatch

NOT_COMPARED = (
    "the database has no checksums, and there is nothing to verify its keys against"
)


@dataclass(frozen=True)
class RebuildResult:
    """A rebuilt snapshot, and the evidence for and against it.

    Attributes:
        committed: The revision up to which all entries are known to be committed.
        comparison: How the snapshot compares with the records of the database's latest
            commit. Empty if that commit was the starting point.
        findings: The ways in which the snapshot seems to contradict the WAL.
        confirming_start: A second starting point that produced the same state.
        disagreement: If a second starting point produced a different state, a message
            that explains why this result was preferred.
        is_in_step: Whether the starting point's last write is where it belongs in the
            WAL. This is checked only if nothing else confirms the result.
    """

    saved: SavedData
    start: StartPoint
    committed: int
    comparison: RecordComparison = field(default_factory=RecordComparison)
    findings: tuple[str, ...] = ()
    confirming_start: StartPoint | None = None
    disagreement: str = ""
    is_in_step: bool = False

    @property
    def reproduces_database(self) -> bool:
        """Whether the replay created records that the database also contains."""
        return self.comparison.last_equal > self.start.revision

    def position(self, wal: ScannedWal) -> Position:
        """Return its last entry, by which the results of members are ranked."""
        index = self.saved.last_entry
        return Position(max(wal.term_at(index), self.start.term), index)

    @property
    def doubts(self) -> list[str]:
        """The reasons why the result is unconfirmed; empty if it is confirmed."""
        start = self.start
        doubts = [*self.findings]
        if hidden := start.hidden_keys:
            doubts.append(
                f"a lost page may be hiding {count(len(hidden), 'key')} that the"
                f" database file still contains ({format_sample_keys([*hidden])})"
            )
        if start.unverified_assumption and not self.reproduces_database:
            return [start.assumption_warning, *doubts]
        if start.has_checksums:
            return []
        if start.doubt:
            doubts.append(start.doubt)
        if self.disagreement:
            doubts.append("the two starting points disagree")
        elif self.comparison.different:
            doubts.append("the database has records that differ from the result")
        # If no write lies between two commits, they share all pages that hold keys, so
        # their agreement shows nothing.
        if not (doubts or self.reproduces_database or self.is_in_step):
            doubts.append(NOT_COMPARED)
        return doubts


def rebuild(source: DataDirSource, revision: int | None) -> RebuildResult:
    """Rebuild the state right after ``revision``, or at the end of the WAL if None."""
    wanted = revision or END
    plan = plan_data_dir(source.starts, source.wal, wanted)
    if not revision:
        source.locator.find(source.release)  # report a missing etcd only once
    result = _replay_best_start(source, plan.to_replay, wanted)
    if result and revision in (None, result.saved.info.revision):
        return _check_against_wal(source, result)
    by_trust = sorted(plan.to_rewind, key=_risk_rank)
    if rewound := next(_results(source, by_trust, partial(_rewind, wanted)), None):
        return _check_against_wal(source, rewound)
    if result:
        why = source.wal.problem_after(result.saved.last_entry) or "the WAL ends there"
        raise Refused(
            f"the WAL reaches only revision {result.saved.info.revision}, not {wanted}:"
            f" {why}",
            hint="pass a lower --revision, or omit it",
            kind="log-does-not-reach",
        )
    if plan.to_replay or plan.to_rewind:
        raise no_start_point_error()
    raise Refused(
        f"cannot go back to revision {wanted}: it predates {source.starts[-1]}, whose"
        " history has been compacted past it",
        hint="pass a snapshot taken before that revision as --base",
        kind="no-earlier-backup",
    )


def _check_against_wal(source: DataDirSource, result: RebuildResult) -> RebuildResult:
    """Try to confirm a result by finding its starting point's last write in the WAL.

    That is enough only for a commit whose pages have all been checked for damage.
    """
    start = result.start
    is_checked = start.is_member_database and not source.is_forced
    is_logged = any(start.entry in entries for entries in source.wal.ranges)
    if not (start.snapshot and is_checked and is_logged and result.doubts):
        return result
    verdict = check_position(
        source.wal, start.entry, start.snapshot, source.locator.work
    )
    # An idle cluster, or one whose clients repeat their puts, has no write that
    # identifies the position. That matters only if later writes were replayed, because
    # the commit may already have included them.
    if verdict is PositionVerdict.UNKNOWN:
        return replace(result, is_in_step=result.saved.info.revision <= start.revision)
    return replace(result, is_in_step=verdict is PositionVerdict.VERIFIED)


def start_for_history(source: DataDirSource) -> StartPoint:
    """Return the starting point from which a replay shows the most changes.

    The database's previous commit is only a fallback. It has no more history than the
    latest, and an unfinished commit may have overwritten its pages.
    """
    ui = source.locator.run.ui

    def rank(start: StartPoint) -> tuple[int, bool]:
        is_previous = start.snapshot is not None and start.snapshot.name == PREVIOUS
        return -source.wal.last_reachable_from(start.entry), is_previous

    earliest_first = source.starts[::-1]
    for start in sorted(earliest_first, key=rank):
        if not start.snapshot or not start.is_member_database:
            return start
        try:
            findings = _audit(source, start, start.snapshot.path, start.entry)
        except DamagedData as damage:
            ui.warn(f"cannot use {start}: {damage.message}")
            continue
        for finding in findings:
            ui.warn(f"{start} may be damaged: {finding}")
        return start
    raise no_start_point_error()


def _risk_rank(start: StartPoint) -> tuple[bool, ...]:
    """Return a sort key that puts the most trustworthy starting point first."""
    is_own = start.is_member_database
    return (
        bool(start.hidden_keys),
        bool(start.unverified_assumption),
        not start.has_checksums,
        is_own,
        _is_latest(start),
    )


def _is_latest(start: StartPoint) -> bool:
    return start.snapshot is not None and start.snapshot.name == LATEST


def _replay_best_start(
    source: DataDirSource, starts: list[StartPoint], wanted: int
) -> RebuildResult | None:
    """Replay from the best starting point and cross-check with the latest commit."""

    def reach(start: StartPoint) -> int:
        return source.wal.last_reachable_from(start.entry)

    ranked = sorted(starts, key=lambda start: (-reach(start), _risk_rank(start)))
    from_start = partial(_replay, wanted)
    if not (first := next(_results(source, ranked, from_start), None)):
        return None
    untried = ranked[ranked.index(first.start) + 1 :]
    latest = [
        start
        for start in untried
        if _is_latest(start) and reach(start) == reach(first.start)
    ]
    try:
        second = next(_results(source, latest, from_start), None)
    except EtcdFailed as error:
        source.locator.run.ui.warn(
            f"could not cross-check the result against {LATEST}: {error.message}"
        )
        return first
    if not second:
        return first
    if not have_same_state(first.saved, second.saved):
        return choose(first, second)
    # A replay from an empty cluster does not record the cluster version.
    is_better = not first.start.snapshot and not first.comparison.different
    saved = second.saved if is_better else first.saved
    return replace(first, saved=saved, confirming_start=second.start)


def choose(earlier: RebuildResult, latest: RebuildResult) -> RebuildResult:
    """Choose between two results that disagree, and record the reason."""
    chosen = earlier
    if earlier.start.has_checksums:
        why = "it is protected by checksums, and the database is not"
    elif latest.start.hidden_keys and not earlier.start.hidden_keys:
        why = "the other seems to have lost its oldest keys"
    elif len(earlier.findings) != len(latest.findings):
        chosen = min(earlier, latest, key=lambda result: len(result.findings))
        why = "it matches the WAL better"
    elif earlier.comparison.contradicts:
        chosen = latest
        records = count(earlier.comparison.different, "record")
        why = f"the other result contradicts {records} in the database"
    else:
        why = "a power cut is most likely to damage the latest commit"
    return replace(
        chosen,
        disagreement=(
            f"{earlier.start} and {latest.start} produce different states; the result"
            f" is based on {chosen.start}, because {why}"
        ),
    )


def _results(
    source: DataDirSource,
    starts: list[StartPoint],
    build: Callable[[DataDirSource, StartPoint], RebuildResult],
) -> Iterator[RebuildResult]:
    """Yield the result for each starting point, skipping those that prove damaged."""
    for start in starts:
        try:
            yield _compare_with_database(source, build(source, start))
        except (EtcdFailed, DamagedData, ReplayMismatch) as error:
            is_about_data = isinstance(
                error, EtcdCrashed | DamagedData | ReplayMismatch
            )
            is_damaged = is_about_data and not start.has_checksums
            # Another starting point may work, for example if it does not need an older
            # release.
            can_continue = isinstance(error, EtcdFailed) and start != starts[-1]
            if not (is_damaged or can_continue):
                raise
            source.locator.run.ui.warn(f"cannot use {start}: {error.message}")


def _replay(wanted: int, source: DataDirSource, start: StartPoint) -> RebuildResult:
    locator = source.locator
    target = locator.work / f"from-{source.starts.index(start)}.db"
    last_committed = min(
        source.wal.committed, source.wal.last_reachable_from(start.entry)
    )

    def save(wal: WalReplay[EtcdReplayer]) -> RebuildResult:
        # Advance to the last committed entry. Each entry creates at most one revision,
        # so these steps cannot overshoot the target.
        for _ in range(start.entry, last_committed):
            steps = min(wanted - wal.revision, last_committed + 1 - wal.next_entry)
            if steps <= 0:
                break
            wal.advance_to(0, wal.next_entry - 1 + steps)
        committed = wal.revision
        wal.advance_to(wanted)
        saved = replace(wal.replayer.save(target), last_entry=wal.next_entry - 1)
        return RebuildResult(saved, start, committed)

    locator.run.ui.step(f"Replay from {start}")
    try:
        result = replay.replay_with_etcd(locator, start.replay_input(source.wal), save)
    except ReplayMismatch as mismatch:
        mismatch.hint = "pass the etcd release that wrote the data as --etcd"
        raise
    findings = _audit(source, start, result.saved.path, result.saved.last_entry)
    return replace(result, findings=findings)


def _rewind(revision: int, source: DataDirSource, start: StartPoint) -> RebuildResult:
    assert start.snapshot
    ui = source.locator.run.ui
    ui.step(f"Rewind the history of {start}")
    findings = _audit(source, start, start.snapshot.path, start.entry)
    release = start.release(source.wal)
    saved, leased = rewind(source.locator, start.snapshot, revision, release)
    ui.warn(
        f"users, roles and leases remain as of revision {start.revision}: only keys"
        " have a history, and there is no earlier starting point from which the WAL"
        " could be replayed"
    )
    if leased:
        ui.warn(
            f"the leases of {count(leased, 'key')} had expired or been revoked, and"
            f" were recreated with a TTL of {LEASE_SECONDS} s"
        )
    return RebuildResult(saved, start, revision, findings=findings)


def _audit(
    source: DataDirSource, start: StartPoint, snapshot: Path, last_entry: int
) -> tuple[str, ...]:
    """Return the ways in which a snapshot seems to contradict the WAL.

    Raise ``DamagedData`` if a contradiction is certain, unless the user forced the use
    of the database. Starting points with checksums are not audited.
    """
    if start.has_checksums:
        return ()
    findings = list(audit(snapshot, source.wal, last_entry))
    for finding in findings:
        if finding.is_certain and not source.is_forced:
            raise DamagedData(finding.text)
    return tuple(finding.text for finding in findings)


def _compare_with_database(
    source: DataDirSource, result: RebuildResult
) -> RebuildResult:
    """Add a comparison with the member's database to ``result``.

    Raise ``Refused`` if the database refutes a result that was not derived from it.
    """
    start = result.start
    if _is_latest(start):
        return result
    comparison = compare(result.saved, source.database)
    result = replace(result, comparison=comparison)
    is_unverified = start.unverified_assumption and not result.reproduces_database
    is_refuted = comparison.contradicts or (comparison.different and is_unverified)
    if is_refuted and not start.is_member_database:
        hint = (
            "pass a snapshot of this cluster as --base, and its etcd release as --etcd"
        )
        if not start.unverified_assumption:
            hint += (
                "; if the database is the one that is wrong, remove it from a copy of"
                " the data directory"
            )
        raise Refused(
            f"{start} produces keys that differ from the member's:"
            f" {comparison.different:,} records in the database do not match, starting"
            f" at revision {comparison.first_different}; {source.wal}",
            hint=f"{hint}; otherwise, {BEST_EFFORT_HINT}",
            kind="data-differs",
        )
    return result
