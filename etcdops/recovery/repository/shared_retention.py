"""Combine the retention settings of all project directories that share a store.

Each backup records the settings of the directory that stored it, so that a directory
can avoid deleting what another one wants to keep.
"""

from collections.abc import Iterable
from datetime import datetime, timedelta

from etcdops.recovery.store.manifest import Manifest, by_age
from etcdops.recovery.store.retention_settings import RetentionSettings

# How long a directory's settings apply after its last backup.
ACTIVE_PERIOD = timedelta(days=7)


def longest_retention(
    own: RetentionSettings, backups: Iterable[Manifest], now: datetime
) -> tuple[RetentionSettings, list[Manifest]]:
    """Return the combined settings, and the backups whose settings extended ``own``."""
    newest = {
        backup.retention.folder: (backup, backup.retention)
        for backup in sorted(backups, key=by_age)
        if backup.retention and now - backup.taken <= ACTIVE_PERIOD
    }
    newest.pop(own.folder, None)
    longest = own
    evidence = []
    for backup, other in newest.values():
        if longest.at_least(other) != longest:
            longest = longest.at_least(other)
            evidence.append(backup)
    return longest, evidence
