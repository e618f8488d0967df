"""What backup --follow has last said of itself on this machine."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import ClassVar

from pydantic import AwareDatetime

from etcdops.errors import Reason
from etcdops.output import format_duration
from etcdops.remote.runs.local_state import LocalRecord


class ArchiverRecord(LocalRecord):
    """Its last try to archive the WAL. Without an ``error``, that has worked."""

    kind: ClassVar = "archiver"

    ended: AwareDatetime
    error: str = ""
    has_lasted: bool = False  # the error, for longer than a host takes to restart

    @property
    def age(self) -> timedelta:
        return abs(datetime.now(UTC) - self.ended)

    @property
    def reason(self) -> Reason:
        age = format_duration(self.age)
        return Reason(f"backup --follow failed {age} ago: {self.error}")
