"""Parse what other-etcd.sh reports about stopped installations by other tools.

Data that a unit or its settings name belongs to an installation. Any other is *stray*:
it may be a mere copy, or belong to a container or to an etcd that is started by hand.
"""

import base64
import io
import re

from etcdops.errors import DamagedData
from etcdops.remote.hosts.script_report import Report
from etcdops.tolerated import report_tolerated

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


def listen_urls(report: Report) -> dict[str, str]:
    """Return the listen flags of each unit, and of each directory that is not stray."""
    flags: dict[str, str] = {}
    for urls, *path in report.of_kind("other_urls"):
        name = "\t".join(path)
        flags[name] = f"{flags.get(name, '')} {urls}"
    return flags


def trusted_cas(report: Report) -> dict[str, str]:
    """Return the certificates in each trusted-ca-file, or '' if it is unreadable."""
    return {
        "\t".join(path): base64.b64decode(pem).decode(errors="replace")
        for *path, pem in report.of_kind("other_ca")
    }


def ports_in(flags: str) -> set[int]:
    """Return the ports in a value of ``listen_urls``, or else etcd's defaults."""
    ports: set[int] = set()
    for kind, default in (("client", 2379), ("peer", 2380)):
        urls = ",".join(re.findall(rf"(?i){kind}.urls\W+(\S+)", flags))
        ports.update(map(int, re.findall(r":(\d+)", urls) or [default]))
    return ports


def used_directories(report: Report, *, is_stray: bool) -> tuple[str, ...]:
    """Return the directories with either stray data or an installation's data.

    Debian starts etcd as soon as its package is installed, so a directory does not
    count if no client has ever written to it.
    """
    named = listen_urls(report)
    used = (
        "\t".join(path)
        for wal_start, *path in report.of_kind("other_data")
        if not is_unused(base64.b64decode(wal_start))
    )
    return tuple(path for path in used if (path not in named) == is_stray)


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
    except DamagedData as error:
        report_tolerated(error)
        return False
