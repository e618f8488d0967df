"""Several machines may use one store, with different settings. None of them deletes
what another one still keeps."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime, timedelta

from etcdops.recovery.store.manifest import Manifest, by_age
from etcdops.recovery.store.retention_settings import RetentionSettings

ACTIVE_PERIOD = timedelta(days=7)  # for so long after its last backup, a folder counts


def longest_retention(
    own: RetentionSettings, backups: Iterable[Manifest], now: datetime
) -> tuple[RetentionSettings, list[Manifest]]:
    """The settings to delete by, and the backups which say that another folder keeps
    more than this one."""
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
