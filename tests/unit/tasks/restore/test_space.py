"""A restore or recovery refuses before it asks if a host has too little space."""

from dataclasses import replace
from typing import Any
from unittest.mock import Mock

import pytest

from etcdops import paths
from etcdops.formats.etcd.restore_state import RestoreState
from etcdops.formats.etcd.why_down import FREE_SPACE
from etcdops.formats.etcd_files.stored_data import StoredData
from etcdops.output import MIB
from etcdops.tasks.restore import restore_preflight
from etcdops.tasks.restore.old_cluster import OldCluster
from etcdops.tasks.restore.restore_preflight import (
    not_enough_space,
    not_enough_space_to_recover,
)
from tests.support.builders.cluster_state import (
    NAMES,
    ROOM,
    config,
    fresh,
    serving,
    silent,
    three,
)
from tests.support.fakes.fleet import FakeFleet, run_of


def cluster(free: int, **view: Any) -> OldCluster:
    space = {paths.DATA_DIR: free * MIB}
    facts = three(lambda name: serving(name, free_space=fresh(name).free_space | space))
    return OldCluster(
        facts.map(lambda fact: replace(fact, view=replace(fact.view, **view)))
    )


@pytest.mark.parametrize(
    ("free", "leftovers", "is_refused"),
    [(456, 0, False), (455, 0, True), (400, 56, False)],
)
def test_restore_needs_twice_the_snapshot_and_a_wal(free, leftovers, is_refused):
    run = Mock(config=config())
    run.fleet.on.return_value = StoredData((free + leftovers) * MIB)
    refused = [
        reason.host for reason in not_enough_space(run, cluster(free), 100 * MIB)
    ]
    assert refused == [*NAMES] * is_refused


def test_wal_needs_room_on_the_disk_of_its_own_member() -> None:
    full = serving("etcd03", free_space=ROOM | {"/mnt/wal3": MIB})
    old = OldCluster(three(serving, full))
    (refusal,) = not_enough_space(Mock(config=config()), old, MIB)
    assert (refusal.host, refusal.kind) == ("etcd03", "no-space")
    assert refusal.hint == FREE_SPACE
    assert refusal.message.startswith("1.0 MiB free for /mnt/wal3,")


def test_data_of_an_interrupted_restore_may_be_what_fills_the_disk() -> None:
    old = cluster(1, restore=RestoreState(swapped=("ID",)))
    assert not [*not_enough_space(Mock(config=config()), old, MIB)]


def test_recovery_needs_room_for_a_copy_of_each_survivor() -> None:
    stored = {name: StoredData(500 * MIB, 200 * MIB, MIB) for name in NAMES}
    stored["etcd02"] = StoredData(500 * MIB, 900 * MIB, 700 * MIB)
    old = replace(cluster(500), stored=stored)
    (refusal,) = not_enough_space_to_recover(Mock(config=config()), old)
    assert refusal.host == "etcd02"
    assert refusal.message == "500.0 MiB free for /var/lib/etcd, 1.8 GiB needed"


@pytest.mark.parametrize(("free", "refused"), [(456, []), (455, ["etcd03"])])
def test_only_a_disk_that_looks_too_full_is_searched_for_leftovers(
    monkeypatch: pytest.MonkeyPatch, free: int, refused: list[str]
) -> None:
    def read(host: Any) -> StoredData:
        return StoredData(MIB if host.name == "etcd03" else 456 * MIB)

    monkeypatch.setattr(restore_preflight, "read_stored_data", read)
    refusals = not_enough_space(run_of(FakeFleet()), cluster(free), 100 * MIB)
    assert [refusal.host for refusal in refusals] == refused


@pytest.mark.parametrize(
    ("free", "sizes", "refused"),
    [
        (456, (300, 100, 0), []),
        (455, (300, 100, 0), [*NAMES]),  # an unreadable database is not the smallest
        (256, (0, 0, 0), []),
    ],
)
def test_recovery_needs_room_for_the_smallest_database(free, sizes, refused) -> None:
    stored = {
        name: StoredData(free * MIB, database_size=size * MIB)
        for name, size in zip(NAMES, sizes, strict=True)
    }
    old = replace(cluster(free), stored=stored)
    refusals = not_enough_space_to_recover(Mock(config=config()), old)
    assert [refusal.host for refusal in refusals] == refused


def test_recovery_needs_no_room_for_a_copy_of_damaged_data() -> None:
    damaged = cluster(500, service=silent(failure="crc mismatch").service, status=None)
    old = replace(damaged, stored={"etcd02": StoredData(500 * MIB, 900 * MIB, MIB)})
    assert not [*not_enough_space_to_recover(Mock(config=config()), old)]
