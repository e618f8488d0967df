"""The releases through which an upgrade or a downgrade leads.

Sources: etcd's upgrade and downgrade guides, its CHANGELOG, and tests on real clusters
(docs/etcd.md).
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise

from etcdops.errors import Refused, UsageError
from etcdops.formats.etcd.known_bugs import data_loss_bug
from etcdops.formats.etcd.releases import (
    LATEST_PATCHES,
    SUPPORTED_MINORS,
    minor,
    parse_version,
)

# The oldest patch release from which a rolling upgrade to this minor release works.
# From older ones to 3.6, removed members come back and voters become learners. From
# older ones to 3.7, the members do not understand each other.
MIN_UPGRADE_SOURCE = {"3.6": "3.5.26", "3.7": "3.6.11"}
# the first release that takes removed members out of its data when it starts
REMOVES_OLD_MEMBERS = (3, 5, 26)
# from this 3.7 on, etcd skips the entries in its WAL that 3.5 has written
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
        """Whether each member needs a new write-ahead log first, because the new
        release misreads the old one.

        3.5.26 and newer take members in a WAL of 3.4 for removed ones, and 3.6 then
        stops them. 3.7.0 to 3.7.3 stop at the first entry that 3.5 has written.
        """
        start = parse_version(self.start)
        end = parse_version(self.end)
        return (
            start < REMOVES_OLD_MEMBERS <= end
            or start < (3, 7) <= end < SKIPS_ENTRIES_OF_3_5
        )

    @property
    def raises_minor(self) -> bool:
        return self.changes_minor and not self.is_downgrade

    @property
    def drops_api_v2(self) -> bool:
        """Whether the new release is the first that rejects v2 keys and requests."""
        return self.raises_minor and minor(self.end) == "3.6"

    @property
    def rollback_hint(self) -> str:
        """How to return once every member runs the new release."""
        if data_loss_bug(self.start):
            return "none that is safe"
        if self.is_downgrade:
            return f"inv upgrade --to={self.start}"
        if self.changes_minor and minor(self.start) == UNSUPPORTED_DOWNGRADE_TARGET:
            return "only the backup from before: inv restore"
        return f"inv downgrade --to={self.start}"

    def __str__(self) -> str:
        return f"{self.start} -> {self.end}"


def upgrade_path(start: str, to: str) -> list[VersionStep]:
    """The steps of an upgrade: one minor release at a time, each from a patch release
    that allows it."""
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
        minimum = MIN_UPGRADE_SOURCE.get(next_minor, start)
        if parse_version(stops[-1]) < parse_version(minimum):
            stops.append(LATEST_PATCHES[minor(stops[-1])])
        stops.append(to if next_minor == minor(to) else LATEST_PATCHES[next_minor])
    return _steps([*stops, to])


def downgrade_path(start: str, to: str) -> list[VersionStep]:
    """The steps of a downgrade: one minor release at a time, as far as etcd supports
    it."""
    _refuse_data_loss_bug(to)
    if parse_version(to) > parse_version(start):
        raise UsageError(
            f"{to} is newer than {start}, the running version",
            hint=f"`inv upgrade --to={to}`",
        )
    if minor(to) == UNSUPPORTED_DOWNGRADE_TARGET != minor(start):
        raise Refused(
            f"etcdops does not go back from 3.5 to {UNSUPPORTED_DOWNGRADE_TARGET}",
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
            f"etcd {version} {bug}",
            hint=f"--to={LATEST_PATCHES[minor(version)]}",
            kind="bad-release",
        )
