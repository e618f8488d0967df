"""Tests for a stale config.yaml, in which members are missing or have old addresses."""

import pytest

from etcdops.remote.hosts.facts import HostFacts
from etcdops.remote.hosts.preflight import member_list
from tests.support.builders.cluster_state import (
    NAMES,
    TOKEN,
    address,
    client_url,
    config,
    cut_short,
    fresh,
    member,
    peer_url,
    serving,
    view,
)

NEW = "192.0.2.99"


def down(name: str, own: str = "", **others: str) -> HostFacts:
    """Return facts for a stopped member.

    ``own`` overrides its own address, and ``others`` overrides the addresses in its
    initial cluster.
    """
    urls = {peer: peer_url(peer, host=others.get(peer, "")) for peer in NAMES}
    conf = {
        "ETCD_INITIAL_CLUSTER_TOKEN": TOKEN,
        "ETCD_INITIAL_CLUSTER": ",".join(f"{peer}={url}" for peer, url in urls.items()),
        "ETCD_INITIAL_ADVERTISE_PEER_URLS": peer_url(name, host=own),
        "ETCD_ADVERTISE_CLIENT_URLS": client_url(name, host=own),
    }
    return cut_short(name, conf=conf)


def running(name: str, **others: str) -> HostFacts:
    """Return facts for a running member; ``others`` overrides member addresses."""
    urls = {peer: (peer_url(peer, host=others.get(peer, "")),) for peer in NAMES}
    members = tuple(member(peer, peer_urls=urls[peer]) for peer in NAMES)
    return serving(name, view=view(name, members=members))


CASES = {
    "nothing has changed": ([down("etcd01"), down("etcd02"), down("etcd03")], []),
    "new hosts": ([fresh("etcd01"), fresh("etcd02"), fresh("etcd03")], []),
    "replaced, and the cluster runs": (
        [running("etcd01", etcd02=NEW), fresh("etcd02"), fresh("etcd03")],
        ["etcd02"],
    ),
    "replaced, and the cluster is down": (
        [down("etcd01", etcd02=NEW), fresh("etcd02"), fresh("etcd03")],
        ["etcd02"],
    ),
    "the replaced host is back with its data": (
        [down("etcd01", etcd02=NEW), down("etcd02")],
        ["etcd02"],
    ),
    "the host of config.yaml does not answer": (
        [down("etcd01", etcd02=NEW)],
        ["etcd02"],
    ),
    "the host itself has a new address": (
        [down("etcd01", etcd02=NEW), down("etcd02", NEW, etcd02=NEW)],
        [],
    ),
    "one host was away when etcd02 moved": (
        [down("etcd01", etcd02=NEW), down("etcd02"), down("etcd03")],
        [],
    ),
}


@pytest.mark.parametrize(("facts", "names"), CASES.values(), ids=CASES)
def test_member_at_a_different_address_is_reported(
    facts: list[HostFacts], names: list[str]
) -> None:
    reasons = list(
        member_list.member_address_mismatches(
            config(), {fact.name: fact for fact in facts}
        )
    )
    assert [reason.host for reason in reasons] == names
    for reason in reasons:
        assert reason.message.startswith(
            f"its address is {NEW}:2480 in the cluster, but {address('etcd02')}:2480 in"
        )


@pytest.mark.parametrize(("make", "port"), [(down, 2379), (running, 2579)])
def test_members_missing_from_the_config_are_found(
    make: type[HostFacts], port: int
) -> None:
    """etcd.conf has no client URLs of other members, so its own port is assumed."""
    members = member_list.members_not_in_config(
        config(members=NAMES[:2]), {"etcd01": make("etcd01")}
    )  # type: ignore[call-arg]
    assert {name: member.client_urls for name, member in members.items()} == {
        "etcd03": (f"https://192.0.2.13:{port}",)
    }
