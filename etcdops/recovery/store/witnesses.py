"""Check a WAL replay against observations of the cluster while it was running.

Each observation is a *witness*. One that pairs a revision with a WAL entry can show
that a replay is wrong, but not that it is right. Only etcd's HashKV or the keys of a
later snapshot can verify the data.

etcd does not read its revision and its index atomically, so a single sample that
differs from the replay is inconclusive.
"""

from bisect import insort
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import NamedTuple

from etcdops.errors import Refused
from etcdops.recovery.store.revision_times import RevisionTime
from etcdops.remote.runs.time_args import show

# Two samples this far apart cannot both have raced with the same write.
MIN_SAMPLE_SPACING = timedelta(seconds=2)
# Under load, about one sample in 700 is late: its entry is newer than its revision.
# More consecutive late samples than this indicate a real mismatch.
MAX_CONSECUTIVE_LATE = 3


@dataclass(frozen=True)
class Witness:
    """An observation that the cluster was at ``revision`` at ``time``.

    Attributes:
        entry: The index of the last applied WAL entry, or 0 if unknown.
        is_exact: ``entry`` and ``revision`` are known to correspond. etcd reads them
            one after the other, so normally a write can come in between.
        hash: The HashKV at ``revision``, if known.
        compacted: The compaction revision; ``hash`` covers the history after it.
    """

    time: datetime | None
    revision: int
    entry: int = 0
    is_exact: bool = False
    hash: int | None = None
    compacted: int = 0

    @classmethod
    def of(cls, record: RevisionTime) -> Witness:
        return cls(record.time, record.revision, record.entry)

    def __str__(self) -> str:
        when = f" ({show(self.time)})" if self.time else ""
        return f"revision {self.revision}{when}"


class AuthWitness(NamedTuple):
    """An observation of the exact auth revision after the WAL entry ``entry``.

    The auth revision counts changes to users and roles.
    """

    entry: int
    revision: int


class ReplayMismatch(Refused):
    """The replay contradicts a witness; it last agreed at ``last_good``."""

    def __init__(self, message: str, last_good: Witness) -> None:
        super().__init__(
            f"{message}; the last matching point is {last_good}",
            kind="data-differs",
        )
        self.last_good = last_good


class Witnesses:
    """The witnesses that a replay has yet to reach, and the results so far.

    Attributes:
        agreed: The last witness whose revision the replay matched.
        verified: The last witness at which the replay's keys are known to be correct.
        evidence: What verified those keys, or '' if only the starting point vouches for
            them.
    """

    def __init__(self, start: Witness) -> None:
        self.agreed = self.verified = start
        self.evidence = ""
        self.has_hashes = False
        self._samples: dict[int, list[Witness]] = {}  # by entry
        self._entries: list[int] = []
        self._hashes: list[Witness] = []
        self._auth: list[AuthWitness] = []
        self._consecutive_late = 0

    def add(self, witnesses: Iterable[Witness | AuthWitness]) -> None:
        for witness in witnesses:
            if isinstance(witness, AuthWitness):
                insort(self._auth, witness)
                continue
            if witness.hash is not None:
                self.has_hashes = True
                insort(self._hashes, witness, key=_point)
            if witness.entry:
                if witness.entry not in self._samples:
                    insort(self._entries, witness.entry)
                self._samples.setdefault(witness.entry, []).append(witness)

    @property
    def next_entry(self) -> int | None:
        """The next WAL entry after which the replay must be checked, if any."""
        auth_entries = [witness.entry for witness in self._auth[:1]]
        return min(self._entries[:1] + auth_entries, default=None)

    def next_hashed_revision(self, after: int) -> int | None:
        """Return the first revision greater than ``after`` whose hash is known."""
        return next(
            (witness.revision for witness in self._hashes if witness.revision > after),
            None,
        )

    def last_hash_below(self, limit: int) -> Witness | None:
        """Return the last witness with a hash whose revision is below ``limit``."""
        hashes = reversed(self._hashes)
        return next((witness for witness in hashes if witness.revision < limit), None)

    def hashed_between(self, start: int, end: int, compacted: int) -> list[int]:
        """Return the revisions in an open interval whose hashes can be compared."""
        return sorted(
            {
                witness.revision
                for witness in self._hashes
                if start < witness.revision < end and witness.compacted == compacted
            }
        )

    def revision_at(self, entry: int) -> int | None:
        """Return the most reliable revision that was recorded at ``entry``, if any."""
        if entry not in self._samples:
            return None
        exact = self.exact_at(entry)
        return (exact or _latest(self._samples[entry])).revision

    def exact_at(self, entry: int) -> Witness | None:
        """Return a witness whose revision at ``entry`` is reliable, if there is one.

        It must be marked as exact, or be confirmed by two samples that are at least
        ``MIN_SAMPLE_SPACING`` apart.
        """
        samples = self._samples.get(entry, [])
        for sample in samples:
            same = [
                witness for witness in samples if witness.revision == sample.revision
            ]
            times = [witness.time for witness in same if witness.time]
            if sample.is_exact or (
                times and max(times) - min(times) >= MIN_SAMPLE_SPACING
            ):
                return sample
        return None

    def check_revision(self, entry: int, revision: int) -> None:
        """Check the ``revision`` that the replay reached after ``entry``.

        Raise ``ReplayMismatch`` if an exact witness disagrees, or if too many
        consecutive samples have a lower revision.
        """
        exact = self.exact_at(entry)
        samples = self._samples.get(entry, [])
        while self._entries and self._entries[0] <= entry:
            del self._samples[self._entries.pop(0)]
        agreeing = [sample for sample in samples if sample.revision == revision]
        if exact and exact.revision != revision:
            raise self._revision_mismatch(exact, revision)
        if agreeing:
            self._consecutive_late = 0
            self.agreed = _latest([self.agreed, *agreeing])
            if revision == self.verified.revision:  # no key has changed since then
                self.verified = self.agreed
        elif samples and samples[0].revision < revision:
            self._consecutive_late += 1
            if self._consecutive_late > MAX_CONSECUTIVE_LATE:
                raise self._revision_mismatch(samples[0], revision)

    def check_hash(
        self, revision: int, compacted: int, compute_hash: Callable[[], int | None]
    ) -> None:
        """Check the replay's HashKV, if a witness recorded one at this point.

        ``compute_hash`` returns the replay's hash, or None if it is not comparable.
        """
        point = revision, compacted
        due = []
        while self._hashes and _point(self._hashes[0]) <= point:
            due.append(self._hashes.pop(0))
        due = [witness for witness in due if _point(witness) == point]
        actual = compute_hash() if due else None
        if actual is None:
            return
        # One match is enough. If members reported different hashes, the fault is in one
        # of the members, not in the WAL.
        agreeing = [witness for witness in due if witness.hash == actual]
        if not agreeing:
            raise ReplayMismatch(
                f"the replayed keys differ from the cluster's keys at {due[0]}: HashKV"
                f" is {actual}, expected {due[0].hash}",
                self.verified,
            )
        self.mark_verified(_latest(agreeing), "the cluster's own HashKV")

    def check_auth_revision(self, entry: int, actual: int, in_requests: int) -> None:
        """Check the auth revision that the replay reached after ``entry``.

        Args:
            actual: The replay's auth revision, or 0 if unknown.
            in_requests: The highest auth revision in any request so far. It is only a
                lower bound, because a request can be in flight while a user is changed.
        """
        recorded = []
        while self._auth and self._auth[0].entry <= entry:
            witness = self._auth.pop(0)
            if witness.entry == entry:
                recorded.append(witness.revision)
        expected = recorded or [max(actual, in_requests)]
        if actual and actual not in expected:
            raise ReplayMismatch(
                "the replayed users or roles differ from the cluster's: the auth"
                f" revision is {actual}, expected {expected[0]}",
                self.agreed,
            )

    def mark_verified(self, witness: Witness, evidence: str) -> None:
        self.agreed = self.verified = _latest([self.agreed, witness])
        self.evidence = evidence

    def verdict(self, revision: int, time_of: Callable[[int], datetime | None]) -> str:
        """Summarize in one line how well a replay to ``revision`` is verified."""
        last = self.verified
        verified = Witness(last.time or time_of(last.revision), last.revision)
        confirmed = f"confirmed by {self.evidence or 'the backup'} up to {verified}"
        if verified.revision >= revision:
            return confirmed
        rest = "there are no records to check the later writes against"
        if self.agreed.revision > verified.revision:
            rest = f"after that, only the revisions were checked, up to {self.agreed}"
        if self.evidence:
            return f"{confirmed}; {rest}"
        return f"the keys are unconfirmed beyond {verified}; {rest}"

    def _revision_mismatch(self, witness: Witness, revision: int) -> ReplayMismatch:
        return ReplayMismatch(
            f"the replay reached revision {revision} at entry {witness.entry}, where"
            f" the cluster was at {witness}",
            self.agreed,
        )


def _point(witness: Witness) -> tuple[int, int]:
    return witness.revision, witness.compacted


def _latest(witnesses: list[Witness]) -> Witness:
    def sort_key(witness: Witness) -> tuple[int, float]:
        return witness.revision, witness.time.timestamp() if witness.time else 0

    return max(witnesses, key=sort_key)
