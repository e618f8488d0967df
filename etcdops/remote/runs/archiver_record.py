"""The last status that the WAL archiver (``backup --follow``) saved on this machine."""

from datetime import UTC, datetime, timedelta
from typing import ClassVar

from pydantic import AwareDatetime

from etcdops.errors import Reason
from etcdops.output import format_duration
from etcdops.remote.runs.local_state import LocalRecord


class ArchiverRecord(LocalRecord):
    """The outcome of the last attempt to archive the WAL.

    ``error`` is empty if the attempt succeeded.
    """

    kind: ClassVar = "archiver"

    ended: AwareDatetime
    error: str = ""
    has_lasted: bool = False  # the error has outlasted a normal host restart

    @property
    def age(self) -> timedelta:
        return abs(datetime.now(UTC) - self.ended)

    @property
    def reason(self) -> Reason:
        age = format_duration(self.age)
        return Reason(f"backup --follow failed {age} ago: {self.error}")
