"""Telling a split cluster from removed members and from unrelated clusters."""

from dataclasses import replace

from etcdops.formats.etcd.runtime import MANUAL_REJOIN
from etcdops.tasks.adopt.running_etcd import RunningMember
from etcdops.tasks.adopt.split_cluster import hosts_to_inspect, refusals, suspicion
from tests.support.builders.cluster_state import (
    NAMES,
    address,
    member,
    number,
    status,
    unstarted,
    view,
)
from tests.unit.tasks.adopt.found_etcd import running


def alone(name: str, **settings: str | None) -> RunningMember:
    own = status(name, cluster_id=number(name))
    return running(
        name, view=view("etcd01", status=own, members=(member(name),)), **settings
    )


def test_complete_cluster_is_not_suspected() -> None:
    aliases = ",".join(f"{name}=https://{name}.example:2380" for name in NAMES)
    members = [running(name, initial_cluster=aliases) for name in NAMES]
    assert suspicion(members) is None
    assert hosts_to_inspect(members) == [*refusals(members)] == []


def test_removed_hosts_cause_a_warning_and_are_not_contacted() -> None:
    members = [alone("etcd01")]
    assert address("etcd02") in suspicion(members).message
    assert hosts_to_inspect(members) == [*refusals(members)] == []


def test_member_that_rejects_peers_leads_to_the_other_hosts() -> None:
    members = [replace(alone("etcd01"), rejects_peers=True)]
    assert hosts_to_inspect(members) == [*map(address, NAMES[1:])]
    assert "cluster ID mismatch" in suspicion(members).message
    assert MANUAL_REJOIN in suspicion(members).hint


def test_member_that_rejects_peers_still_leads_to_the_listed_ones() -> None:
    members = [replace(running(), rejects_peers=True)]
    assert hosts_to_inspect(members) == [*map(address, NAMES[1:])]


def test_unstarted_member_that_runs_alone_is_a_split() -> None:
    listed = (unstarted("etcd01"), *map(member, NAMES[1:]))
    majority = [running(name, view=view(name, members=listed)) for name in NAMES[1:]]
    assert hosts_to_inspect(majority) == [address("etcd01")]
    (refusal,) = refusals([alone("etcd01", initial_cluster=None), *majority])
    assert "join etcd01 to etcd02, etcd03" in refusal.hint


def test_every_side_but_one_is_saved_before_it_joins() -> None:
    (refusal,) = refusals([*map(alone, NAMES)], user="admin")
    assert refusal.kind == "different-clusters"
    assert "--user=admin snapshot save /root/etcd-split.db`; to save" in refusal.hint
    assert refusal.hint.count("snapshot save") == 2
    assert "join etcd02, etcd03 to etcd01" in refusal.hint


def test_unrelated_clusters_are_not_a_split() -> None:
    assert not [*refusals([alone(name, initial_cluster=None) for name in NAMES])]


def test_snapshot_command_reads_the_certificates_inside_a_container() -> None:
    (refusal,) = refusals([replace(alone(name), manager="Docker") for name in NAMES])
    assert "--cacert=/proc/700/root/etc/" in refusal.hint


def test_initial_cluster_entry_without_a_name_is_ignored() -> None:
    assert suspicion([alone("etcd01", initial_cluster="https://old:2380")]) is None
