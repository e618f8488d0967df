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
APART = timedelta(seconds=2)
# Under load, about one look in 700 names an entry that came after its revision.
MOST_LATE_IN_A_ROW = 3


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


class Contradiction(Refused):
    """The replay is not what the cluster was. It was at the point ``held``."""

    def __init__(self, what: str, held: Witness) -> None:
        super().__init__(
            f"{what}; the last point that held is {held}",
            kind="data-differs",
        )
        self.held = held


class Witnesses:
    """Those that a replay has yet to pass, and how far the others have agreed.

    ``agreed`` is the last one whose revision the replay had. ``proven`` is the last
    one whose keys it had, and ``proof`` says how that is known; '' for the ``start``.
    """

    def __init__(self, start: Witness) -> None:
        self.agreed = self.proven = start
        self.proof = ""
        self.has_hashes = False
        self._looks: dict[int, list[Witness]] = {}  # by entry
        self._entries: list[int] = []
        self._hashes: list[Witness] = []
        self._auth: list[AuthWitness] = []
        self._late = 0

    def add(self, witnesses: Iterable[Witness | AuthWitness]) -> None:
        for witness in witnesses:
            if isinstance(witness, AuthWitness):
                insort(self._auth, witness)
                continue
            if witness.hash is not None:
                self.has_hashes = True
                insort(self._hashes, witness, key=_point)
            if witness.entry:
                if witness.entry not in self._looks:
                    insort(self._entries, witness.entry)
                self._looks.setdefault(witness.entry, []).append(witness)

    @property
    def next_entry(self) -> int | None:
        """After which the replay must be checked next."""
        of_auth = [witness.entry for witness in self._auth[:1]]
        return min(self._entries[:1] + of_auth, default=None)

    def next_hashed(self, after: int) -> int | None:
        """The next revision whose hash is known."""
        return next(
            (one.revision for one in self._hashes if one.revision > after), None
        )

    def exact_at(self, entry: int) -> Witness | None:
        looks = self._looks.get(entry, [])
        for look in looks:
            same = [one for one in looks if one.revision == look.revision]
            times = [one.time for one in same if one.time]
            if look.is_exact or (times and max(times) - min(times) >= APART):
                return look
        return None

    def check_revision(self, entry: int, revision: int) -> None:
        """The replay has ``revision`` after ``entry``."""
        exact = self.exact_at(entry)
        looks = self._looks.get(entry, [])
        while self._entries and self._entries[0] <= entry:
            del self._looks[self._entries.pop(0)]
        agreeing = [look for look in looks if look.revision == revision]
        if exact and exact.revision != revision:
            raise self._other_revision(exact, revision)
        if agreeing:
            self._late = 0
            self.agreed = _latest([self.agreed, *agreeing])
            if revision == self.proven.revision:  # no key has changed since then
                self.proven = self.agreed
        elif looks and looks[0].revision < revision:
            self._late += 1
            if self._late > MOST_LATE_IN_A_ROW:
                raise self._other_revision(looks[0], revision)

    def check_hash(
        self, revision: int, compacted: int, hash_: Callable[[], int | None]
    ) -> None:
        """``hash_`` gives that of the replay, or None if it cannot be compared."""
        now = revision, compacted
        due = []
        while self._hashes and _point(self._hashes[0]) <= now:
            due.append(self._hashes.pop(0))
        due = [witness for witness in due if _point(witness) == now]
        own = hash_() if due else None
        if own is None:
            return
        # If members have said different things, one of them is damaged, not the WAL.
        agreeing = [witness for witness in due if witness.hash == own]
        if not agreeing:
            raise Contradiction(
                f"the WAL leads to other keys than the cluster had at {due[0]}: their"
                f" HashKV is {own}, not {due[0].hash}",
                self.proven,
            )
        self.prove(_latest(agreeing), "the cluster's own HashKV")

    def check_auth_revision(self, entry: int, own: int, in_requests: int) -> None:
        """The replay has the auth revision ``own`` after ``entry``; 0 if not known.

        ``in_requests``: the highest one in a request so far. A lower one proves
        nothing, because a request may have been on its way while a user was changed.
        """
        recorded = []
        while self._auth and self._auth[0].entry <= entry:
            witness = self._auth.pop(0)
            if witness.entry == entry:
                recorded.append(witness.revision)
        expected = recorded or [max(own, in_requests)]
        if own and own not in expected:
            raise Contradiction(
                "the WAL leads to other users or roles than the cluster had: their auth"
                f" revision is {own}, not {expected[0]}",
                self.agreed,
            )

    def prove(self, witness: Witness, proof: str) -> None:
        self.agreed = self.proven = _latest([self.agreed, witness])
        self.proof = proof

    def verdict(self, revision: int, time_of: Callable[[int], datetime | None]) -> str:
        """What has confirmed the cluster at ``revision``, in one line."""
        last = self.proven
        proven = Witness(last.time or time_of(last.revision), last.revision)
        confirmed = f"confirmed by {self.proof or 'the backup'} up to {proven}"
        if proven.revision >= revision:
            return confirmed
        rest = "nothing is recorded to check the later writes with"
        if self.agreed.revision > proven.revision:
            rest = f"after that, only the revisions were checked, up to {self.agreed}"
        if self.proof:
            return f"{confirmed}; {rest}"
        return f"the keys are unconfirmed beyond {proven}; {rest}"

    def _other_revision(self, witness: Witness, revision: int) -> Contradiction:
        return Contradiction(
            f"the WAL leads to revision {revision} at entry {witness.entry}, where the"
            f" cluster had {witness}",
            self.agreed,
        )


def _point(witness: Witness) -> tuple[int, int]:
    return witness.revision, witness.compacted


def _latest(witnesses: list[Witness]) -> Witness:
    def age(witness: Witness) -> tuple[int, float]:
        return witness.revision, witness.time.timestamp() if witness.time else 0

    return max(witnesses, key=age)
