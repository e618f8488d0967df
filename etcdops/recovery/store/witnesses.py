"""Compares a replay with what the cluster has said of itself while it ran.

A revision at an entry can prove a replay wrong. Only etcd's HashKV, or the keys of a
later snapshot, can prove it right.
"""

from __future__ import annotations

from bisect import insort
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import NamedTuple

from etcdops.errors import Refused
from etcdops.recovery.store.revision_times import RevisionTime
from etcdops.remote.runs.time_args import show

# Two looks that lie this far apart were not made during the same write.
MIN_SAMPLE_SPACING = timedelta(seconds=2)
# Under load, about one look in 700 names an entry that came after its revision.
MAX_CONSECUTIVE_LATE = 3


@dataclass(frozen=True)
class Witness:
    """At ``time`` the cluster had ``revision``, after ``entry`` if that is not 0.

    etcd tells these two one after the other, so a write may have come in between,
    unless it ``is_exact``. ``hash`` is the HashKV at that revision, of the history
    after the revision ``compacted``.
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
    """After ``entry`` the cluster had exactly this auth ``revision``, which counts the
    changes of users and roles."""

    entry: int
    revision: int


class ReplayMismatch(Refused):
    """The replay is not what the cluster was. It was at the point ``last_good``."""

    def __init__(self, message: str, last_good: Witness) -> None:
        super().__init__(
            f"{message}; the last point that held is {last_good}",
            kind="data-differs",
        )
        self.last_good = last_good


class Witnesses:
    """Those that a replay has yet to pass, and how far the others have agreed.

    ``agreed`` is the last one whose revision the replay had. ``verified`` is the last
    one whose keys it had, and ``evidence`` says how that is known; '' for the ``start``.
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
        """After which the replay must be checked next."""
        auth_entries = [witness.entry for witness in self._auth[:1]]
        return min(self._entries[:1] + auth_entries, default=None)

    def next_hashed_revision(self, after: int) -> int | None:
        """The next revision whose hash is known."""
        return next(
            (witness.revision for witness in self._hashes if witness.revision > after),
            None,
        )

    def exact_at(self, entry: int) -> Witness | None:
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
        """The replay has ``revision`` after ``entry``."""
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
        """``compute_hash`` gives that of the replay, or None if it cannot be compared."""
        point = revision, compacted
        due = []
        while self._hashes and _point(self._hashes[0]) <= point:
            due.append(self._hashes.pop(0))
        due = [witness for witness in due if _point(witness) == point]
        actual = compute_hash() if due else None
        if actual is None:
            return
        # If members have said different things, one of them is damaged, not the WAL.
        agreeing = [witness for witness in due if witness.hash == actual]
        if not agreeing:
            raise ReplayMismatch(
                f"the WAL leads to other keys than the cluster had at {due[0]}: their"
                f" HashKV is {actual}, not {due[0].hash}",
                self.verified,
            )
        self.mark_verified(_latest(agreeing), "the cluster's own HashKV")

    def check_auth_revision(self, entry: int, actual: int, in_requests: int) -> None:
        """The replay has the auth revision ``actual`` after ``entry``; 0 if not known.

        ``in_requests``: the highest one in a request so far. A lower one proves
        nothing, because a request may have been on its way while a user was changed.
        """
        recorded = []
        while self._auth and self._auth[0].entry <= entry:
            witness = self._auth.pop(0)
            if witness.entry == entry:
                recorded.append(witness.revision)
        expected = recorded or [max(actual, in_requests)]
        if actual and actual not in expected:
            raise ReplayMismatch(
                "the WAL leads to other users or roles than the cluster had: their auth"
                f" revision is {actual}, not {expected[0]}",
                self.agreed,
            )

    def mark_verified(self, witness: Witness, evidence: str) -> None:
        self.agreed = self.verified = _latest([self.agreed, witness])
        self.evidence = evidence

    def verdict(self, revision: int, time_of: Callable[[int], datetime | None]) -> str:
        """What has confirmed the cluster at ``revision``, in one line."""
        last = self.verified
        verified = Witness(last.time or time_of(last.revision), last.revision)
        confirmed = f"confirmed by {self.evidence or 'the backup'} up to {verified}"
        if verified.revision >= revision:
            return confirmed
        rest = "nothing is recorded to check the later writes with"
        if self.agreed.revision > verified.revision:
            rest = f"after that, only the revisions were checked, up to {self.agreed}"
        if self.evidence:
            return f"{confirmed}; {rest}"
        return f"the keys are unconfirmed beyond {verified}; {rest}"

    def _revision_mismatch(self, witness: Witness, revision: int) -> ReplayMismatch:
        return ReplayMismatch(
            f"the WAL leads to revision {revision} at entry {witness.entry}, where the"
            f" cluster had {witness}",
            self.agreed,
        )


def _point(witness: Witness) -> tuple[int, int]:
    return witness.revision, witness.compacted


def _latest(witnesses: list[Witness]) -> Witness:
    def sort_key(witness: Witness) -> tuple[int, float]:
        return witness.revision, witness.time.timestamp() if witness.time else 0

    return max(witnesses, key=sort_key)
