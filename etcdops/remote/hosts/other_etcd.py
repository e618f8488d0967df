"""Parse what other-etcd.sh reports about stopped installations by other tools."""

from __future__ import annotations

import base64
import io
import re

from etcdops.errors import DamagedData
from etcdops.remote.hosts.script_report import Report

# The requests that etcd or a health check makes. "members" is any v2 request.
INTERNAL_REQUESTS = {
    "members",
    "member attributes",
    "cluster version",
    "compact",
    "alarm",
    "auth status",
}
# The path field of a v2 request for a key (/1) or for a user or role (/2).
V2_CLIENT_PATH = re.compile(rb"\x1a.{1,2}/[12]/", re.DOTALL)


def used_directories(report: Report) -> tuple[str, ...]:
    """Return the directories that hold another installation's data.

    Debian starts etcd as soon as its package is installed, so a directory does not
    count if no client has ever written to it.
    """
    return tuple(
        "\t".join(path)
        for wal_start, *path in report.of_kind("other_data")
        if not is_unused(base64.b64decode(wal_start))
    )


def is_unused(wal_start: bytes) -> bool:
    """Return whether ``wal_start`` is a member's entire history, without any writes."""
    # Imported lazily, because few hosts have such a WAL.
    from etcdops.formats.etcd_files import wal, wal_entries

    summary = wal.read(io.BytesIO(wal_start))
    is_complete = not summary.is_damaged and wal_start[summary.end :].startswith(
        wal.SECTOR
    )
    was_created_empty = wal.read_beginning(io.BytesIO(wal_start)).is_empty
    if not (is_complete and was_created_empty) or V2_CLIENT_PATH.search(wal_start):
        return False
    entries = wal_entries.read_entries(io.BytesIO(wal_start))
    requests = filter(None, map(wal_entries.parse_request, entries))
    try:
        return all(request.kind in INTERNAL_REQUESTS for request in requests)
    except DamagedData:
        return False
