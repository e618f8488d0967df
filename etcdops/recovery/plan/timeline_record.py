"""The record that deploy, restore and recover leave in the store."""

from __future__ import annotations

import re
from datetime import timedelta

from pydantic import BaseModel, ConfigDict

from etcdops.recovery.store.manifest import Hex, UtcTime

TIMELINES_DIR = "timelines"
RECORD_NAME = re.compile(
    r"(?P<cluster>.+)-(?P<order>\d{8}T\d{6}Z)-(?P<id>[0-9a-f]{1,16})\.json"
)
# Causes of records that are not in the store
INFERRED = "inferred"
UNREADABLE = "unreadable"
# The time of a segment is rounded up, and the clocks of members differ a little.
OVERLAP = timedelta(seconds=2)
# An archiver looks at the records each minute, and stores its timeline until then.
SWITCH_DETECTION_DELAY = timedelta(minutes=2)
MAX_RESTORE_DURATION = timedelta(hours=1)


class TimelineRecord(BaseModel):
    """Says that a timeline has begun, or that the operator has chosen it."""

    model_config = ConfigDict(frozen=True, extra="ignore")

    format: int = 1
    cluster: str
    cluster_id: Hex
    cause: str  # the task that wrote it
    chosen: bool = False
    parent: Hex = ""  # the timeline whose data it begins with
    fork_revision: int = 0  # the revision of that data
    # Its last entry, if a restore has replayed it: users change without a new revision.
    fork_entry: int = 0
    # The highest revision that the store had of what it replaces, or 0
    replaced_revision: int = 0
    takes_over: bool = False  # the operator has said that this may still run
    began: UtcTime
    # Records count in this order. It is later than ``began`` if a clock was wrong: no
    # file of what it replaces was dated later.
    order: UtcTime
    addresses: tuple[str, ...] = ()

    @property
    def name(self) -> str:
        return f"{self.cluster}-{self.order:%Y%m%dT%H%M%SZ}-{self.cluster_id}.json"
