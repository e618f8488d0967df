"""What restores have left on one host, as etcd-status.sh reports it.

The hosts themselves record how far a restore has come, so that the next run can finish
or undo it. restore.sh writes these records.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

UNFINISHED_RESTORE_HINT = (
    "run the same restore again, or put the old data back: `inv restore-undo`; if it"
    " was a recovery, or a host is lost for good, repeat: `inv recover`"
)


@dataclass(frozen=True)
class RestoreState:
    """The restores in each state, by their ids."""

    # begun to swap the data, and neither finished nor undone
    swapped: tuple[str, ...] = ()
    sealed: tuple[str, ...] = ()  # succeeded on every host: can be finished, not undone
    set_aside: tuple[str, ...] = ()  # finished, and the old data is still there
    blocked_by: str = ""  # until this one is finished or undone, no etcd starts
    running: str = ""  # the task that holds the lock, as in "restore by ann@laptop"

    @property
    def unfinished(self) -> str:
        """The id of a restore that was interrupted after its first change, else ''."""
        return next(iter(self.swapped + self.sealed), self.blocked_by)


NO_RESTORE = RestoreState()


def parse(rows: Sequence[Sequence[str]]) -> RestoreState:
    """The state in the lines "restore", STATE, ID."""

    def ids(state: str) -> tuple[str, ...]:
        return tuple(row[2] for row in rows if row[:2] == ["restore", state])

    return RestoreState(
        swapped=ids("swapped"),
        sealed=ids("sealed"),
        set_aside=ids("set_aside"),
        blocked_by="".join(ids("blocks")),
        running="".join(ids("running")),
    )
