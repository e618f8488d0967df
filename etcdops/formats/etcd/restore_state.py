"""The state of the restores on one host, as reported by etcd-status.sh.

restore.sh records the progress of a restore on the hosts themselves, so that a later
run can finish or undo it.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from etcdops.output.markup import TaskHint

UNFINISHED_RECOVERY_HINT = TaskHint.of("continue with", "inv recover")
UNFINISHED_RESTORE_HINT = (
    "run the same restore again, or put the old data back: `inv restore-undo`; if it"
    " was a recovery, or a host is permanently lost, repeat: `inv recover`"
)


@dataclass(frozen=True)
class RestoreState:
    """The IDs of the restores that are recorded on a host, by state.

    Attributes:
        swapped: Restores that started to swap the data, and were neither finished nor
            undone.
        sealed: Restores that succeeded on every host. They can be finished but not
            undone.
        set_aside: Finished restores whose old data is still on the host.
        unsaved: Those among them whose old data still needs its rescue backup.
        blocked_by: The restore that keeps etcd from starting until it is finished or
            undone.
        running: The task that holds the lock, such as "restore by ann@laptop".
    """

    swapped: tuple[str, ...] = ()
    sealed: tuple[str, ...] = ()
    set_aside: tuple[str, ...] = ()
    blocked_by: str = ""
    running: str = ""
    unsaved: tuple[str, ...] = ()

    @property
    def unfinished(self) -> str:
        """The ID of a restore that was interrupted after its first change, or ''."""
        return next(iter(self.swapped + self.sealed), self.blocked_by)


NO_RESTORE = RestoreState()


def parse(rows: Sequence[Sequence[str]]) -> RestoreState:
    """Parse the report rows of the form ``["restore", STATE, ID]``."""

    def ids(state: str) -> tuple[str, ...]:
        return tuple(row[2] for row in rows if row[:2] == ["restore", state])

    return RestoreState(
        swapped=ids("swapped"),
        sealed=ids("sealed"),
        set_aside=ids("set_aside"),
        unsaved=ids("unsaved"),
        blocked_by="".join(ids("blocks")),
        running="".join(ids("running")),
    )
