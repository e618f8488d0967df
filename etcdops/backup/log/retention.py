"""Which files of the stored log are deleted, and which backups it needs."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta

from etcdops.backup.log.file_names import StoredFile, Stretch, entry_of
from etcdops.backup.manifest import Manifest
from etcdops.etcd.releases import minor

# Backups that the log needs are at most so far apart, which bounds the time of a
# restore, and for how much longer than ``keep`` the log stays.
LONGEST_LOG = 256_000_000  # bytes in the store
LONGEST_TIME = timedelta(hours=20)  # so that each daily backup counts
OLDEST_BASE = timedelta(hours=30)  # the daily backup of upkeep may be some hours late


@dataclass(frozen=True)
class Retention:
    """The log from ``since`` on is kept."""

    stretches: Sequence[Stretch]
    since: datetime

    @classmethod
    def of(
        cls, stretches: Sequence[Stretch], keep: timedelta, now: datetime
    ) -> Retention:
        """``keep`` counts from the end of the log: after a disaster it does not grow
        any more, and must not run out."""
        end = min(now, stretches[-1].end.time) if stretches else now
        return cls(stretches, end - keep)

    def needed_backups(self) -> Iterator[Manifest]:
        for stretch in self.stretches:
            last = self._first_base(stretch)
            if not last:
                continue
            yield last
            for backup in stretch.bases[stretch.bases.index(last) + 1 :]:
                size = stretch.size_between(entry_of(last), entry_of(backup))
                if size >= LONGEST_LOG or backup.taken - last.taken >= LONGEST_TIME:
                    last = backup
                    yield last

    def expired_files(self) -> Iterator[StoredFile]:
        """The oldest first, so that a run which is killed leaves no gap."""
        for stretch in self.stretches:
            base = self._first_base(stretch)
            for file in stretch.files:
                is_needed = base and file.end.entry > entry_of(base)
                since = min(self.since, base.taken) if base else self.since
                if is_needed or file.end.time >= since:
                    break
                yield file

    def _first_base(self, stretch: Stretch) -> Manifest | None:
        """The last backup before the time that is kept, or else the first in it."""
        if stretch.end.time < self.since or not stretch.bases:
            return None
        earlier = [backup for backup in stretch.bases if backup.taken <= self.since]
        return earlier[-1] if earlier else stretch.bases[0]


def newest_base(stretch: Stretch, backups: Sequence[Manifest]) -> Manifest | None:
    """The newest backup from which a stretch leads on, or will with its next piece."""
    bases = [
        backup
        for backup in backups
        if backup.cluster_id == stretch.cluster_id
        and entry_of(backup) >= stretch.first - 1
    ]
    return max(bases, key=lambda one: (entry_of(one), one.taken), default=None)


def why_backup_is_due(
    stretch: Stretch, backups: Sequence[Manifest], version: str
) -> str:
    """``stretch`` is the one that still grows, and ``version`` that of etcd now.

    ``backups``: of the cluster, under all ids.
    """
    base = newest_base(stretch, backups)
    if not base:
        return "no backup leads into the newest part of the stored log"
    newer = [one for one in backups if base.taken < one.taken <= stretch.end.time]
    if any(backup.cluster_id != base.cluster_id for backup in newer):
        return "the latest backup is that of a restore which was undone"
    if minor(base.etcd_version) != minor(version):
        return f"the newest backup is of etcd {base.etcd_version}"
    size = stretch.size_between(entry_of(base), stretch.end.entry)
    if size >= LONGEST_LOG or stretch.end.time - base.taken > OLDEST_BASE:
        return "the log since the newest backup is long"
    return ""
