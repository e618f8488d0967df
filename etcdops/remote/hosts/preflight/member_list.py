"""Where the members that the cluster knows differ from those of config.yaml."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from urllib.parse import urlsplit

from etcdops.config.settings import Config
from etcdops.config.types import HostPort
from etcdops.errors import Refused
from etcdops.formats.etcd.cluster_health import MIN_BUMPED_REVISION, finish_learner_hint
from etcdops.formats.etcd.etcdctl_output import ClusterMember, url_address
from etcdops.formats.etcd.quorum_and_leader import quorum
from etcdops.remote.hosts.facts import Facts, HostFacts
from etcdops.remote.hosts.preflight.host import (
    start_over_hint,
)


def hosts_in_old_cluster(facts: Facts) -> list[str]:
    """The hosts that still have the data from before a restore or recovery, because
    they were away then.

    Only these two give a cluster such high revisions, and both give it a new token,
    which has the time. While one is under way, nobody knows which data will stay.
    """
    if any(fact.view.restore.unfinished for fact in facts.values()):
        return []
    times = {
        name: token_time(fact.token)
        for name, fact in facts.items()
        if fact.has_data and fact.identity
    }
    newest = max(times.values(), default="")
    was_restored = any(
        fact.view.status and fact.view.status.revision >= MIN_BUMPED_REVISION
        for name, fact in facts.items()
        if times.get(name) == newest
    )
    return [name for name, time in times.items() if was_restored and time < newest]


def token_time(token: str) -> str:
    """When etcdops has made a token, such as 20261222T013001Z; '' if it did not."""
    match = re.search(r"-(\d{8}T\d{6}Z)-[0-9a-f]+$", token)
    return match[1] if match else ""


def hosts_in_cluster(config: Config, facts: Facts) -> list[HostFacts]:
    """The hosts of this cluster.

    Other reasons cover a host of another cluster, or with a foreign etcd.
    """
    return [
        fact
        for fact in facts.values()
        if fact.identity.get("cluster", config.cluster.name) == config.cluster.name
        and not fact.runs_foreign_etcd
    ]


def live_members(config: Config, facts: Facts) -> tuple[ClusterMember, ...] | None:
    """The member list, from any member that has a quorum, even if an alarm is
    raised."""
    stale_hosts = hosts_in_old_cluster(facts)
    for fact in hosts_in_cluster(config, facts):
        if fact.name not in stale_hosts and fact.view.has_quorum and fact.view.members:
            return fact.view.members
    return None


def members_differ_from_config(config: Config, facts: Facts) -> Iterator[Refused]:
    live = live_members(config, facts)
    if live is None:
        yield from _initial_members_differ(config, facts)
        return
    addresses = {member.name: str(member.peer_endpoint) for member in config.members}
    known = set(hosts_in_old_cluster(facts))
    for listed in live:
        # the one that config.yaml has at this address
        configured_name = next(
            (name for name in addresses if addresses[name] in listed.peer_addresses), ""
        )
        known |= {listed.name, configured_name}
        name = listed.name or configured_name
        if name in addresses:
            if name != configured_name:
                yield _address_mismatch_error(config, name, listed)
        # else renamed in config.yaml: what its own host says is enough
        elif not (
            configured_name in facts
            and facts[configured_name].identity.get("name") == name
        ):
            yield _not_in_config_error(config, listed)
    for name in config.names:
        if name not in known:
            yield Refused(
                "is in config.yaml, but not a member of the running cluster",
                host=name,
                hint=(
                    f"to add it: `inv add-member {name}`; or remove it from config.yaml"
                ),
                kind="not-a-member",
            )


def at_unknown_addresses(
    config: Config, members: Iterable[ClusterMember]
) -> Iterator[Refused]:
    """A new member gets its list of peers from config.yaml, and etcd does not start it
    if one of the ``members`` is missing there."""
    addresses = {str(member.peer_endpoint) for member in config.members}
    for listed in members:
        if addresses.intersection(listed.peer_addresses):
            continue
        if listed.name in config.names:
            yield _address_mismatch_error(config, listed.name, listed)
        else:
            yield _not_in_config_error(config, listed)


def _address_mismatch_error(
    config: Config, name: str, listed: ClusterMember
) -> Refused:
    member = config.member(name)
    hint = (
        "put the old one back into config.yaml; or, to change it in the cluster:"
        f" `inv move-member {name} --address={member.address}`"
    )
    if listed.has_default_peer_url:
        hint = (
            "it was probably restored by hand; to recreate the cluster from this"
            f" member's data, in place of that of any other: `inv restore {name}`"
        )
    return Refused(
        f"its address is {', '.join(listed.peer_urls)} in the running cluster, but"
        f" {member.peer_endpoint} in config.yaml",
        host=name,
        hint=hint,
        kind="other-address",
    )


def _not_in_config_error(config: Config, listed: ClusterMember) -> Refused:
    add = "add it to config.yaml"
    if not listed.is_voter:
        command = (
            finish_learner_hint(config.names, listed)
            if listed.name
            else "`inv add-member NAME ADDRESS`"
        )
        add = f"to finish adding it: {command}"
    return Refused(
        f"member {listed.name or 'without a name'} ({', '.join(listed.peer_urls)}) is"
        " in the running cluster, but not in config.yaml",
        hint=(
            f"{add}; or, to remove it for good, and with it one copy of the data:"
            f" `inv remove-member {listed.name_or_id}`"
        ),
        kind="not-in-config",
    )


def _initial_members_differ(config: Config, facts: Facts) -> Iterator[Refused]:
    """The cluster is down, and when it starts, it looks for other members than
    config.yaml has."""
    hint = new_addresses_hint(config, facts)
    revert_hint = (
        "put the old members back into config.yaml and start the cluster;"
        " change them while it runs"
    )
    wanted = {f"{member.name}={member.peer_endpoint}" for member in config.members}
    for fact in hosts_in_cluster(config, facts):
        known = {f"{name}={url_address(url)}" for name, url in fact.initial_members}
        if fact.has_data and known and known != wanted:
            shown = ", ".join(sorted(known ^ wanted))
            yield fact.refused(
                f"has data of a cluster with other members than config.yaml ({shown})",
                hint or "; ".join(filter(None, [revert_hint, start_over_hint(fact)])),
                kind="other-initial-members",
            )


def too_many_have_moved(config: Config, facts: Facts) -> bool:
    """Whether hosts have new addresses, and `inv move-member` cannot tell the cluster,
    because none comes up.

    A member that starts at a new address still finds those that have not moved. With
    them it must be a quorum.
    """
    if not any(fact.has_moved for fact in facts.values()):
        return False
    stayed = sum(fact.has_data and not fact.has_moved for fact in facts.values())
    return stayed + 1 < quorum(expected_member_count(config, facts))


def new_addresses_hint(config: Config, facts: Facts) -> str:
    """How to start a cluster that is down and whose hosts have new addresses; '' if
    none has."""
    if too_many_have_moved(config, facts):
        return (
            "the hosts have new addresses; to recreate the cluster from the newest"
            " data on them, with a short outage: `inv recover`"
        )
    steps = [
        f"`inv move-member {name} --address={config.member(name).address}`"
        for name, fact in facts.items()
        if fact.has_moved
    ]
    stopped = [
        name
        for name, fact in facts.items()
        if fact.has_data and not (fact.has_moved or fact.is_running)
    ]
    if steps and stopped:
        steps.insert(0, f"on {', '.join(stopped)}: `systemctl start --no-block etcd`")
    return "; then ".join(steps)


def expected_member_count(config: Config, facts: Facts) -> int:
    """How many members the cluster has.

    Lost ones may have been taken out of config.yaml already.
    """
    known = (len(fact.initial_members) for fact in facts.values())
    return max([len(config.members), *known])


def known_members(facts: HostFacts) -> tuple[ClusterMember, ...]:
    """The members that this host knows: what its etcd answers, or else what is in
    etcd.conf.

    etcd.conf has no client URLs of the others. They are assumed to use the same scheme
    and port as this one.
    """
    if facts.view.members or not facts.has_data:
        return facts.view.members or ()
    own = urlsplit(facts.conf.get("ETCD_ADVERTISE_CLIENT_URLS", "").partition(",")[0])
    return tuple(
        ClusterMember(
            0,
            name,
            (url,),
            (HostPort.of(url)._replace(port=own.port or 0).url(own.scheme),),
            learner=False,
        )
        for name, url in facts.initial_members
    )


def members_not_in_config(config: Config, facts: Facts) -> dict[str, ClusterMember]:
    """The members, by name, that have started and that config.yaml does not have."""
    known = (member for fact in facts.values() for member in known_members(fact))
    return {
        listed.name: listed
        for listed in known
        if listed.started and listed.name not in config.names
    }


def member_address_mismatches(config: Config, facts: Facts) -> Iterator[Refused]:
    """config.yaml has another host for a member than the cluster has, and that one
    would go on with the old data.

    If a host only got a new address, it has the member's data, and the old address in
    etcd.conf. Hosts that were away while a member changed its host still know the old
    one, so at least half of the hosts must contradict config.yaml.
    """
    for member in config.members:
        valid_addresses = {str(member.peer_endpoint)}
        own = facts.get(member.name)
        if own and own.has_data:
            urls = own.conf.get("ETCD_INITIAL_ADVERTISE_PEER_URLS", "").split(",")
            valid_addresses.update(map(url_address, urls))
        known = [
            set(listed.peer_addresses)
            for fact in facts.values()
            for listed in known_members(fact)
            if listed.name == member.name and listed.peer_addresses
            if not _runs_on(own, listed)
        ]
        others = [addresses for addresses in known if not addresses & valid_addresses]
        if others and 2 * len(others) >= len(known):
            yield Refused(
                f"its address is {', '.join(sorted(others[0]))} in the cluster, but"
                f" {member.peer_endpoint} in config.yaml, and it would go on there with the"
                " old data",
                host=member.name,
                hint=(
                    "use the newest config.yaml, or write that address into it; if that"
                    " host is lost for good, take the member out of config.yaml, or"
                    " give the new host another name"
                ),
                kind="other-address",
            )


def _runs_on(facts: HostFacts | None, listed: ClusterMember) -> bool:
    """Whether this host runs that member, whatever its peer URL says: a restore by hand
    leaves http://localhost:2380 there."""
    status = facts.view.status if facts else None
    return status is not None and status.member_id == listed.id
