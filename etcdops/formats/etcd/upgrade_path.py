"""Compute the intermediate releases of an upgrade or downgrade.

The sources are etcd's upgrade and downgrade guides, its CHANGELOG, and tests on real
clusters (docs/etcd.md).
"""

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise

from etcdops.errors import Refused, UsageError
from etcdops.formats.etcd.known_bugs import data_loss_bug
from etcdops.formats.etcd.releases import (
    LATEST_PATCHES,
    SUPPORTED_MINORS,
    has_old_auth_entries,
    minor,
    parse_version,
    rejects_api_v2,
)

# The oldest release from which a rolling upgrade to each minor release works. When
# upgrading to 3.6 from an older one, removed members reappear and voters become
# learners. When upgrading to 3.7 from an older one, the members cannot communicate.
MIN_UPGRADE_SOURCE = {"3.5": "3.4.0", "3.6": "3.5.26", "3.7": "3.6.11"}
# The first release that purges removed members from its data at startup.
REMOVES_OLD_MEMBERS = (3, 5, 26)
# The first 3.7 release that skips WAL entries written by 3.5.
SKIPS_ENTRIES_OF_3_5 = (3, 7, 4)
UNSUPPORTED_DOWNGRADE_TARGET = "3.4"  # etcd cannot be downgraded to this minor release


@dataclass(frozen=True)
class VersionStep:
    """One rolling change of all members from one release to another."""

    start: str
    end: str

    @property
    def is_downgrade(self) -> bool:
        return parse_version(self.end) < parse_version(self.start)

    @property
    def changes_minor(self) -> bool:
        """Whether the minor release changes, and with it the cluster version."""
        return minor(self.start) != minor(self.end)

    @property
    def needs_new_wal(self) -> bool:
        """Whether members need a new WAL first, because ``end`` misreads the old one.

        3.5.26 and later mistake the members in a WAL from 3.4 for removed members, and
        3.6 then stops them. 3.7.0 to 3.7.3 exit at the first entry written by 3.5.
        """
        start = parse_version(self.start)
        end = parse_version(self.end)
        return (
            start < REMOVES_OLD_MEMBERS <= end
            or start < (3, 7) <= end < SKIPS_ENTRIES_OF_3_5
        )

    @property
    def needs_restore(self) -> bool:
        """Whether only restoring an earlier backup can lead to the older release."""
        return self.changes_minor and minor(self.end) == UNSUPPORTED_DOWNGRADE_TARGET

    @property
    def raises_minor(self) -> bool:
        return self.changes_minor and not self.is_downgrade

    @property
    def drops_api_v2(self) -> bool:
        """Whether the new release is the first that rejects v2 keys and requests."""
        return rejects_api_v2(self.end) and not rejects_api_v2(self.start)

    @property
    def changes_auth_entries(self) -> bool:
        """Whether the releases cannot read each other's WAL entries about users."""
        return has_old_auth_entries(self.start) and not has_old_auth_entries(self.end)

    @property
    def rollback_hint(self) -> str:
        """The way to roll back once every member runs the new release."""
        if data_loss_bug(self.start):
            return "none that is safe"
        if self.is_downgrade:
            return f"inv upgrade --to={self.start}"
        if VersionStep(self.end, self.start).needs_restore:
            return "only the backup from before: inv restore"
        return f"inv downgrade --to={self.start}"

    def __str__(self) -> str:
        return f"{self.start} -> {self.end}"


def upgrade_path(start: str, to: str) -> list[VersionStep]:
    """Return the steps of an upgrade, one minor release at a time.

    Insert a patch upgrade wherever the next minor release requires one.
    """
    _refuse_data_loss_bug(to)
    if parse_version(to) < parse_version(start):
        raise UsageError(
            f"{to} is older than {start}, the running version",
            hint=f"`inv downgrade --to={to}`",
        )
    stops = [start]
    first = SUPPORTED_MINORS.index(minor(start)) + 1
    last = SUPPORTED_MINORS.index(minor(to))
    for next_minor in SUPPORTED_MINORS[first : last + 1]:
        minimum = MIN_UPGRADE_SOURCE[next_minor]
        if parse_version(stops[-1]) < parse_version(minimum):
            stops.append(LATEST_PATCHES[minor(stops[-1])])
        stops.append(to if next_minor == minor(to) else LATEST_PATCHES[next_minor])
    return _steps([*stops, to])


def downgrade_path(start: str, to: str) -> list[VersionStep]:
    """Return the steps of a downgrade, one minor release at a time.

    Raise ``Refused`` for a downgrade to 3.4 from a later minor release.
    """
    _refuse_data_loss_bug(to)
    if parse_version(to) > parse_version(start):
        raise UsageError(
            f"{to} is newer than {start}, the running version",
            hint=f"`inv upgrade --to={to}`",
        )
    if VersionStep(start, to).needs_restore:
        raise Refused(
            f"etcdops cannot downgrade from 3.5 to {UNSUPPORTED_DOWNGRADE_TARGET}",
            hint=(
                "set cluster.version to that release, then restore a backup from"
                " before the upgrade, which loses all later writes:"
                " `inv restore BACKUP`"
            ),
            kind="no-downgrade",
        )
    first = SUPPORTED_MINORS.index(minor(to)) + 1
    last = SUPPORTED_MINORS.index(minor(start))
    between = [LATEST_PATCHES[line] for line in reversed(SUPPORTED_MINORS[first:last])]
    return _steps([start, *between, to])


def _steps(stops: Sequence[str]) -> list[VersionStep]:
    return [VersionStep(start, end) for start, end in pairwise(stops) if start != end]


def _refuse_data_loss_bug(version: str) -> None:
    if bug := data_loss_bug(version):
        raise Refused(
            bug,
            hint=f"--to={LATEST_PATCHES[minor(version)]}",
            kind="bad-release",
        )
