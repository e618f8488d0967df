"""The size of a member's database, its quota, and what a defragmentation would free."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from etcdops.output import MIB, format_size

# for less, a defragmentation is not worth the time in which the member does not answer
MIN_DEFRAG_GAIN = 100 * MIB
RESERVE = 64 * MIB  # must stay free on the host's disk
DEFAULT_QUOTA = 2 << 30  # etcd's default
FULL = 0.95  # of the quota. etcd's own alert calls this critical
NEARLY_FULL = 0.8  # of the quota, with keys alone: the alarm will be back soon
# of a quota that is nearly full: to get so much of it back is worth a defragmentation
MIN_DEFRAG_SHARE = 0.1


@dataclass(frozen=True)
class DatabaseSize:
    """Sizes in bytes.

    ``quota`` is 0 if there is no limit. ``free`` is the free space on the member's
    disk.
    """

    size: int
    used: int
    quota: int
    free: int

    @property
    def unused(self) -> int:
        """How much a defragmentation would free."""
        return self.size - self.used

    @property
    def share(self) -> float:
        """How much of the quota it takes; 0 if there is none."""
        return self.size / self.quota if self.quota else 0.0

    @property
    def is_worth_defragmenting(self) -> bool:
        """Whether less than half is in use, as in etcd's own alert, or the quota needs
        what is not in use."""
        if self.share > NEARLY_FULL and self.unused > MIN_DEFRAG_SHARE * self.quota:
            return True
        return self.used < self.size / 2 and self.unused > MIN_DEFRAG_GAIN

    @property
    def disk_needed(self) -> int:
        """Free space that a defragmentation needs: etcd writes the new database before
        it deletes the old one."""
        return self.used + self.used // 10 + RESERVE

    def __str__(self) -> str:
        return f"{format_size(self.size)}, {format_size(self.unused)} of it unused"


def quota(flag_value: str) -> int:
    """The quota that follows from quota-backend-bytes: etcd's default if it is 0 or not
    set, none if it is negative."""
    base = 16 if "x" in flag_value.lower() else 10
    return max(0, int(flag_value or "0", base) or DEFAULT_QUOTA)


def quota_in_config(settings: Mapping[str, object]) -> int:
    """The quota that follows from cluster.settings; 0 if there is none, or if it is no
    number."""
    try:
        return quota(str(settings.get("quota-backend-bytes", "")))
    except ValueError:  # etcd refuses it when it tests its configuration
        return 0


def members_near_quota(databases: Mapping[str, DatabaseSize]) -> dict[str, str]:
    """The members whose quota is nearly used up, each with the sizes in words."""
    return {
        name: f"takes {format_size(database.size)} of its quota of"
        f" {format_size(database.quota)}"
        for name, database in databases.items()
        if database.share > FULL
    }


def full_keyspace_hint(databases: Mapping[str, DatabaseSize]) -> str:
    """What to do if the keys nearly fill the quota, '' if they do not.

    Only after their history was dropped.
    """
    shares = [size.used / size.quota for size in databases.values() if size.quota]
    share = max(shares, default=0)
    if share < NEARLY_FULL:
        return ""
    return (
        f"the keys themselves take {100 * share:.0f} % of the quota; to find the"
        " largest: `inv snapshot.sizes latest`; delete some, or raise"
        " quota-backend-bytes in config.yaml, then `inv deploy`"
    )
