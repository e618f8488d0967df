"""Evidence of the highest revision that a cluster has reached."""

from dataclasses import dataclass
from datetime import datetime


@dataclass(frozen=True)
class HighWaterMark:
    """Evidence that the cluster with ``cluster_id`` once reached ``revision``.

    Attributes:
        source: Where the evidence comes from, such as 'backup NAME'.
        behind_since: When the cluster was first seen below ``revision``. It may have
            passed that revision again since, with different writes.
        command: A hint with the command that restores this revision, if there is one.
        taken: When the backup was taken, if the source is a backup.
        fell_to: The cluster's revision at ``behind_since``, or 0 if unknown.
    """

    cluster_id: int
    revision: int
    source: str
    behind_since: datetime | None = None
    command: str = ""
    taken: datetime | None = None
    fell_to: int = 0

    def covers_lost_writes(self, taken: datetime, revision: int) -> bool:
        """Return whether a backup with this time and revision has any lost writes."""
        since = self.behind_since
        return since is not None and taken < since and revision > self.fell_to
