"""Tests for members whose address is a DNS name."""

from pathlib import Path

import pytest

from etcdops.config.load import parse_config
from etcdops.remote.hosts.preflight.cross_host import wrong_dns_names
from etcdops.remote.hosts.preflight.host import incomplete_move
from tests.support.builders.cluster_state import address, config, serving

CONFIG = parse_config(
    "cluster: {name: c, version: 3.6.14}\nmembers: [{name: etcd01, address:"
    " One.example}, {name: etcd02, address: 192.0.2.12}]\n",
    Path("config.yaml"),
)


def test_member_advertises_its_name_and_listens_on_all_addresses() -> None:
    one, two = CONFIG.members
    assert (one.peer_endpoint.url("https"), one.peer_listener("https")) == (
        "https://one.example:2380",
        "https://0.0.0.0:2380",
    )
    assert (one.client_endpoint.url("https"), one.client_listeners(["https"])) == (
        "https://one.example:2379",
        ["https://0.0.0.0:2379"],
    )
    assert two.peer_listener("https") == "https://192.0.2.12:2380"


@pytest.mark.parametrize(
    ("on_first", "on_second", "said"),
    [
        ("127.0.1.1", address("etcd01"), []),
        ("", address("etcd01"), ["cannot resolve one.example, the address of etcd01"]),
        ("127.0.1.1", "", ["cannot resolve one.example, the address of etcd01"]),
        (
            "127.0.1.1",
            "192.0.2.99",
            [
                (
                    "one.example resolves to 192.0.2.99 here, but etcd01 does not have"
                    " that address"
                )
            ],
        ),
    ],
)
def test_name_that_does_not_resolve_to_its_host_is_refused(
    on_first: str, on_second: str, said: list[str]
) -> None:
    facts = {
        name: serving(
            name,
            resolved={"one.example": frozenset(answer.split())},
            addresses=frozenset({address(name)}),
        )
        for name, answer in (("etcd01", on_first), ("etcd02", on_second))
    }
    assert [reason.message for reason in wrong_dns_names(CONFIG, facts)] == said


def test_a_host_keeps_its_address_when_the_member_gets_a_name() -> None:
    old = config().member("etcd01")
    for new, refused in (("one.example", False), ("192.0.2.99", True)):
        member = old.model_copy(update={"address": new})
        assert (
            bool([*incomplete_move(config(), old, member, serving("etcd01"))])
            is refused
        )
