"""Evidence of how far a cluster has come."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime


@dataclass(frozen=True)
class HighWaterMark:
    """The ``source`` shows that the cluster with this id was at ``revision``.

    ``behind_since``: when it was first seen to have fallen behind that; it may have
    come further again since, with other writes.
    """

    cluster_id: int
    revision: int
    source: str
    behind_since: datetime | None = None
    command: str = ""  # the command that brings this revision back
    taken: datetime | None = None  # if it is a backup
    fell_to: int = 0  # the revision at which it was first seen behind that, if known

    def covers_lost_writes(self, taken: datetime, revision: int) -> bool:
        """Whether a backup of this time and revision has some of the lost writes."""
        since = self.behind_since
        return since is not None and taken < since and revision > self.fell_to
