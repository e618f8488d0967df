"""What each member holds at one revision, and whether all members hold the same.

etcd does not notice wrong data itself: a member with a flipped byte stays healthy, and
serves that byte.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass

from etcdops.errors import Reason, Unhealthy
from etcdops.formats.etcd.etcdctl_output import parse_hashkv
from etcdops.formats.etcd.quorum_and_leader import Views, quorum, statuses_of
from etcdops.host_results import HostResults
from etcdops.remote.cluster import health_gate
from etcdops.remote.cluster.query_members import query_members
from etcdops.remote.hosts.run_etcdctl import run_client
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import Host, timeout_for_size

DIFFERS_HINT = "change nothing yet; see docs/night.md#check-data"
SCRIPT = r"""
seconds=60
ask() { client --command-timeout=${seconds}s "$@" 2>/dev/null; }
revision=$(ask endpoint status --write-out=json | number revision)
[ -z "$revision" ] || seconds=$((seconds + $2)) # it answers, and now reads all its data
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
    """A member's newest revision; and, at the revision that was asked for, its number
    of keys and its hash.

    The hash covers all changes since ``compact_revision``. A value is ``None`` if the
    member did not give it, for example because the revision has been compacted.
    """

    revision: int | None = None
    keys: int | None = None
    hash: int | None = None
    compact_revision: int | None = None


DataByMember = HostResults[MemberData]


def query_member_data(host: Host, revision: int, size: int) -> MemberData:
    """Ask the member on ``host`` what it holds at ``revision``. ``size``: of its
    database.

    Works without a quorum.
    """
    extra = timeout_for_size(size)
    args = str(revision), str(extra)
    return parse(run_client(host, SCRIPT, *args, timeout=2 * (60 + extra)))


def parse(text: str) -> MemberData:
    """Read the output of ``SCRIPT``."""
    return from_fields(Report(text))


def from_fields(values: Mapping[str, str]) -> MemberData:
    """Read the fields ``revision``, ``keys`` and ``hash`` of a script's output."""
    hashed = parse_hashkv(values.get("hash", ""))
    return MemberData(
        revision=int(values["revision"]) if values.get("revision") else None,
        keys=int(values["keys"]) if values.get("keys") else None,
        hash=hashed.get("hash"),
        compact_revision=hashed.get("compact_revision"),
    )


@dataclass(frozen=True)
class Comparison:
    """``good`` members hold the same data and are a majority of all members; ``bad``
    ones hold something else.

    If no majority holds the same data, no member is ``good``, and all that gave a hash
    are ``bad``. ``silent`` members gave no hash.
    """

    revision: int
    good: tuple[str, ...] = ()
    bad: tuple[str, ...] = ()
    silent: tuple[str, ...] = ()

    @property
    def reason(self) -> str:
        """What is wrong, '' when every member holds the same."""
        if self.good and self.bad:
            verb = "holds" if len(self.bad) == 1 else "hold"
            return (
                f"{', '.join(self.bad)} {verb} other data than {', '.join(self.good)},"
                f" the majority, at revision {self.revision}"
            )
        if self.bad:
            return (
                f"{', '.join(self.bad)} hold different data at revision"
                f" {self.revision}, and no majority agrees"
            )
        if self.silent:
            return (
                f"{', '.join(self.silent)} gave no hash of its data at revision"
                f" {self.revision}"
            )
        return ""


def compare(by_member: DataByMember, revision: int) -> Comparison:
    hashes = {
        name: data.hash for name, data in by_member.items() if data.hash is not None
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
    """``compacted``: to which revisions the members that were asked are compacted."""

    revision: int
    by_member: DataByMember
    compacted: set[int | None]


def collect(run: Run, known: Views | None = None) -> tuple[int, DataByMember]:
    """Ask every member what it holds at the newest revision that all of them have;
    returns that revision as well.

    Hashes can be compared only if all members are compacted to the same revision. If
    one has been compacted further in the meantime, all are asked again. ``known``: what
    they have answered a moment ago.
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
    """What the members hold at the newest revision that is in all ``views``."""
    statuses = statuses_of(views)
    if not statuses:
        if not views:
            views.raise_errors()
        raise Unhealthy("no member reports its revision", hint="`inv status`")
    revision = min(status.revision for status in statuses.values())
    answers = run.fleet.try_all(
        lambda host: query_member_data(host, revision, statuses[host.name].db_size),
        statuses,
    )
    errors = views.errors | answers.errors
    by_member = HostResults(
        {
            name: errors.get(name) or answers.get(name, MemberData())
            for name in views.names
        }
    )
    compacted = {answer.compact_revision for answer in answers.values()}
    return DataAtRevision(revision, by_member, compacted)


def require_same_data(run: Run, views: Views) -> None:
    """``Unhealthy`` if members hold different data.

    Nothing is compared while the members run different releases: before 3.4.33 and
    3.5.14, etcd's hash covers deleted keys as well.
    """
    if len({status.version for status in statuses_of(views).values()}) > 1:
        return
    revision, by_member = collect(run, views)
    result = compare(by_member, revision)
    if result.bad:
        raise Unhealthy(result.reason, hint=DIFFERS_HINT)
