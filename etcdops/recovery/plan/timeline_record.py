"""The record that ``deploy``, ``restore`` and ``recover`` leave in the store."""

import re
from datetime import timedelta

from pydantic import BaseModel, ConfigDict

from etcdops.recovery.store.manifest import Hex, UtcTime

TIMELINES_DIR = "timelines"
RECORD_NAME = re.compile(
    r"(?P<cluster>.+)-(?P<order>\d{8}T\d{6}Z)-(?P<id>[0-9a-f]{1,16})\.json"
)
# Values of ``cause`` for records that are synthesized rather than read from the store.
INFERRED = "inferred"
UNREADABLE = "unreadable"
# The tolerance for comparing times: segment times are rounded up, and the members'
# clocks differ slightly.
OVERLAP = timedelta(seconds=2)
# An archiver polls the records once a minute, and keeps archiving its old timeline
# until it sees a new record.
SWITCH_DETECTION_DELAY = timedelta(minutes=2)
MAX_RESTORE_DURATION = timedelta(hours=1)


class TimelineRecord(BaseModel):
    """A record that a timeline has started, or that the operator has chosen it."""

    model_config = ConfigDict(frozen=True, extra="ignore")

    format: int = 1
    cluster: str
    cluster_id: Hex
    cause: str  # the task that wrote it
    chosen: bool = False
    parent: Hex = ""  # the timeline whose data this one started from
    fork_revision: int = 0  # the revision of that data
    # The last entry of that data, if a restore replayed the WAL. The revision alone is
    # not enough, because users change without a new revision.
    fork_entry: int = 0
    # The revision at which the timeline started, after the bump. 0 if it is unknown, or
    # if the data was edited, so that the timeline's WAL does not continue the parent's.
    first_revision: int = 0
    # The highest stored revision of the replaced timelines, or 0.
    replaced_revision: int = 0
    takes_over: bool = False  # the operator confirmed the old cluster may still run
    began: UtcTime
    # The sort key for records. It is later than ``began`` if a clock was wrong, so that
    # no file of the replaced timelines is dated after it.
    order: UtcTime
    addresses: tuple[str, ...] = ()

    @property
    def name(self) -> str:
        return f"{self.cluster}-{self.order:%Y%m%dT%H%M%SZ}-{self.cluster_id}.json"
