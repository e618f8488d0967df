"""Compare a member's database size with its quota, and decide when to defragment."""

from collections.abc import Mapping
from dataclasses import dataclass

from etcdops.output import MIB, format_size

# A smaller gain does not justify blocking the member during a defragmentation.
MIN_DEFRAG_GAIN = 100 * MIB
RESERVE = 64 * MIB  # disk space that must remain free on the host
DEFAULT_QUOTA = 2 << 30  # etcd's default
FULL = 0.95  # fraction of the quota that etcd's own alert treats as critical
# If live data alone fills this fraction of the quota, the alarm will soon return.
NEARLY_FULL = 0.8
# When the quota is nearly full, reclaiming this fraction of it justifies a
# defragmentation.
MIN_DEFRAG_SHARE = 0.1


@dataclass(frozen=True)
class DatabaseSize:
    """The size of a member's database and its limits, in bytes.

    Attributes:
        size: The size of the database file.
        used: The part of the file that is in use.
        quota: The backend quota, or 0 if there is no limit.
        free: The free space on the member's disk.
    """

    size: int
    used: int
    quota: int
    free: int

    @property
    def unused(self) -> int:
        """The space that a defragmentation would free."""
        return self.size - self.used

    @property
    def share(self) -> float:
        """The size as a fraction of the quota, or 0 if there is no quota."""
        return self.size / self.quota if self.quota else 0.0

    @property
    def is_worth_defragmenting(self) -> bool:
        """Whether a defragmentation would free a worthwhile amount of space.

        Either the quota must be nearly full, or less than half of the file must be in
        use, which is the threshold of etcd's own alert.
        """
        if self.share > NEARLY_FULL and self.unused > MIN_DEFRAG_SHARE * self.quota:
            return True
        return self.used < self.size / 2 and self.unused > MIN_DEFRAG_GAIN

    @property
    def disk_needed(self) -> int:
        """The free disk space that a defragmentation needs.

        etcd writes the new database before it deletes the old one.
        """
        return self.used + self.used // 10 + RESERVE

    def __str__(self) -> str:
        return f"{format_size(self.size)}, {format_size(self.unused)} of it unused"


def quota(flag_value: str) -> int:
    """Return the effective quota for a value of quota-backend-bytes.

    An empty value or 0 selects etcd's default. A negative value disables the quota, and
    is returned as 0.
    """
    base = 16 if "x" in flag_value.lower() else 10
    return max(0, int(flag_value or "0", base) or DEFAULT_QUOTA)


def quota_in_config(settings: Mapping[str, object]) -> int:
    """Return the quota from cluster.settings, or 0 if it is disabled or invalid."""
    try:
        return quota(str(settings.get("quota-backend-bytes", "")))
    except ValueError:  # the configuration test on the host reports this
        return 0


def members_near_quota(databases: Mapping[str, DatabaseSize]) -> dict[str, str]:
    """Describe the database size of each member that has nearly reached its quota."""
    return {
        name: (
            f"uses {format_size(database.size)} of its {format_size(database.quota)}"
            " quota"
        )
        for name, database in databases.items()
        if database.share > FULL
    }


def describe_members_near_quota(databases: Mapping[str, DatabaseSize]) -> str:
    """Return one clause for each member that has nearly reached its quota, or ''."""
    full = members_near_quota(databases)
    return "; ".join(f"{name} {usage}" for name, usage in full.items())


def full_keyspace_hint(databases: Mapping[str, DatabaseSize]) -> str:
    """Return a warning with advice if the keys nearly fill the quota, otherwise ''.

    Call this only after a compaction, because history also counts as used space.
    """
    shares = [size.used / size.quota for size in databases.values() if size.quota]
    share = max(shares, default=0)
    if share < NEARLY_FULL:
        return ""
    return (
        f"the keys alone use {100 * share:.0f} % of the quota; to find the largest:"
        " `inv snapshot.sizes latest`; delete some, or raise quota-backend-bytes in"
        " config.yaml, then `inv deploy`"
    )
