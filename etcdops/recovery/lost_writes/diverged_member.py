"""Detect whether a member's data contains writes that the cluster is missing.

Comparing revisions works only until new writes bring the cluster up to the same
revision. Comparing WALs keeps working after that, because Raft guarantees that two
members with the same entry also share all earlier entries.
"""

from collections.abc import Collection, Iterable, Iterator
from functools import partial
from itertools import takewhile
from pathlib import Path

from etcdops import paths
from etcdops.errors import HostsFailed, OpsError, Reason, cause, raise_local_error
from etcdops.formats.etcd.quorum_and_leader import Views, statuses_of
from etcdops.formats.etcd.why_unhealthy import is_non_member
from etcdops.formats.etcd_files.wal_entries import EntryReader, WalEntry, parse_request
from etcdops.output import count
from etcdops.recovery.plan.member_wal import WALS, MemberWal
from etcdops.recovery.plan.timeline import Timeline
from etcdops.recovery.repository.wal_reader import FILE_SIZE, WalReader, fetch_wal_file
from etcdops.recovery.store.fetch_file import require_free_space
from etcdops.recovery.store.workspace import workspace
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import Host

MAX_FILES_SEARCHED = 3  # how many WAL files to search for a member's newest writes
DISCARD_DATA_HINT = (
    "if nobody needs these writes, on that host: `systemctl stop etcd`;"
    f" `mv {paths.DATA_DIR} {paths.DATA_DIR}.old`"
)

Writes = dict[int, int]  # the hash of each request, keyed by WAL index


def warn(run: Run, names: Collection[str]) -> None:
    """Warn about each member in ``names`` that has writes the cluster is missing.

    Call this before a restore, whose rescue backup contains only the cluster's data.
    """
    if not names:
        return
    views = query_members(run, queries="health status", also=[WALS])
    for reason in filter(None, (find(run, views, name) for name in names)):
        run.ui.warn(str(reason))


def find_in_former_members(run: Run, views: Views) -> Iterator[Reason]:
    """Yield a reason for each removed member that has writes the cluster is missing.

    etcd's --force-new-cluster, for example, removes all other members.
    """
    for name in views:
        if not is_non_member(name, _serving(views, name)):
            continue
        try:
            yield from filter(None, [find(run, views, name)])
        except OpsError as error:  # the project directory may be read-only
            run.ui.warn(
                f"could not compare the WAL of {name} with the other members: {error}"
            )


def find(run: Run, views: Views, name: str) -> Reason | None:
    """Compare the WAL of member ``name`` with the WALs of the serving members.

    Return a reason if it has writes that they are missing. ``views`` must include the
    ``WALS`` probe.
    """
    wal = _own_wal(views, name)
    if not wal or views[name].waits_for_disk or _shares_leader(views, name):
        return None
    timeline = _timeline(views, name, wal)
    if not timeline.running:
        return None
    with workspace(run.config.resolve(".etcdops/work")) as work:
        try:
            writes = run.fleet.on(
                name, partial(_newest_writes, run, wal=wal, work=work)
            )
        except HostsFailed as error:  # this may be why the member is being replaced
            raise_local_error(error.reasons)
            run.ui.warn(
                f"{cause(error)}; its WAL was not compared with the other members"
            )
            return None
        missing = _count_missing(run, timeline, work, writes) if writes else 0
    if not missing:
        return None
    return Reason(
        "the cluster is missing writes, and this member's data may be the only copy:"
        f" its WAL contains at least {count(missing, 'acknowledged write')} that the"
        " cluster does not have",
        "to back up the cluster's data and then continue with this member's data:"
        f" `inv restore --from-member={name}`; or, {DISCARD_DATA_HINT}",
        name,
    )


def is_from_older_cluster(views: Views, name: str) -> bool:
    """Return whether the member's data predates a restore or a recovery."""
    wal = _own_wal(views, name)
    if not wal or not _serving(views, name):
        return False
    return not _timeline(views, name, wal).running


def _own_wal(views: Views, name: str) -> MemberWal | None:
    wals = WALS.of(views[name]) if name in views else []
    return next((wal for wal in wals if not wal.aside), None)


def _serving(views: Views, name: str) -> Views:
    """Return the views of the other members that have a quorum."""
    no_quorum = [other for other, view in views.items() if not view.has_quorum]
    return views.without([name, *no_quorum, *views.errors])


def _shares_leader(views: Views, name: str) -> bool:
    own = views[name].status
    leaders = {status.leader for status in statuses_of(_serving(views, name)).values()}
    return views[name].has_quorum and own is not None and leaders == {own.leader}


def _timeline(views: Views, name: str, wal: MemberWal) -> Timeline:
    """Return a timeline of the other serving members with the cluster ID of ``wal``."""
    running = {
        other: views[other]
        for other, status in statuses_of(_serving(views, name)).items()
        if status.cluster_id == wal.beginning.cluster_id
    }
    wals = [(other, own) for other in running if (own := _own_wal(views, other))]
    return Timeline(wal.cluster_id, wals=wals, running=running)


def _newest_writes(run: Run, host: Host, wal: MemberWal, work: Path) -> Writes:
    """Return the committed writes in the newest WAL file that contains any.

    Uncommitted entries are ignored, because a new leader may legitimately replace them.
    """
    for file in reversed(wal.files[-MAX_FILES_SEARCHED:]):
        require_free_space(work, FILE_SIZE)
        path = work / "own.wal"
        fetch_wal_file(run.ui, host, wal, file.number, path)
        with path.open("rb") as stream:
            path.unlink()
            if writes := _writes_in(EntryReader().committed_in(stream)):
                return writes
    return {}


def _writes_in(entries: Iterable[WalEntry]) -> Writes:
    return {
        entry.index: hash(entry.data)
        for entry in entries
        if (request := parse_request(entry)) and request.is_write
    }


def _count_missing(run: Run, timeline: Timeline, work: Path, writes: Writes) -> int:
    """Return how many of ``writes`` are known to be missing from the cluster's WALs."""
    last = max(writes)
    reader = WalReader(run, timeline, work, last)
    entry = next(reader.entries(), None)
    if entry and hash(entry.data) == writes[last]:
        return 0
    if not entry and (reader.trouble or not timeline.wals):
        run.ui.line(
            "no other WAL goes back to this member's last write, so only revisions are"
            " compared"
        )
        return 0
    start = min(wal.files[0].first_entry for _, wal in timeline.wals)
    reader = WalReader(run, timeline, work, max(min(writes), start))
    cluster_writes = _writes_in(
        takewhile(lambda entry: entry.index <= last, reader.entries())
    )
    end = reader.next_entry if reader.trouble else last + 1  # a gap ends the count
    known = [index for index in writes if start <= index < end]
    return max(1, sum(cluster_writes.get(index) != writes[index] for index in known))
