"""Determine which client wrote each revision in a backup.

A member's WAL records the client of every request, but not the resulting revision,
which depends on all earlier requests. So reading starts at an entry whose revision is
known: record-times.sh records such a pair on each host every minute.
"""

import sys
from collections.abc import Iterable, Mapping
from functools import partial
from pathlib import Path
from typing import NamedTuple

from etcdops import host_scripts
from etcdops.config.settings import Config
from etcdops.errors import HostError
from etcdops.formats.etcd.credentials import ROOT
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.quorum_and_leader import leader_last
from etcdops.formats.etcd_files.wal_entries import (
    Request,
    last_entry_in,
    parse_request,
    read_entries,
)
from etcdops.formats.etcd_files.wal_revisions import find_revisions
from etcdops.host_results import HostResults
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.recovery.store.fetch_file import fetch_file
from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import Host


class Writer(NamedTuple):
    """The origin of a write.

    Attributes:
        kind: ``application``, ``operator``, ``gateway``, ``lease`` or ``unknown``. A
            ``gateway`` used a member's certificate, as do clients of etcd's JSON
            gateway and etcdctl on an adopted host. ``lease`` means that etcd deleted
            the keys because their lease ended.
        client: The certificate's common name or the etcd user, or '' if there is none.
        member: The member that received the request, or '' if it is unknown.
    """

    kind: str
    client: str
    member: str

    def __str__(self) -> str:
        if self.kind == "lease":
            return "a lease ending"
        names = {
            "gateway": f"a client with the certificate of {self.client}",
            "unknown": "an unknown client",
        }
        who = names.get(self.kind, self.client)
        return f"{who} via {self.member}" if self.member else who


UNKNOWN = Writer("unknown", "", "")


def client_kind(client: str, config: Config | None) -> str:
    """Return the ``Writer.kind`` for a client name in the WAL."""
    if not client:
        return "unknown"
    if not config:
        return "operator" if client == ROOT else "application"
    if client in config.names:  # the gateway uses its member's certificate
        return "gateway"
    return "operator" if client in (ROOT, config.auth.user) else "application"


def member_names(
    views: Mapping[str, View], backups: Iterable[Manifest] = ()
) -> dict[int, str]:
    """Map the low 16 bits of each member ID to the member's name.

    A request in the WAL includes only these bits. Ambiguous values are omitted.
    """
    members = {
        int(member.id, 16): member.name
        for backup in backups
        for member in backup.members
    }
    for view in views.values():
        members |= {member.id: member.name for member in view.members or ()}
    low_bits = [id_ & 0xFFFF for id_ in members]
    return {
        id_ & 0xFFFF: name
        for id_, name in members.items()
        if low_bits.count(id_ & 0xFFFF) == 1
    }


def followers_first(views: HostResults[View]) -> list[str]:
    """Return the members that have a leader, with the busier leader itself last.

    An isolated member is excluded, because its WAL may end with uncommitted requests.
    """
    running = [
        name for name, view in views.items() if view.status and view.status.leader
    ]
    return leader_last(running, views)


def find_writers(
    run: Run, snapshot: Snapshot, after: int, work: Path
) -> dict[int, Writer]:
    """Return the writer of each revision in ``snapshot`` later than ``after``.

    The result covers only what a member's WAL still has, and may be empty.
    """
    manifest = snapshot.manifest
    if not manifest or not manifest.cluster_id or snapshot.info.revision <= after:
        return {}
    views = query_members(run)
    members = member_names(views)
    oldest = max(snapshot.info.compact_revision or 0, 1)
    newest = snapshot.info.revision
    script_args = int(manifest.cluster_id, 16), max(after, oldest), oldest, newest
    # Entries after the backup's last one are irrelevant. A rescue backup has no usable
    # limit, because it may come from another etcd with different entry indexes.
    is_stored = manifest.purpose == "backup"
    last = last_entry_in(snapshot.path) if is_stored else sys.maxsize
    reason: object = "this backup is from before a restore, or from a different cluster"
    for name in followers_first(views):
        status = views[name].status
        if not status or f"{status.cluster_id:x}" != manifest.cluster_id:
            continue
        run.ui.step(f"Read the WAL of {name} to identify the clients")
        read = partial(_read_wal, run, script_args, last, work / f"{name}.requests")
        results = run.fleet.try_all(read, [name])
        if not results:
            reason = results.errors[name]
            continue
        start, logged = results[name]
        if candidates := find_revisions(logged, snapshot.path, start):
            return {
                revision: find_writer(requests, members, run.config)
                for revision, requests in candidates.items()
            }
        reason = f"{name}: its WAL does not match the data in the backup"
    run.ui.line(f"could not identify the clients: {reason}")
    return {}


def find_writer(
    requests: Iterable[Request], members: Mapping[int, str], config: Config | None
) -> Writer:
    """Return the common writer of ``requests``, or ``UNKNOWN`` if it is ambiguous."""
    writers = set()
    for request in requests:
        kind = client_kind(request.client, config)
        # With authentication enabled, etcd revokes an expired lease as root.
        if request.kind == "lease revoke" and request.client in ("", ROOT):
            kind = "lease"
        member = members.get(request.member, "")
        writers.add(Writer(kind, request.client, member))
    clients = dedupe_by_client(writers)
    return clients.pop() if len(clients) == 1 else UNKNOWN


def dedupe_by_client(writers: set[Writer]) -> set[Writer]:
    """Return ``writers``, dropping the members if any client used more than one."""
    clients = {writer._replace(member="") for writer in writers}
    return clients if len(clients) < len(writers) else writers


def _read_wal(
    run: Run, script_args: tuple[int, ...], last: int, path: Path, host: Host
) -> tuple[int, list[Request]]:
    """Fetch and parse part of the WAL on ``host``.

    Args:
        script_args: The arguments for wal-since.sh, which determine where to start.
        last: The last entry to read.
        path: A temporary file for the download.

    Returns:
        The revision before the first request, and the requests.
    """
    script = partial(host.run, host_scripts.WAL_SINCE, *map(str, script_args))
    with run.ui.transfer("fetch the WAL from") as progress:
        report = fetch_file(host, script, path, progress)
    revision, before = map(int, report["start"].split())
    requests = []
    with path.open("rb") as stream:
        for entry in read_entries(stream):
            if not before < entry.index <= last:
                continue
            before += 1
            if entry.index != before:
                raise HostError(f"its WAL has no entry {before}", host=host.name)
            if request := parse_request(entry):
                requests.append(request)
    path.unlink()
    return revision, requests
