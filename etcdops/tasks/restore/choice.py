"""Choose the data for a new cluster, for every kind of restore and for a recovery.

A database has no checksums, so it can be wrong without any error. The rules are:

1. Candidates are compared with each other. If two differ, the one with more members on
   its side wins. If they have equally many, the one without signs of damage wins.
2. Of the remaining candidates, the newest is chosen. If another one still differs from
   it, only the operator can decide.
3. Every write of which there is a trace must be in the chosen candidate, unless it is
   unreadable or the canary's.

``next_lead`` says what else is worth reading before the choice is final. See
candidates.py for the terms, and search.py for the reading itself.
"""

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from operator import attrgetter

from etcdops.recovery.data_dir.key_comparison import KeyComparison
from etcdops.tasks.restore.candidates import (
    ARCHIVE,
    WAL_ORIGIN,
    Candidate,
    Kind,
    Lead,
    Trace,
    newest,
)


@dataclass(frozen=True)
class DataEvidence:
    """What is known about the data of one timeline.

    Attributes:
        compare: Compares the keys of two candidates.
        wanted: The candidate that the operator asked for, even if others are newer.
        trusted: The origin that the operator has declared to be right, or ''.
    """

    candidates: Sequence[Candidate]
    traces: Sequence[Trace]
    compare: Callable[[Candidate, Candidate], KeyComparison]
    wanted: Candidate | None = None
    trusted: str = ""


@dataclass(frozen=True)
class DataChoice:
    """The chosen candidate, if any is usable, and what speaks for and against it.

    Attributes:
        rivals: One candidate for each other version that may be the right one.
        refuted: The candidates that other copies have shown to be wrong.
        forks: The candidates with a different history than the wanted one.
        witnesses: The candidates from other members that confirm all of its copy.
        omitted: The traces of the writes that it does not have.
        replayed_until: The last entry that a replay of all WALs has reached.
    """

    chosen: Candidate | None = None
    rivals: Sequence[Candidate] = ()
    refuted: Sequence[Candidate] = ()
    forks: Sequence[Candidate] = ()
    witnesses: Sequence[Candidate] = ()
    omitted: Sequence[Trace] = ()
    replayed_until: int = -1

    @property
    def is_verified(self) -> bool:
        """Whether checksums or another member's copy confirm the chosen keys."""
        return bool(self.witnesses or (self.chosen and not self.chosen.member))

    @property
    def is_doubtful(self) -> bool:
        return bool(self.chosen and self.chosen.doubts) and not self.is_verified

    @property
    def losses(self) -> list[Trace]:
        """The omitted writes that another command could keep."""
        return [trace for trace in self.omitted if not trace.problem]

    def is_worse_than(self, announced: DataChoice, known: Collection[str]) -> bool:
        """Return whether it has fewer keys, a new doubt, or newly omitted writes.

        ``known`` are the origins whose loss has been announced in other ways.
        """
        assert self.chosen
        known = {*known, *(trace.origin for trace in announced.omitted)}
        if any(trace.origin not in known for trace in self.omitted):
            return True
        if self.is_doubtful and not announced.is_doubtful:
            return True
        earlier = announced.chosen
        return bool(earlier and self.chosen.key_count < earlier.key_count)


def choose(evidence: DataEvidence) -> DataChoice:
    """Apply the rules of this module."""
    wanted = evidence.wanted
    forks = [
        candidate for candidate in evidence.candidates if _is_fork(evidence, candidate)
    ]
    others = {candidate.origin for candidate in forks}
    if forks:
        others.add(ARCHIVE)  # it follows the cluster
    evidence = replace(
        evidence,
        candidates=[
            candidate
            for candidate in evidence.candidates
            if candidate.origin not in others
        ],
        traces=[trace for trace in evidence.traces if trace.origin not in others],
    )
    refuted = [
        candidate
        for candidate in evidence.candidates
        if _is_refuted(evidence, candidate)
    ]
    accepted = [
        candidate for candidate in evidence.candidates if candidate not in refuted
    ]
    if wanted and (wanted in accepted or not evidence.trusted):
        chosen = wanted
    elif accepted:
        chosen = newest(sorted(accepted, key=lambda candidate: bool(candidate.doubts)))
    elif refuted:  # each has lost to another, so none is known to be right
        return DataChoice(refuted[0], rivals=refuted[1:])
    else:
        return DataChoice()
    return DataChoice(
        chosen,
        rivals=_rivals(evidence, chosen, accepted),
        refuted=refuted,
        forks=forks,
        witnesses=[
            candidate
            for candidate in accepted
            if _confirms(evidence, candidate, chosen)
        ],
        omitted=[*_omitted(evidence, chosen, accepted)],
        replayed_until=max(
            (
                candidate.position.index
                for candidate in accepted
                if candidate.is_replayed
            ),
            default=-1,
        ),
    )


def next_lead(choice: DataChoice, leads: Sequence[Lead], trusted: str) -> Lead | None:
    """Return the lead that could change or confirm ``choice``, if there is one."""
    member = choice.chosen.member if choice.chosen else None
    useful = [lead for lead in leads if _is_useful(lead, choice, trusted)]
    return min(
        useful, key=lambda lead: (lead.member == member, lead.kind), default=None
    )


def _is_useful(lead: Lead, choice: DataChoice, trusted: str) -> bool:
    chosen = choice.chosen
    is_copy = lead.kind in (Kind.BACKUP, Kind.DATABASE)
    if any(
        lead.origin == candidate.origin
        for candidate in (*choice.refuted, *choice.forks)
    ):
        return False
    if not chosen or choice.rivals or (is_copy and lead.origin == trusted):
        return True
    # A replay from an earlier copy would stop at the same entry as the last one.
    may_get_further = lead.entry > choice.replayed_until
    for trace in choice.omitted:
        if may_get_further or (is_copy and lead.origin == trace.origin):
            return True
    if choice.is_verified or lead.origin == chosen.origin:
        return False
    return is_copy or may_get_further


def _rivals(
    evidence: DataEvidence, chosen: Candidate, accepted: Sequence[Candidate]
) -> list[Candidate]:
    """Return the newest candidate of each version that differs from ``chosen``."""
    versions = [chosen]
    for candidate in sorted(accepted, key=attrgetter("revision"), reverse=True):
        if all(_differ(evidence, candidate, version) for version in versions):
            versions.append(candidate)
    return versions[1:]


def _common_revision(
    evidence: DataEvidence, first: Candidate, second: Candidate
) -> int:
    """Return the revision up to which two candidates have shown no difference."""
    if different := evidence.compare(first, second).first_different:
        return different - 1
    return min(first.revision, second.revision)


def _committed_revision(older: Candidate, newer: Candidate) -> int:
    """Return the revision up to which ``newer`` must have the writes of ``older``.

    A new leader may have replaced the entries that were not committed.
    """
    end = older.position
    if end.committed and end.term < newer.position.term and not older.is_past_wal:
        return older.revision - max(end.index - end.committed, 0)  # one each, at most
    return older.revision


def _conflict(evidence: DataEvidence, first: Candidate, second: Candidate) -> bool:
    """Return whether two candidates have different committed writes."""
    shared = min(_committed_revision(first, second), _committed_revision(second, first))
    return 0 < evidence.compare(first, second).first_different <= shared


def _differ(evidence: DataEvidence, first: Candidate, second: Candidate) -> bool:
    """Return whether one of two candidates must be treated as wrong.

    That includes an unconfirmed database that may have lost keys, if the comparison
    with a confirmed one cannot rule that out.
    """
    if first is second:
        return False
    if _conflict(evidence, first, second):
        return True
    older, newer = sorted([first, second], key=lambda candidate: candidate.revision)
    return bool(
        newer.doubts
        and older.is_database
        and not (older.doubts or evidence.compare(first, second).is_complete)
        and not any(
            _confirms(evidence, candidate, newer) for candidate in evidence.candidates
        )
    )


def _confirms(evidence: DataEvidence, witness: Candidate, candidate: Candidate) -> bool:
    return (
        witness.member != candidate.member
        and evidence.compare(witness, candidate).is_complete
        and _common_revision(evidence, witness, candidate) >= candidate.copied_revision
    )


def _is_refuted(evidence: DataEvidence, candidate: Candidate) -> bool:
    return any(
        _weight(evidence, other, candidate) > _weight(evidence, candidate, other)
        for other in evidence.candidates
        if _differ(evidence, candidate, other)
    )


def _weight(
    evidence: DataEvidence, candidate: Candidate, other: Candidate
) -> tuple[bool, int, bool, bool]:
    """Return a sort key for how likely it is that ``other`` is the wrong one.

    A copy takes a side only if it is recent enough to have every disputed record.
    """
    disputed = evidence.compare(candidate, other).last_different
    side = [
        third
        for third in evidence.candidates
        if (third.revision >= disputed or third.origin == evidence.trusted)
        and _differ(evidence, third, other)
        and not _differ(evidence, third, candidate)
    ]
    return (
        any(third.origin == evidence.trusted for third in side),
        len({third.member for third in side}),
        any(third.origin == WAL_ORIGIN for third in side),
        not all(third.seems_damaged for third in side),
    )


def _is_fork(evidence: DataEvidence, other: Candidate) -> bool:
    """Return whether ``other`` has another history than the database that is wanted.

    No command can keep both, and the operator has chosen. But within one term there is
    only one history, so a database with fewer revisions has skipped writes.
    """
    wanted = evidence.wanted
    if not (wanted and wanted.is_database and _conflict(evidence, wanted, other)):
        return False
    is_same_term = other.position.term == wanted.position.term
    has_skipped = is_same_term and wanted.revision < other.revision
    return evidence.compare(wanted, other).is_fork and not has_skipped


def _omitted(
    evidence: DataEvidence, chosen: Candidate, accepted: Sequence[Candidate]
) -> Iterator[Trace]:
    """Yield one trace for each origin that has writes beyond ``chosen``."""
    # Entries after the chosen ones may have changed nothing.
    included = [
        candidate
        for candidate in accepted
        if candidate is chosen
        or _common_revision(evidence, chosen, candidate) == candidate.revision
    ]
    traces = [
        trace
        for trace in evidence.traces
        if trace.revision > chosen.revision
        or not any(candidate.reaches(trace.last_write) for candidate in included)
    ]
    for candidate in evidence.candidates:
        is_newer = (
            newest([chosen, candidate]) is not chosen and not candidate.is_replayed
        )
        has_more = candidate.revision > chosen.revision or candidate in accepted
        if is_newer and has_more and candidate not in included:
            traces.append(Trace(candidate.source, candidate.origin))
    traces.sort(key=lambda trace: bool(trace.problem))
    # To trust one copy is to abandon those that differ from it.
    wrong = {
        candidate.origin
        for candidate in evidence.candidates
        if candidate not in accepted
    }
    for origin in dict.fromkeys(trace.origin for trace in traces):
        if _adds_only_canary_writes(evidence, origin, chosen):
            continue
        trace = next(trace for trace in traces if trace.origin == origin)
        if evidence.trusted and origin in wrong and not trace.problem:
            trace = replace(trace, problem=f"it differs from {evidence.trusted}")
        yield trace


def _adds_only_canary_writes(
    evidence: DataEvidence, origin: str, chosen: Candidate
) -> bool:
    """Return whether the WAL of ``origin`` shows that ``chosen`` has its real writes.

    The canary must also account for every later revision, because a database can be
    ahead of its WAL.
    """
    traces = [trace for trace in evidence.traces if trace.origin == origin]
    copies = [other for other in evidence.candidates if other.origin == origin]
    tails = [trace.canary_tail for trace in traces if trace.last_write.index]
    if not tails or any(_conflict(evidence, chosen, copy) for copy in copies):
        return False
    revision = max(
        [*(trace.revision for trace in traces), *(copy.revision for copy in copies)]
    )
    for tail in tails:
        if not (tail and chosen.reaches(tail.after)):
            return False
        omitted = sum(entry > chosen.position.index for entry in tail.entries)
        if not omitted or revision > chosen.revision + omitted:
            return False
    return True
