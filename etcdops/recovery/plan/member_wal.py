"""The write-ahead logs on a host: of a member that runs, is stopped or has a damaged
database, and of data that was set aside."""

from __future__ import annotations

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
    """Files are numbered one after the other."""

    number: int
    first_entry: int
    written: datetime


@dataclass(frozen=True)
class MemberWal:
    """``aside``: the name of the data that was set aside; '' for the member's own.

    The WAL has every request from ``since`` to ``until``, unless it is damaged.
    ``history_since`` and ``recorded_since``: from when on its host has recorded the
    times of the revisions that etcd still had, and of all.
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
        """Whether it begins with the empty cluster, so that it needs no backup."""
        return self.beginning.is_empty and self.files[0].number == 0

    def file_with(self, entry: int) -> WalFile | None:
        """Where to begin to read for this entry; None if the WAL begins later."""
        earlier = [file for file in self.files if file.first_entry <= entry]
        return max(earlier, default=None)


def _parse_wals(report: Report) -> list[MemberWal]:
    wals = (_parse_wal(*fields) for fields in report.of_kind("log"))
    return [member_wal for member_wal in wals if member_wal]


def _parse_wal(
    aside: str, directory: str, listing: str, records: str, *heads: str
) -> MemberWal | None:
    """``listing`` is such as '1798259417 NAME,1798259420 NAME,'. ``records`` has the id
    of a cluster, and the times of its first record with a history, and without.
    ``heads``: how the oldest file begins, which may be damaged, and the newest."""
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
        wal.read_beginning(io.BytesIO(base64.b64decode(head))) for head in heads
    )
    beginning = oldest if oldest.cluster_id else wal.WalBeginning(newest.cluster_id)
    if not files or not beginning.cluster_id:
        return None
    # A file was written last when the next one began.
    since = files[0].written
    if beginning.has_first_entry and files[0].number == 0:
        # The folder above is as old as the member, or as the first links to its WAL.
        since = min(since, times.get("..", since) - PERIOD)
    cluster, history, compacted, *_ = records.split(",")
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
    """The newest of the ``files`` that follow each other."""
    files = sorted(files)
    return [
        file
        for newer_count, file in enumerate(reversed(files))
        if file.number + newer_count == files[-1].number
    ][::-1]


def _parse_times(report: Report) -> list[tuple[str, str]]:
    """The id of a cluster, and lines such as '2026-12-20T14:31:02Z 81240'."""
    return [
        (f"{int(id_):x}", decode(text))
        for id_, text in report.of_kind("times")
        if id_.isdecimal()
    ]


WALS = Probe(_parse_wals, host_scripts.MEMBER_WALS)
TIMES = Probe(_parse_times, host_scripts.RECORDED_TIMES)
