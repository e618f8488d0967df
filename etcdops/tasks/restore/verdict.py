"""Show the choice of data to the operator, or refuse it with a way forward."""

import re
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from etcdops.errors import Reason, Refused
from etcdops.output import count
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.remote.runs.run import Run
from etcdops.tasks.restore.candidates import Candidate, Trace
from etcdops.tasks.restore.choice import DataChoice
from etcdops.tasks.restore.member_copy import SALVAGE_HINT
from etcdops.tasks.restore.search import Search

TRUST_FLAG = re.compile(r" --trust-copy[ =]\S+")


@dataclass(frozen=True)
class Overrides:
    """The operator's answers to the refusals in this module.

    Attributes:
        accepts_loss: Continue although newer writes could be kept.
        trusted: The copy to believe if copies differ, or ''.
    """

    accepts_loss: bool = False
    trusted: str = ""


def require_safe(
    search: Search,
    choice: DataChoice,
    overrides: Overrides,
    keep_hint: Callable[[Trace], str] | None = None,
) -> None:
    """Raise ``Refused`` if the chosen data may be wrong, or omits readable writes.

    ``keep_hint`` returns the command that uses a source in place of the wanted one.
    """
    run = search.run
    chosen = choice.chosen
    assert chosen
    if choice.rivals:
        options = {
            candidate.origin: candidate for candidate in (chosen, *choice.rivals)
        }
        command = TRUST_FLAG.sub("", run.command)
        raise Refused(
            f"{chosen.source} has other keys or values than {_names(choice.rivals)},"
            " and may be the one that is damaged",
            details=[Reason(_describe(candidate)) for candidate in options.values()],
            hint="; or, ".join(
                f"if {origin} is right: `{command} --trust-copy={origin}`"
                for origin in options
            ),
            kind="copies-differ",
        )
    if choice.losses and not overrides.accepts_loss:
        trace = choice.losses[0]
        if keep_hint and search.wanted is chosen:
            hint = keep_hint(trace)
        else:
            hint = _salvage_hint(search, choice, trace)
        raise loss_refusal(run, chosen.snapshot, choice.losses, hint)


def loss_refusal(
    run: Run, snapshot: Snapshot, losses: Sequence[Trace], keep_hint: str
) -> Refused:
    return Refused(
        f"the data to restore ends at revision {snapshot.info.revision}, but there are"
        f" later writes in {', '.join(trace.source for trace in losses)}",
        hint=f"{keep_hint}; or, to lose them: `{run.command} --accept-loss`",
        kind="newer-writes",
    )


def _salvage_hint(search: Search, choice: DataChoice, trace: Trace) -> str:
    """Return how to keep writes that this task could read, but not apply."""
    command = search.run.command
    copy = search.copies.get(trace.origin)
    if not copy or copy.is_unknown:
        error = search.obstacle
        advice = error.hint if error and not copy else ""
        retry = f"fix the error above, then repeat: `{command}`"
        return (
            f"to keep them, {retry}; {advice}" if advice else f"to keep them, {retry}"
        )
    assert choice.chosen
    origin = choice.chosen.origin
    stored = search.rescued.get(origin, origin)
    base = f"copy the database of {origin} to BASE"
    if stored not in search.run.names:
        base = f"`inv snapshot.verify {stored} --to=BASE`"
    rebuild = (
        f"{base}; `inv snapshot.rebuild --data=COPY --base=BASE --to=FILE"
        " --allow-damage`"
    )
    if not choice.chosen.member:  # it was replayed from the empty cluster
        rebuild = "`inv snapshot.rebuild --data=COPY --to=FILE --allow-damage`"
    is_refuted = any(candidate.origin == copy.name for candidate in choice.refuted)
    without = ", without member/snap/db," if is_refuted else ""
    hint = (
        f"to keep them, copy the data directory of {copy.name}{without} to COPY;"
        f" {rebuild}; `inv restore FILE`"
    )
    if is_refuted:
        hint += f"; or, if its database is right: `{command} --trust-copy={copy.name}`"
    return hint


def show(search: Search, choice: DataChoice) -> None:
    """Report which data is used, what confirms it, and every doubt about it."""
    ui = search.run.ui
    chosen = choice.chosen
    assert chosen
    if not search.wanted:
        ui.line(f"{chosen.source} has the newest data: {_contents(chosen)}")
    if choice.witnesses:
        witnesses = _names(choice.witnesses)
        ui.line(f"the keys and values in {chosen.source} match {witnesses}")
    elif not choice.is_verified:
        ui.line(f"no copy from another member confirms all of {chosen.source}")
    for candidate in choice.refuted:
        if candidate is not chosen and not candidate.is_replayed:
            ui.warn(
                f"{candidate.source} differs from the other copies, so it is not used"
            )
    if choice.forks:
        ui.warn(f"the different writes in {_names(choice.forks)} are discarded")
    for warning in (*doubts(choice), *map(str, unused_data(search, choice))):
        ui.warn(warning)


def doubts(choice: DataChoice) -> Iterator[str]:
    """Yield the reasons why the chosen data may be wrong or incomplete."""
    chosen = choice.chosen
    assert chosen
    if choice.is_doubtful:
        yield f"{chosen.source} is unconfirmed: {'; '.join(chosen.doubts)}"
    yield from chosen.warnings


def unused_data(search: Search, choice: DataChoice) -> Iterator[Reason]:
    """Yield a reason for each source that may have writes beyond the chosen data."""
    for trace in choice.omitted:
        why = f"may have writes that are omitted: {trace.problem}"
        message = f"{trace.source} {why if trace.problem else 'has omitted writes'}"
        is_on_host = trace.origin in search.copies and not search.wanted
        yield Reason(message, SALVAGE_HINT if is_on_host else "")
    for copy in search.copies.values():
        if copy.cluster_id not in ("", search.cluster_id):
            yield Reason(
                f"the data of {copy.name} is not used, because it belongs to a"
                f" different cluster ({copy.cluster_id})",
                SALVAGE_HINT,
            )


def settle(
    search: Search,
    choice: DataChoice,
    overrides: Overrides,
    keep_hint: Callable[[Trace], str] | None = None,
) -> Candidate:
    """Return the chosen candidate after showing it, or raise ``Refused``."""
    require_safe(search, choice, overrides, keep_hint)
    show(search, choice)
    assert choice.chosen
    return choice.chosen


def _names(candidates: Sequence[Candidate]) -> str:
    return ", ".join(
        {candidate.origin: candidate.source for candidate in candidates}.values()
    )


def _describe(candidate: Candidate) -> str:
    return "; ".join([f"{candidate.source}: {_contents(candidate)}", *candidate.doubts])


def _contents(candidate: Candidate) -> str:
    return f"revision {candidate.revision}, {count(candidate.key_count, 'key')}"
