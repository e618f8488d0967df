"""Define the types that all rules use.

A rule is a generator that yields its findings, followed by a summary. The summary is a
short string that describes the state, and is shown only if there are no findings.

The first non-empty summary wins, so a rule can yield fallbacks after it. If a rule
yields neither findings nor a summary, it is reported as a check that could not run.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Literal

from etcdops.errors import OpsError, Reason
from etcdops.tasks.doctor.inspection import Inspection

Level = Literal["error", "warning", "note"]
# Most severe first. Notes do not affect the exit code.
LEVELS: tuple[Level, ...] = ("error", "warning", "note")


@dataclass(frozen=True)
class Finding:
    """A problem or observation reported by a rule.

    Attributes:
        level: "error" if it causes harm now or soon, "warning" if it needs attention,
            and "note" if it is only informational.
        host: The affected host, or '' for the whole cluster.
        brief: Replaces a long ``message``, except in `doctor --all` and in JSON.
    """

    level: Level
    message: str
    host: str = ""
    hint: str = ""
    brief: str = ""

    @property
    def reason(self) -> Reason:
        return Reason(self.message, self.hint, self.host)


class NotKnownYet(str):
    """A summary that explains why a rule could not perform its check."""


FindingsAndSummary = Iterator[Finding | str]
Rule = Callable[[Inspection], FindingsAndSummary]


def findings(
    reasons: Iterable[OpsError | Reason], hint: str = "", level: Level = "error"
) -> Iterator[Finding]:
    """Convert refusals or health reasons into findings.

    ``hint`` is the default for reasons that have no hint of their own.
    """
    for reason in reasons:
        yield Finding(level, reason.message, reason.host, reason.hint or hint)


def summarize_first(reasons: Sequence[str]) -> str:
    """Return the first reason, followed by the number of remaining ones."""
    more = f", and {len(reasons) - 1} more" if len(reasons) > 1 else ""
    return f"{reasons[0]}{more}" if reasons else ""
