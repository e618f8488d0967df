"""Checks for member data that is lost, damaged, or from a different cluster."""

from collections.abc import Collection, Iterator

from etcdops import paths
from etcdops.config.settings import Config
from etcdops.errors import Refused
from etcdops.formats.etcd.cluster_health import cluster_id_mismatch
from etcdops.formats.etcd.quorum_and_leader import has_quorum, quorum
from etcdops.formats.etcd.runtime import OLD_HOSTS
from etcdops.formats.etcd.why_down import LOST_WAL, STATUS_HINT, disk_problem
from etcdops.formats.etcd.why_unhealthy import (
    IN_OLD_CLUSTER,
    why_unhealthy,
)
from etcdops.remote.hosts.facts import Facts, HostFacts, views_of
from etcdops.remote.hosts.preflight.host import (
    MOVE_DATA_HINT,
    data_of_unknown_origin,
    member_mismatch,
)
from etcdops.remote.hosts.preflight.member_list import (
    expected_member_count,
    hosts_in_cluster,
    hosts_in_old_cluster,
    live_members,
    new_addresses_hint,
    token_time,
    too_many_have_moved,
)
from etcdops.remote.hosts.preflight.restart_safety import moved_dir_hint
from etcdops.remote.hosts.preflight.split_brain import separate_clusters

CHOOSE_CLUSTER_HINT = f"to choose which one to keep, see {OLD_HOSTS}"


def data_of_other_cluster(config: Config, facts: Facts) -> Iterator[Refused]:
    """Refuse if data is missing, is from another cluster, or predates a restore."""
    stale_hosts = hosts_in_old_cluster(facts)
    yield from still_in_old_cluster(facts)
    tokens = {}
    for name, fact in facts.items():
        if name in stale_hosts:
            continue
        if reasons := (
            [*member_mismatch(config, fact)]
            or [*data_missing(fact)]
            or [*data_of_unknown_origin(config, fact)]
        ):
            yield from reasons
        elif fact.has_data:
            tokens[name] = fact.token
    if stopped := [*newer_cluster_is_stopped({name: facts[name] for name in tokens})]:
        yield from stopped
    elif len(set(tokens.values())) > 1:
        shown = ", ".join(f"{name}: {token}" for name, token in tokens.items())
        yield Refused(
            f"the hosts hold data from different clusters ({shown})",
            hint=(
                "on the hosts with the wrong data: `systemctl stop etcd`; then,"
                f" {MOVE_DATA_HINT}"
            ),
            kind="data-of-different-clusters",
        )
    if not stale_hosts:
        yield from members_in_different_clusters(facts)


def _creation_times(facts: Facts) -> dict[str, str]:
    """Return when the cluster of each member's data was created, or '' if unknown."""
    return {
        name: token_time(fact.token)
        for name, fact in facts.items()
        if fact.has_data and not fact.runtime.is_adopted
    }


def newer_cluster_is_stopped(facts: Facts) -> Iterator[Refused]:
    """Refuse if the serving cluster is older than the data of a stopped member."""
    times = _creation_times(facts)
    serving = [name for name in times if facts[name].view.has_quorum]
    newest = [name for name in times if times[name] == max(times.values())]
    if serving and not any(facts[name].is_running for name in newest):
        yield Refused(
            "the hosts hold data from different clusters: the older one is serving on"
            f" {', '.join(serving)}, and the newer one is stopped on"
            f" {', '.join(newest)}",
            hint=CHOOSE_CLUSTER_HINT,
            kind="data-of-different-clusters",
        )


def starts_second_cluster(facts: Facts, names: Collection[str]) -> Iterator[Refused]:
    """Refuse to start members that could serve next to a different cluster."""
    times = _creation_times(facts)
    serving = {time for name, time in times.items() if facts[name].view.has_quorum}
    starting = {name: time for name, time in times.items() if name in names}
    others = [name for name, time in starting.items() if time not in serving]
    if others and len({*serving, *starting.values()}) > 1:
        yield Refused(
            f"starting {', '.join(others)} could make two clusters serve, because the"
            " hosts hold data from different clusters",
            hint=CHOOSE_CLUSTER_HINT,
            kind="data-of-different-clusters",
        )


def data_missing(fact: HostFacts) -> Iterator[Refused]:
    """Refuse if a member that has joined is missing its data or its WAL.

    etcd may still be running.
    """
    if fact.wal_path and (
        fact.data == "files" or (fact.identity and fact.data == "unfinished")
    ):
        yield fact.refused(
            f"its write-ahead log in {fact.wal_path} is missing",
            STATUS_HINT,
            kind="wal-missing",
        )
    elif fact.view.has_lost_wal:
        yield fact.refused(LOST_WAL, STATUS_HINT, kind="wal-missing")
    elif fact.view.needs_new_data:
        message = "part of its data is lost, and it must not start with the rest"
        yield fact.refused(message, STATUS_HINT, kind="data-gone")
    elif fact.identity and fact.data in {"", "unfinished"}:
        is_moved = fact.conf.get("ETCD_DATA_DIR", paths.DATA_DIR) != paths.DATA_DIR
        yield fact.refused(
            f"was a member, but {paths.DATA_DIR} is empty or not mounted",
            moved_dir_hint("data-dir") if is_moved else STATUS_HINT,
            kind="data-gone",
        )


def disk_failure(fact: HostFacts) -> Iterator[Refused]:
    """Refuse to put a new member on the failed disk that stopped the old member."""
    if fact.view.service and (problem := disk_problem(fact.view.service)):
        yield fact.refused(problem.message, STATUS_HINT, kind="disk-failed")


def still_in_old_cluster(facts: Facts) -> Iterator[Refused]:
    """Refuse hosts that missed a restore or `inv recover` and have since returned.

    Together they could serve the old data alongside the new cluster.
    """
    for name in hosts_in_old_cluster(facts):
        yield facts[name].refused(
            IN_OLD_CLUSTER,
            "to stop it, set its data aside and join it to the new cluster:"
            f" `inv add-member {name}`; to keep the older one instead: {OLD_HOSTS}",
            kind="older-cluster",
        )


def members_in_different_clusters(facts: Facts) -> Iterator[Refused]:
    """Refuse if the members are running in different clusters.

    This can happen if some of them were down during `inv recover`.
    """
    if known := [*still_in_old_cluster(facts)] or [*separate_clusters(facts)]:
        yield from known
    elif shown := cluster_id_mismatch(views_of(facts)):
        yield Refused(
            f"the members run in different clusters ({shown})",
            hint=CHOOSE_CLUSTER_HINT,
            kind="different-clusters",
        )


def member_lost_its_data(config: Config, facts: Facts) -> Iterator[Refused]:
    """Refuse a host that has no data although its member may have joined before.

    A member that starts empty under its old ID votes without the writes that it had
    acknowledged, so those writes can be lost. The host's identity.json may have been
    lost with the disk, so this check relies on the other members.
    """
    live = live_members(config, facts)
    joined = [fact.name for fact in hosts_in_cluster(config, facts) if fact.identity]
    for name, fact in facts.items():
        if fact.has_data or fact.identity or fact.is_running:
            continue
        address = str(config.member(name).peer_endpoint)
        if any(
            member.started and (member.name == name or address in member.peer_addresses)
            for member in live or ()
        ):
            yield fact.refused(
                "is a member of the running cluster, but has no data: it was probably"
                " lost with the disk or the host",
                f"do not start it without its data; {STATUS_HINT}",
                kind="data-lost",
            )
        elif live is None and joined:
            yield fact.refused(
                "has no data, and the cluster is down, so it is unknown whether this"
                f" host was a member like {', '.join(joined)}",
                STATUS_HINT,
                kind="data-maybe-lost",
            )


def most_data_is_damaged(config: Config, facts: Facts) -> Iterator[Refused]:
    """Refuse if too few members have intact data to form a quorum."""
    views = views_of(facts)
    total = expected_member_count(config, facts)
    intact = total - sum(view.is_missing_data for view in views.values())
    if not has_quorum(views) and intact < quorum(total):
        for name, fact in facts.items():
            reason = why_unhealthy(name, views) if fact.view.is_damaged else None
            if reason:
                yield fact.refused(reason.message, STATUS_HINT, kind="data-damaged")


def empty_hosts(config: Config, facts: Facts) -> list[str]:
    """Return the empty hosts of a stopped cluster that can start without them.

    An empty host has no data and no running etcd. The result is empty unless the
    cluster is down and a quorum of members has intact data.

    It is also empty if the hosts have different tokens. An empty host might then belong
    to a cluster created by `inv recover`, and the others to the old cluster, which must
    not serve again.
    """
    members = sum(
        fact.may_serve and not fact.view.is_damaged for fact in facts.values()
    )
    tokens = {fact.token for fact in facts.values() if fact.token}
    serves = any(fact.view.has_quorum for fact in facts.values())
    needed = quorum(expected_member_count(config, facts))
    if serves or len(tokens) > 1 or members < needed:
        return []
    return [
        name
        for name, fact in facts.items()
        if not fact.is_running
        and not (fact.data or fact.misplaced_data or fact.view.restore.unfinished)
    ]


def quorum_unreachable(
    config: Config, facts: Facts, name: str, voters: int
) -> Iterator[Refused]:
    """Refuse if ``name`` and the running members are not a quorum of ``voters``.

    A member whose host has a new address does not count. Its etcd cannot listen, so
    systemd keeps restarting it and it intermittently appears to be running.
    """
    others = [fact for other, fact in facts.items() if other != name]
    running = sum(fact.is_running and not fact.has_moved for fact in others) + 1
    if running >= quorum(voters):
        return
    hint = (
        "start the others first; if most of them are permanently lost or also have new"
        f" addresses: put the new addresses in {config.path.name}; then, losing any"
        " writes that only the lost members had: `inv recover`"
    )
    if too_many_have_moved(config, facts):
        hint = new_addresses_hint(config, facts)
    yield Refused(
        f"even with {name}, only {running} of {voters} members would be running, but a"
        f" quorum needs {quorum(voters)}",
        hint=hint,
        kind="stays-without-quorum",
    )
