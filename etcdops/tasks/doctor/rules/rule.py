"""What a rule of doctor and check is, and how its findings are made.

A rule is a function that yields its findings, and then a summary: a few words about the
state if there are none. The first summary counts. Without any, nothing is known of it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Literal

from etcdops.errors import OpsError, Reason
from etcdops.tasks.doctor.inspection import Inspection

Level = Literal["error", "warning", "note"]
# worst first; the exit code is 0 if there are only notes
LEVELS: tuple[Level, ...] = ("error", "warning", "note")


@dataclass(frozen=True)
class Finding:
    """Something that is not as it should be.

    An ``error`` does harm now or soon, a ``warning`` needs care, a ``note`` is good to
    know. ``host`` is '' if the whole cluster is concerned.
    """

    level: Level
    message: str
    host: str = ""
    hint: str = ""

    @property
    def reason(self) -> Reason:
        return Reason(self.message, self.hint, self.host)


class NotKnownYet(str):
    """A summary that says why a rule could not check anything."""


FindingsAndSummary = Iterator[Finding | str]
Rule = Callable[[Inspection], FindingsAndSummary]


def findings(
    reasons: Iterable[OpsError | Reason], hint: str = "", level: Level = "error"
) -> Iterator[Finding]:
    """Make a finding of each reason why deploy would refuse, or a cluster is not
    healthy; ``hint`` is for those that have none."""
    for reason in reasons:
        yield Finding(level, reason.message, reason.host, reason.hint or hint)


def summarize_first(reasons: Sequence[str]) -> str:
    """The first reason, and how many others there are."""
    more = f", and {len(reasons) - 1} more" if len(reasons) > 1 else ""
    return f"{reasons[0]}{more}" if reasons else ""
