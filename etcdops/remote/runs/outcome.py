"""What a task has done, which decides what the project directory sync shares."""

from collections.abc import Set as Keys
from dataclasses import dataclass
from typing import Self

from etcdops.errors import NeedsAttention, OpsError, Refused, UsageError
from etcdops.remote.runs.interrupts import Interrupted
from etcdops.remote.runs.run import Run


@dataclass(frozen=True)
class Outcome:
    """The outcome of a task. The defaults describe one that has done nothing yet.

    Attributes:
        has_succeeded: It ended without an error.
        is_canceled: It was refused, misused or interrupted. Any other error may merely
            report a finding.
        has_acted: It has begun to carry out its plan on the hosts.
        is_in_effect: It has ended in an orderly way, and has not undone its changes.
        written: The settings or sections that it wrote to config.yaml.
        applied: Those with which it has configured the hosts.
    """

    has_succeeded: bool = False
    is_canceled: bool = False
    has_acted: bool = False
    is_in_effect: bool = False
    written: Keys[str] = frozenset()
    applied: Keys[str] = frozenset()

    @classmethod
    def of(cls, run: Run, error: BaseException | None = None) -> Self:
        # Not every refusal precedes the plan: etcd validates the settings on the hosts.
        is_refused = isinstance(error, Refused) and not run.restarted
        is_undone = is_refused or run.interrupts.has_rolled_back
        is_complete = isinstance(error, NeedsAttention | None)
        is_orderly = isinstance(error, OpsError | Interrupted)
        return cls(
            has_succeeded=error is None,
            is_canceled=isinstance(error, Refused | UsageError | KeyboardInterrupt),
            has_acted=run.interrupts.has_touched_hosts and not is_refused,
            is_in_effect=is_complete or (is_orderly and not is_undone),
            written=run.sync.written,
            applied=run.sync.applied,
        )
