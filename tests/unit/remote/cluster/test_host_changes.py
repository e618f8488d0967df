"""Tests for when the initial-cluster-token is reused and when one is generated."""

import re

import pytest

from etcdops.remote.cluster import host_changes
from etcdops.remote.hosts.facts import HostFacts
from tests.support.builders.cluster_state import (
    TOKEN,
    config,
    cut_short,
    fresh,
    identity,
    prepared,
    serving,
    three,
)

OLD = "etcd-cluster-20200101T000000Z-ffffffff"


def conf(token: str, state: str = "new") -> dict[str, str]:
    return {"ETCD_INITIAL_CLUSTER_TOKEN": token, "ETCD_INITIAL_CLUSTER_STATE": state}


# Each case is the host facts and the token that must be reused.
KEPT: dict[str, tuple[dict[str, HostFacts], str]] = {
    "running": (three(serving), TOKEN),
    "all stopped": (
        three(lambda name: cut_short(name, identity=identity(name))),
        TOKEN,
    ),
    "prepared, never started": (three(prepared), TOKEN),
    "one prepared": (three(fresh, prepared("etcd03")), TOKEN),
    "cut short, some with data": (three(prepared, cut_short("etcd02")), TOKEN),
    "started members count more than prepared ones": (
        three(lambda name: prepared(name, conf=conf(OLD)), cut_short("etcd03")),
        TOKEN,
    ),
    "one host was emptied and prepared by a run in between": (
        three(serving, prepared("etcd01", conf=conf(OLD))),
        TOKEN,
    ),
    "a token that the user chose, once members started with it": (
        three(lambda name: cut_short(name, conf=conf("mine"))),
        "mine",
    ),
}


@pytest.mark.parametrize(("facts", "kept"), KEPT.values(), ids=KEPT.keys())
def test_existing_token_is_reused(facts: dict[str, HostFacts], kept: str) -> None:
    assert host_changes.find_token(config(), facts) == kept


NEW: dict[str, dict[str, HostFacts]] = {
    "new hosts": three(fresh),
    "prepared for a cluster of another name": three(
        lambda name: prepared(name, conf=conf("other-2026"))
    ),
    "prepared by somebody else": three(
        lambda name: prepared(name, conf=conf("etcd-cluster"))
    ),
    "left from a cluster that had formed, its data moved away": three(
        lambda name: prepared(name, conf=conf(TOKEN, "existing"))
    ),
    "data without etcd.conf, which is refused elsewhere": three(
        lambda name: cut_short(name, conf={})
    ),
    "etcd.conf without a token": three(
        lambda name: prepared(name, conf={"ETCD_NAME": name})
    ),
}


@pytest.mark.parametrize("facts", NEW.values(), ids=NEW.keys())
def test_new_token_is_generated_if_none_can_be_reused(
    facts: dict[str, HostFacts],
) -> None:
    made = host_changes.find_token(config(), facts)
    assert re.fullmatch(r"etcd-cluster-\d{8}T\d{6}Z-[0-9a-f]{8}", made)
    assert made != host_changes.find_token(config(), facts)
