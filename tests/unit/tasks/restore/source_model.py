"""A model of a cluster's copies and WALs, on which the real choice of data runs.

Entry N of the WAL is a put that creates revision N. A copy is the entries up to some
point, plus the revisions at which it is wrong.
"""

from dataclasses import dataclass, field
from functools import partial
from types import SimpleNamespace

from etcdops.formats.etcd_files.wal import Position
from etcdops.recovery.data_dir.key_comparison import KeyComparison
from etcdops.tasks.restore.candidates import WAL_ORIGIN, Candidate, Kind, Lead, Trace
from etcdops.tasks.restore.choice import DataChoice, DataEvidence, choose, next_lead
from etcdops.tasks.restore.member_copy import UNKNOWN_END

TERM = 2


@dataclass(frozen=True)
class Copy:
    """A database or a backup of ``member``. No two members are wrong in one way."""

    name: str
    member: str
    until: int
    wrong: frozenset[int] = frozenset()
    has_doubts: bool = False


@dataclass
class World:
    """The readable copies, and the readable entries of each member's WAL."""

    copies: list[Copy]
    wals: dict[str, set[int]]
    read: list[str] = field(default_factory=list)  # the origins, in order

    def reach(self, entry: int, names=None) -> int:
        """Return where a replay from ``entry`` ends."""
        while any(entry + 1 in self.wals.get(name, ()) for name in names or self.wals):
            entry += 1
        return entry

    def choose(
        self, first: list[str], wanted: str = "", trusted: str = ""
    ) -> DataChoice:
        """Read the copies ``first``, and then whatever the choice asks for."""
        self.read = []
        self._candidates: list[Candidate] = []
        self._leads: list[Lead] = []
        traces = [
            Trace(name, name, Position(TERM, max(entries)))
            for name, entries in self.wals.items()
            if entries
        ]
        for copy in self.copies:
            is_database = copy.name == copy.member
            if not is_database:
                traces.append(Trace(copy.name, copy.name, revision=copy.until))
            if copy.name in first:
                self._add(copy)
                continue
            kind = Kind.DATABASE if is_database else Kind.BACKUP
            entry = max([copy.until, *self.wals.get(copy.name, ())])
            read = partial(self._add, copy)
            self._leads.append(Lead(kind, copy.name, copy.member, entry, read))
        self._add_replay_lead(Kind.REPLAY, Copy(WAL_ORIGIN, "", 0), 0)
        own = next((each for each in self._candidates if each.origin == wanted), None)
        while True:
            known = [*traces, *self._damaged_ends()]
            choice = choose(
                DataEvidence(self._candidates, known, _compare, own, trusted)
            )
            if not (lead := next_lead(choice, self._leads, trusted)):
                return choice
            self._leads.remove(lead)
            lead.read()

    def _damaged_ends(self):
        """Yield a trace for each unread database whose WAL has lost its end."""
        for copy in self.copies:
            is_unread = copy.name == copy.member and copy.name not in self.read
            if is_unread and copy.until > max(self.wals.get(copy.name) or [0]):
                yield Trace(copy.name, copy.name, UNKNOWN_END, problem="damaged")

    def _add(self, copy: Copy) -> None:
        self.read.append(copy.name)
        end = self.reach(copy.until, [copy.name])
        self._candidates.append(_candidate(copy, end))
        kind = Kind.REPLAY if copy.name == copy.member else Kind.REPLAY_ONTO_BACKUP
        self._add_replay_lead(kind, copy, end)

    def _add_replay_lead(self, kind: Kind, copy: Copy, entry: int) -> None:
        def replay() -> None:
            self.read.append(f"{copy.name}+WAL")
            end = self.reach(copy.until)
            self._candidates.append(_candidate(copy, end, is_replayed=True))

        if self.reach(copy.until) > copy.until:
            self._leads.append(Lead(kind, copy.name, copy.member, entry, replay))


def is_refusal(choice: DataChoice) -> bool:
    return bool(not choice.chosen or choice.rivals or choice.losses)


def _candidate(copy: Copy, end: int, is_replayed: bool = False) -> Candidate:
    errors = {(revision, copy.member) for revision in copy.wrong}
    snapshot = SimpleNamespace(
        info=SimpleNamespace(revision=end),
        manifest=SimpleNamespace(keys=end),
        errors=errors,
    )
    return Candidate(
        copy.name,
        snapshot,
        Position(TERM, end, end),
        copy.name,
        copy.member,
        copy.until,
        is_replayed=is_replayed,
        doubts=("a lost page",) * copy.has_doubts,
        seems_damaged=copy.has_doubts,
    )


def _compare(first: Candidate, second: Candidate) -> KeyComparison:
    end = min(first.revision, second.revision)
    different = first.snapshot.errors ^ second.snapshot.errors
    revisions = [revision for revision, _ in different if revision <= end] or [0]
    return KeyComparison(min(revisions), max(revisions))
