"""What a restore reports about unreachable hosts and omitted members."""

from __future__ import annotations

import pytest

from etcdops.errors import Unreachable
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.host_results import HostResults
from etcdops.remote.hosts.facts import HostFacts
from etcdops.tasks.restore.old_cluster import OldCluster, lost_hosts_hint
from tests.unit.build import (
    NAMES,
    address,
    config,
    fresh,
    serving,
    view,
)

ALONE = serving("etcd01", view=view("etcd01", healthy=False))


def without(*lost: str, rest: HostFacts) -> OldCluster:
    answers = {
        name: Unreachable("no answer", host=name) if name in lost else rest
        for name in NAMES
    }
    return OldCluster(HostResults(answers))


@pytest.mark.parametrize(
    ("old", "advice"),
    [
        # The lost hosts could serve the old data alongside the restored cluster.
        (without("etcd02", "etcd03", rest=ALONE), "inv recover"),
        (without("etcd03", rest=ALONE), "remove them from config.yaml"),
        (without(*NAMES, rest=ALONE), "remove them from config.yaml"),
        # recover would have nothing to recover.
        (without("etcd02", "etcd03", rest=fresh()), "remove them from config.yaml"),
        # This cluster has a quorum without the lost host.
        (without("etcd03", rest=serving()), "inv remove-member etcd03"),
    ],
)
def test_lost_hosts_hint_never_abandons_an_old_quorum(
    old: OldCluster, advice: str
) -> None:
    hint = lost_hosts_hint(config(), old)
    ways = {"inv recover", "remove them from config.yaml", "inv remove-member etcd03"}
    assert {way for way in ways if way in hint} == {advice}


def test_members_missing_from_config_yaml_are_listed() -> None:
    old = OldCluster(HostResults({"etcd01": serving()}))
    assert old.abandoned_members(config(members=("etcd01",))) == [
        f"{name} (https://{address(name)}:2380)" for name in NAMES[1:]
    ]


@pytest.mark.parametrize(
    ("host", "warns"),
    [(serving(view=View()), True), (serving(), False), (fresh(), False)],
    ids=["silent", "serving", "empty"],
)
def test_warns_of_newer_data_only_if_no_member_responds(host, warns):
    warning = without(rest=host).newer_data_warning(None)
    assert ("may be newer than this backup" in warning) is warns
