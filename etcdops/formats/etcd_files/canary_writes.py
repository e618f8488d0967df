"""Recognize the canary's writes, whose loss no application would notice.

Only the exact requests of canary.sh qualify. Anything in doubt is a real write.
"""

import re
from dataclasses import dataclass, field

from etcdops.formats.etcd_files.protobuf import read_fields
from etcdops.formats.etcd_files.wal import Position
from etcdops.formats.etcd_files.wal_entries import Request

PREFIX = "/etcdops/canary/"
KEY = re.compile(rb"%b[0-9a-f]{16}" % PREFIX.encode())
# More than the canary writes in half an hour. If a restore omits more revisions than
# this, it is not worth the time to find out whose they are.
MAX_REVISIONS = 20_000


@dataclass
class CanaryTail:
    """The end of a WAL, in which only the canary has changed anything.

    Attributes:
        after: The last entry that may be a real write, even an unreadable one.
        entries: The later entries that may have raised the revision.
    """

    after: Position = field(default_factory=Position)
    entries: list[int] = field(default_factory=list)
    _leases: set[int] = field(default_factory=set)

    def restart(self, after: Position) -> None:
        self.after = after
        self.entries.clear()

    def add(self, position: Position, request: Request) -> None:
        """Record the WAL's next request."""
        # Revoking a lease deletes its keys.
        if not (request.is_write or request.kind == "lease revoke"):
            return
        if self._is_from_canary(request):
            self.entries.append(position.index)
        else:
            self.restart(position)

    def _is_from_canary(self, request: Request) -> bool:
        numbers, strings = read_fields(request.content)
        if request.kind == "lease revoke":
            return numbers[1] in self._leases
        if not KEY.fullmatch(strings[1]):
            return False
        if request.kind == "put" and (lease := numbers[3]):
            self._leases.add(lease)
            return True
        return request.kind == "delete" and not strings[2]  # no range_end
