"""Tests for the order in which members start."""

from types import SimpleNamespace

import pytest

from etcdops.remote.cluster import service, start_order
from tests.support.builders.cluster_state import NAMES, config
from tests.support.fakes.fleet import FakeFleet, run_of


def test_no_member_starts_with_the_setting_of_a_killed_upgrade(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    done: list[str] = []

    fleet = FakeFleet(
        lambda name: SimpleNamespace(
            name=name, run=lambda script, word: done.append(word)
        )
    )
    run = run_of(fleet)
    monkeypatch.setattr(
        service.apply, "control_etcd", lambda host, verb, seconds: done.append(verb)
    )
    start_order.start_without_rollback(run, {"etcd02": "start"}, ["etcd02"])
    assert done[0] == "end"
    assert done[-1] == "start"


# Each case is the action per member, the members that have data, their addresses, and
# the members that are expected to start first, one at a time.
ONE_BY_ONE: dict[
    str, tuple[dict[str, str], tuple[str, ...], tuple[str, ...], list[str]]
] = {
    "a new cluster": (dict.fromkeys(NAMES, "start"), (), (), ["etcd01"]),
    "the one that all ask first, which has the lowest URL as a text": (
        dict.fromkeys(NAMES, "start"),
        (),
        ("192.0.2.9", "192.0.2.80", "192.0.2.8"),
        ["etcd02"],
    ),
    "a colon comes after a digit": (
        dict.fromkeys(NAMES, "start"),
        (),
        ("192.0.2.1", "192.0.2.10", "192.0.2.2"),
        ["etcd02"],
    ),
    "a cold start": (dict.fromkeys(NAMES, "start"), NAMES, (), [*NAMES]),
    "some never started": (
        dict.fromkeys(NAMES, "start"),
        ("etcd02",),
        (),
        ["etcd02", "etcd01"],
    ),
    "one of them": ({"etcd02": "start"}, (), (), []),
    "one with data": ({"etcd02": "start"}, ("etcd02",), (), []),
    "one is in its start already": (
        {"etcd01": "restart", "etcd02": "start", "etcd03": "start"},
        (),
        (),
        ["etcd02"],
    ),
    "nobody": ({}, NAMES, (), []),
}


@pytest.mark.parametrize(
    ("start", "with_data", "addresses", "expected"),
    ONE_BY_ONE.values(),
    ids=ONE_BY_ONE.keys(),
)
def test_which_members_start_one_by_one(
    start: dict[str, str],
    with_data: tuple[str, ...],
    addresses: tuple[str, ...],
    expected: list[str],
) -> None:
    members = [
        {"name": name, "address": address}
        for name, address in zip(NAMES, addresses, strict=False)
    ]
    assert (
        start_order.start_first(
            config(members=members) if members else config(), start, with_data
        )
        == expected
    )
