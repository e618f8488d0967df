"""Check that all members hold the same data, by comparing hashes at one revision.

A running etcd does not notice corruption by default: a member with a flipped byte stays
healthy and serves that byte. However, a member applies no writes while it computes a
hash, so routine tasks hash all members only if one of them ``stays_behind``.
"""

from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace

from etcdops.errors import Reason, Unhealthy
from etcdops.formats.etcd.etcdctl_output import parse_hashkv
from etcdops.formats.etcd.quorum_and_leader import Views, quorum, statuses_of
from etcdops.formats.etcd.revision_gaps import minimum_revision, minority_behind
from etcdops.host_results import HostResults
from etcdops.remote.cluster import health_gate
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.hosts.run_etcdctl import run_client
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import Host, timeout_for_size

DIFFERS_HINT = "do not change anything yet; see docs/runbook.md#check-data-consistency"
# On a busy cluster, a single sample can show a gap that does not exist.
GAP_SAMPLES = 3
SCRIPT = r"""
[ "$pid" != 0 ] || exit 0 # etcdctl would keep waiting for a stopped member
seconds=60
ask() { client --command-timeout=${seconds}s "$@" 2>/dev/null; }
revision=$(ask endpoint status --write-out=json | number revision)
[ -n "$revision" ] || exit 0
seconds=$((seconds + $2)) # the other queries read all of the data
report revision "$revision"
report keys "$(ask get '' --prefix --count-only --consistency=s --rev="$1" \
    --write-out=fields | sed -n 's/^"Count" : //p')"
hash() { ask endpoint hashkv --rev="$1" --write-out=json; }
# Until its next restart, etcd answers for the revision of a compaction with the hash
# from before it. Asked for its newest revision, it always reads its data.
answer=
[ "$revision" != "$1" ] || answer=$(hash 0)
[ "$(echo "$answer" | number revision)" = "$1" ] || answer=$(hash "$1")
report hash "$(echo "$answer" | base64 -w0)"
"""


@dataclass(frozen=True)
class MemberData:
    """A member's latest revision, and its key count and hash at the queried revision.

    The hash covers all changes since ``compact_revision``. A field is None if the
    member did not report it, for example because the revision was compacted.

    ``is_behind`` means that the member is missing writes (see revision_gaps.py). If
    those are the newest writes, the hash at a common revision does not show it.
    """

    revision: int | None = None
    keys: int | None = None
    hash: int | None = None
    compact_revision: int | None = None
    is_behind: bool = False


DataByMember = HostResults[MemberData]


def query_member_data(host: Host, revision: int, size: int) -> MemberData:
    """Query the member on ``host`` for its key count and hash at ``revision``.

    This works without a quorum. ``size`` is the database size in bytes, which extends
    the timeout.
    """
    extra = timeout_for_size(size)
    args = str(revision), str(extra)
    return parse(run_client(host, SCRIPT, *args, timeout=2 * (60 + extra)))


def parse(text: str) -> MemberData:
    """Parse the output of ``SCRIPT``."""
    return from_fields(Report(text))


def from_fields(values: Mapping[str, str]) -> MemberData:
    """Parse the ``revision``, ``keys`` and ``hash`` fields of a script's output."""
    hashed = parse_hashkv(values.get("hash", ""))
    return MemberData(
        revision=int(values["revision"]) if values.get("revision") else None,
        keys=int(values["keys"]) if values.get("keys") else None,
        hash=hashed.get("hash"),
        compact_revision=hashed.get("compact_revision"),
    )


@dataclass(frozen=True)
class Comparison:
    """The members, grouped by whether their hashes at ``revision`` agree.

    Attributes:
        good: The members that share the majority's hash, or all that reported a hash if
            there is no disagreement. Otherwise empty.
        bad: The other members that reported a hash.
        silent: The members that reported no hash.
    """

    revision: int
    good: tuple[str, ...] = ()
    bad: tuple[str, ...] = ()
    silent: tuple[str, ...] = ()

    @property
    def reason(self) -> str:
        """A description of the problem, or '' if all members hold the same data."""
        if self.good and self.bad:
            verb = "holds" if len(self.bad) == 1 else "hold"
            return (
                f"{', '.join(self.bad)} {verb} different data from the majority"
                f" ({', '.join(self.good)}) at revision {self.revision}"
            )
        if self.bad:
            return (
                f"{', '.join(self.bad)} hold different data at revision"
                f" {self.revision}, and no majority agrees"
            )
        if self.silent:
            return (
                f"{', '.join(self.silent)} reported no data hash at revision"
                f" {self.revision}"
            )
        return ""


def compare(by_member: DataByMember, revision: int) -> Comparison:
    # Members that are far apart may have no uncompacted revision in common to hash.
    has_gap = any(data.is_behind for data in by_member.values())
    hashes = {
        name: (data.hash, data.is_behind)
        for name, data in by_member.items()
        if data.hash is not None or (has_gap and data.revision)
    }
    groups = Counter(hashes.values())
    largest_group = max(groups.values(), default=0)
    has_agreement = len(groups) == 1 or largest_group >= quorum(len(by_member.names))
    good = tuple(
        name
        for name in hashes
        if has_agreement and groups[hashes[name]] == largest_group
    )
    return Comparison(
        revision,
        good,
        bad=tuple(name for name in hashes if name not in good),
        silent=tuple(name for name in by_member.names if name not in hashes),
    )


@dataclass(frozen=True)
class DataAtRevision:
    """The result of querying every member once.

    ``compacted`` is the set of compaction revisions that the members reported.
    """

    revision: int
    by_member: DataByMember
    compacted: set[int | None]


def collect(run: Run, known: Views | None = None) -> tuple[int, DataByMember]:
    """Return the latest revision that all members have, and their data at it.

    Hashes are comparable only if all members are compacted to the same revision, so
    poll until they are. ``known`` holds recent member statuses, which save a query.
    """
    if known:
        data = _query_all(run, known)
        if len(data.compacted) == 1 and None not in data.compacted:
            return data.revision, data.by_member

    def poll() -> DataAtRevision:
        views = query_members(run, queries="status members")
        return _query_all(run, views)

    wait_reason = Reason("the members are compacted to different revisions")
    data = health_gate.wait_until(
        run,
        poll,
        lambda data: [wait_reason] if len(data.compacted) > 1 else [],
        accept_on_timeout=lambda data: len(data.compacted - {None}) <= 1,
    )
    return data.revision, data.by_member


def _query_all(run: Run, views: Views) -> DataAtRevision:
    """Query the members at the latest revision that all of ``views`` have reached."""
    statuses = statuses_of(views)
    if not statuses:
        if not views:
            views.raise_errors()
        raise Unhealthy("no member reports its revision", hint="`inv status`")
    revision = min(status.revision for status in statuses.values())
    by_member = query_at(run, views, revision, statuses)
    compacted = {
        data.compact_revision
        for name, data in by_member.items()
        if name in statuses and not data.is_behind
    }
    return DataAtRevision(revision, by_member, compacted)


def query_at(
    run: Run, views: Views, revision: int, names: Collection[str]
) -> DataByMember:
    """Query the members ``names`` at ``revision``; the rest of ``views`` are silent."""
    statuses = statuses_of(views)

    def query(host: Host) -> MemberData:
        status = statuses[host.name]
        data = query_member_data(host, revision, status.db_size)
        minimum = minimum_revision(status, *statuses.values())
        return replace(data, is_behind=(data.revision or minimum) < minimum)

    answers = run.fleet.try_all(query, names)
    errors = views.errors | answers.errors
    return HostResults(
        {
            name: errors.get(name) or answers.get(name, MemberData())
            for name in views.names
        }
    )


def without_incomparable_hashes(views: Views, by_member: DataByMember) -> DataByMember:
    """Keep only the hashes from the most common release and compaction revision."""
    conditions = {
        name: (status.version, data.compact_revision)
        for name, status in statuses_of(views).items()
        if (data := by_member.get(name)) and data.hash is not None
    }
    if len(set(conditions.values())) <= 1:
        return by_member
    unhashed = by_member.map(lambda data: replace(data, hash=None))
    if any(data.is_behind for data in by_member.values()):
        return unhashed  # the revisions alone show which members differ
    ((usual, _),) = Counter(conditions.values()).most_common(1)
    kept = {name: by_member[name] for name in conditions if conditions[name] == usual}
    return HostResults({**unhashed, **kept, **by_member.errors})


def stays_behind(run: Run, views: Views, name: str) -> bool:
    """Return whether repeated statuses show that member ``name`` is missing writes.

    The member is queried before the others, because new writes would otherwise hide
    the gap. Their earlier statuses count too, since logins also add Raft entries.
    """
    others = statuses_of(views.without([name]))
    if not others:
        return False
    seen = [*others.values()]
    for _ in range(GAP_SAMPLES):
        own = statuses_of(query_members(run, [name], "status")).get(name)
        if not own:
            return False
        others = statuses_of(query_members(run, others, "status"))
        seen += others.values()
        if own.revision >= minimum_revision(own, *seen):
            return False
    return True


def find_skipped_writes(run: Run, views: Views) -> Reason | None:
    """Return a reason that names the members that have skipped writes, if any."""
    if not any(stays_behind(run, views, name) for name in minority_behind(views)):
        return None
    current = query_members(run, list(views), queries="health status")
    views = HostResults({**current, **current.errors, **views.errors})
    data = _query_all(run, views)
    result = compare(without_incomparable_hashes(views, data.by_member), data.revision)
    return Reason(result.reason, DIFFERS_HINT) if result.bad else None


def require_same_data(run: Run, views: Views) -> None:
    """Raise ``Unhealthy`` if the members hold different data.

    The check is skipped while the members run different releases, because before 3.4.33
    and 3.5.14 etcd's hash also covers deleted keys.
    """
    if len({status.version for status in statuses_of(views).values()}) > 1:
        return
    revision, by_member = collect(run, views)
    result = compare(by_member, revision)
    if result.bad:
        raise Unhealthy(result.reason, hint=DIFFERS_HINT)
