"""etcdops/etcd_state against real releases: a log leads to what etcd itself holds, and
etcd serves the snapshot that is written of it."""

from __future__ import annotations

from pathlib import Path

import pytest

from etcdops.etcd_state.snapshots import save
from tests.hosts import NEW, OLD, PATCH
from tests.lab.random_requests import Etcd, RandomClient, record
from tests.lab.releases import unpack
from tests.unit.states import repeated, state_in, whole


def compare(programs: Path, work: Path, seed: int, count: int) -> None:
    etcd = Etcd(programs, work / "old")
    with etcd.running():
        middle, end = record(etcd, seed, count)
        keys = etcd.all_keys()
    with state_in(end) as expected:
        assert expected.revision > count // 2
        with repeated(etcd.log(), middle, work) as state:
            assert whole(state) == whole(expected)
        with repeated(etcd.log(), None, work) as state:
            assert whole(state) == whole(expected)
            save(state, work / "saved.db")

        new = Etcd(programs, work / "new")
        new.restore(work / "saved.db")
        with new.running():
            assert new.log_in("root")
            assert new.all_keys() == keys
            leases = new.ask("lease/leases", {}).get("leases", [])
            assert len(leases) == len(expected.leases)
            RandomClient(new, seed).send(count // 2)
            new.save(work / "later.db")
    with (
        repeated(new.log(), work / "saved.db", work) as state,
        state_in(work / "later.db") as later,
    ):
        assert whole(state) == whole(later)


@pytest.mark.slow
@pytest.mark.parametrize("version", ["3.4.23", OLD, PATCH, NEW])
def test_random_requests(tmp_path: Path, version: str) -> None:
    compare(unpack(version, tmp_path / "release"), tmp_path, seed=2, count=250)
