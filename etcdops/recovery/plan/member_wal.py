"""Describe the WALs on a host, based on the output of a probe.

A host can have the WAL of its member, whether that member is running, stopped or has a
damaged database. It can also have the WALs of data that was *set aside*, meaning
renamed instead of deleted, for example by a restore.
"""

import base64
import io
import re
from dataclasses import dataclass
from datetime import UTC, datetime

from etcdops import host_scripts
from etcdops.formats.etcd_files import wal
from etcdops.remote.hosts.probe import Probe
from etcdops.remote.hosts.revision_times import PERIOD
from etcdops.remote.hosts.script_report import Report, decode, optional_time

FILE_NAME = re.compile(r"(?P<number>[0-9a-f]{16})-(?P<entry>[0-9a-f]{16})\.wal")
FOREVER = datetime.max.replace(tzinfo=UTC)


@dataclass(frozen=True, order=True)
class WalFile:
    """One file of a WAL. Files are numbered consecutively."""

    number: int
    first_entry: int
    written: datetime


@dataclass(frozen=True)
class MemberWal:
    """One WAL on a host.

    Unless it is damaged, the WAL contains every request from ``since`` to ``until``.

    Attributes:
        aside: The name of the set-aside data, or '' for the member's current WAL.
        history_since: The time since which the host has recorded the times of revisions
            that etcd has not yet compacted.
        recorded_since: The time since which the host has recorded the times of
            revisions, including compacted ones.
    """

    aside: str
    directory: str
    files: tuple[WalFile, ...]
    beginning: wal.WalBeginning
    since: datetime
    until: datetime
    history_since: datetime | None
    recorded_since: datetime | None

    @property
    def cluster_id(self) -> str:
        return f"{self.beginning.cluster_id:x}"

    @property
    def written(self) -> datetime:
        return self.files[-1].written

    @property
    def is_complete(self) -> bool:
        """Whether the WAL starts from the empty cluster, and so needs no backup."""
        return self.beginning.is_empty and self.files[0].number == 0

    def file_with(self, entry: int) -> WalFile | None:
        """Return the file in which to look for ``entry``, or None if it is too old."""
        earlier = [file for file in self.files if file.first_entry <= entry]
        return max(earlier, default=None)


def _parse_wals(report: Report) -> list[MemberWal]:
    rows = (dict(field.split("=", 1) for field in row) for row in report.of_kind("log"))
    wals = (_parse_wal(**fields) for fields in rows)
    return [member_wal for member_wal in wals if member_wal]


def _parse_wal(
    *,
    aside: str,
    directory: str,
    listing: str,
    cluster: str,
    history: str,
    compacted: str,
    oldest_head: str,
    newest_head: str,
) -> MemberWal | None:
    """Parse one row from member-wals.sh, or return None if that WAL is unusable.

    Args:
        listing: Modification times and names, as in '1798259417 NAME,1798259420 NAME,'.
        cluster: The ID of the cluster whose revision times the host has recorded.
        history: The time of the first record that is still in etcd's history.
        compacted: The time of the first record that was compacted.
        oldest_head: The first bytes of the oldest file, in base64. It may be damaged.
        newest_head: The first bytes of the newest file, in base64.
    """
    times = {
        name: datetime.fromtimestamp(int(seconds), UTC)
        for seconds, name in re.findall(r"([0-9]+) ([^,]*),", listing)
    }
    files = _newest_contiguous(
        [
            WalFile(int(match["number"], 16), int(match["entry"], 16), time)
            for name, time in times.items()
            if (match := FILE_NAME.fullmatch(name))
        ]
    )
    oldest, newest = (
        wal.read_beginning(io.BytesIO(base64.b64decode(head)))
        for head in (oldest_head, newest_head)
    )
    beginning = oldest if oldest.cluster_id else wal.WalBeginning(newest.cluster_id)
    if not files or not beginning.cluster_id:
        return None
    # A file's last write happened when the next file was started.
    since = files[0].written
    if beginning.has_first_entry and files[0].number == 0:
        # The parent directory's mtime is when the member was created, or when its WAL
        # files were first hard-linked.
        since = min(since, times.get("..", since) - PERIOD)
    if cluster != str(beginning.cluster_id):  # in the first minute after a restore
        history = compacted = ""
    history_since = optional_time(history)
    return MemberWal(
        aside,
        directory,
        tuple(files),
        beginning,
        since,
        until=times.get(aside, FOREVER),
        history_since=history_since,
        recorded_since=optional_time(compacted) or history_since,
    )


def _newest_contiguous(files: list[WalFile]) -> list[WalFile]:
    """Return the newest run of consecutively numbered files, oldest first."""
    files = sorted(files)
    return [
        file
        for newer_count, file in enumerate(reversed(files))
        if file.number + newer_count == files[-1].number
    ][::-1]


def _parse_times(report: Report) -> list[tuple[str, str]]:
    """Return each cluster ID with its lines, such as '2026-12-20T14:31:02Z 81240'."""
    return [
        (f"{int(id_):x}", decode(text))
        for id_, text in report.of_kind("times")
        if id_.isdecimal()
    ]


WALS = Probe(_parse_wals, host_scripts.MEMBER_WALS)
TIMES = Probe(_parse_times, host_scripts.RECORDED_TIMES)
