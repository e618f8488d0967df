"""The steps that replace a cluster's data, on fake hosts."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock, patch

import pytest

from etcdops.errors import HostError, HostsFailed, OpsError
from etcdops.host_results import HostResults
from etcdops.recovery.snapshots.snapshot import Snapshot
from etcdops.remote.runs.run import Run
from etcdops.tasks.restore import host_steps, swap_data
from etcdops.tasks.restore.old_cluster import OldCluster
from etcdops.tasks.restore.swap_data import DataSwap
from tests.unit import snapshots
from tests.unit.build import NAMES, config, serving, status, three, view
from tests.unit.snapshots import info
from tests.unit.tasks.restore.failing_hosts import Fleet

ID = "20261128T160450Z-0badcafe"


@pytest.fixture
def calls(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Return the list that records the actions on the hosts, in order."""
    calls: list[str] = []
    monkeypatch.setattr(
        host_steps, "step", lambda host, name, *_: calls.append(f"{name} {host.name}")
    )
    return calls


@pytest.fixture
def swap(calls: list[str], monkeypatch: pytest.MonkeyPatch) -> DataSwap:
    """Return a swap whose new cluster starts healthy and has a new ID."""
    new = HostResults(
        {name: view(name, status=status(name, cluster_id=0xC2)) for name in NAMES}
    )

    def start_members(
        run: Run, verbs: Mapping[str, str], with_data: Sequence[str], size: int
    ) -> None:
        calls.append(f"start {','.join(verbs)}")

    ui: Any = SimpleNamespace(
        step=lambda text: None, line=lambda text: None, warn=lambda text: None
    )
    run = Run(Path("config.yaml"), ui)
    run.config = config()
    run._fleet = Fleet()  # type: ignore[assignment]
    monkeypatch.setattr(Run, "reconnect", lambda run: None)
    monkeypatch.setattr(swap_data, "start_members", start_members)
    monkeypatch.setattr(swap_data, "wait_for_quorum", lambda run, names: new)
    monkeypatch.setattr(swap_data.health_gate, "wait_healthy", lambda run, poll: new)
    monkeypatch.setattr(
        swap_data.compare_data, "query_member_data", lambda *_: SimpleNamespace(hash=1)
    )
    monkeypatch.setattr(swap_data, "check_restored_data", lambda *_, **__: None)
    monkeypatch.setattr(swap_data.host_changes, "push", lambda *_: calls.append("push"))
    monkeypatch.setattr(
        swap_data.host_changes, "record_joined", lambda *_: calls.append("record")
    )
    snapshot = Snapshot("a", Path("a.db"), info(), None)
    return DataSwap(run, OldCluster(three(serving)), snapshot, ID, "token", 5, {})


def on_each(step: str, *names: str) -> list[str]:
    return [f"{step} {name}" for name in names or NAMES]


def test_leader_is_stopped_last_and_the_new_cluster_recorded(
    swap: DataSwap, calls: list[str]
) -> None:
    swap.start_new_cluster()
    assert calls == [
        *on_each("halt", "etcd02", "etcd03", "etcd01"),
        *on_each("swap"),
        "push",
        *on_each("release"),
        f"start {','.join(NAMES)}",
        "record",
    ]


def test_old_data_is_put_back_if_the_new_cluster_fails(
    swap: DataSwap, calls: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object) -> None:
        raise HostsFailed([HostError("disk is full", host="etcd02")])

    monkeypatch.setattr(swap_data.host_changes, "push", fail)
    with pytest.raises(HostsFailed) as caught:
        swap.start_new_cluster()
    assert calls[-4:] == [
        *on_each("undo"),
        f"start {','.join(sorted(NAMES, key=lambda name: name == 'etcd01'))}",
    ]
    assert (
        caught.value.hint == "the old data is back, and the old cluster (c1) is serving"
    )


def test_rollback_timeout_depends_on_the_old_data_size(
    swap: DataSwap, monkeypatch: pytest.MonkeyPatch
) -> None:
    sizes = []
    monkeypatch.setattr(
        swap_data, "start_members", lambda *words: sizes.append(words[-1])
    )
    old = three(
        lambda name: serving(
            name, view=view(name, status=status(name, db_size=8 << 30))
        )
    )
    replace(swap, old=OldCluster(old))._roll_back()
    assert sizes == [8 << 30]


def test_members_that_still_run_in_the_old_cluster_are_an_error(swap: DataSwap) -> None:
    old = three(
        lambda name: serving(
            name, view=view(name, status=status(name, cluster_id=0xC2))
        )
    )
    with pytest.raises(
        OpsError,
        match=r"nothing was restored: the members are still running in the old cluster"
        r" \(c2\)",
    ):
        replace(swap, old=OldCluster(old)).start_new_cluster()


def test_every_host_is_sealed_before_the_first_commit(
    swap: DataSwap, calls: list[str]
) -> None:
    with patch("etcdops.tasks.restore.swap_data.start_timeline"):
        swap.commit(None, "restore")
    assert calls == [*on_each("seal"), *on_each("commit")]


def test_first_revision_uses_the_hosts_clocks(swap: DataSwap) -> None:
    """The time is the restored cluster's first revision; the local clock is wrong."""
    swap.run.config = config(tls=False)
    for name in NAMES:
        swap.run._clock.record_offset(name, 7200.0)
    new = DataSwap.plan(swap.run, swap.old, swap.snapshot)
    ahead = new.revision / 1_000_000 - time.time()
    assert 7190 < ahead < 7201


def test_newest_revision_comes_from_a_backup_or_stopped_member(
    swap: DataSwap, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        host_steps,
        "stored_revision",
        lambda host, size: size + {"etcd02": 90}.get(host.name, 0),
    )
    stored = [
        snapshots.manifest(cluster=name, revision=revision)
        for name, revision in (("etcd-cluster", 70), ("b", 99))
    ]
    assert swap_data.newest_revision(swap.run, stored, {}) == 70
    assert swap_data.newest_revision(swap.run, stored, swap.old.facts) == 90


def test_restore_command_has_the_member_and_revision_flags(swap: DataSwap) -> None:
    urls = ",".join(
        f"etcd0{number}=https://192.0.2.1{number}:2380" for number in (1, 2, 3)
    )
    assert swap._restore_command("etcd02") == [
        "/opt/etcd/3.6.16/etcdutl",
        "--name=etcd02",
        f"--initial-cluster={urls}",
        "--initial-cluster-token=token",
        "--initial-advertise-peer-urls=https://192.0.2.12:2380",
        "--bump-revision=5",
        "--mark-compacted",
    ]


def test_timeline_is_recorded_between_the_seals_and_the_commits(
    swap: DataSwap, monkeypatch: pytest.MonkeyPatch
) -> None:
    done: list[object] = []
    monkeypatch.setattr(
        host_steps, "step", lambda host, *args: done.append((host.name, *args))
    )
    swap_data.set_old_data_aside(swap.run, ID, ["etcd02"], lambda: done.append("hook"))
    assert done == [("etcd02", "seal", ID), "hook", ("etcd02", "commit", ID)]
    done.clear()
    swap_data.roll_back_data(swap.run, ID)
    assert done == [(name, "undo", ID) for name in NAMES]


@pytest.mark.parametrize("bump", [0, 5])
def test_restored_data_is_compared_with_the_manifest(
    swap: DataSwap, monkeypatch: pytest.MonkeyPatch, bump: int
) -> None:
    manifest = snapshots.manifest()
    swap = replace(swap, bump=bump, snapshot=replace(swap.snapshot, manifest=manifest))
    checks = Mock()
    monkeypatch.setattr(swap_data.health_gate, "wait_healthy", checks.health)
    monkeypatch.setattr(swap_data, "check_restored_data", checks.data)
    monkeypatch.setattr(
        swap_data.compare_data,
        "query_member_data",
        lambda host, *args: SimpleNamespace(hash=(host.name, *args)),
    )
    monkeypatch.setattr(swap.run.ui, "warn", checks.warn)
    swap.start_new_cluster()
    checks.warn.assert_not_called()
    (run,), options = checks.health.call_args
    assert run.names == [*NAMES]
    assert options == {"poll": swap_data.health_gate.query_ignoring_alarms}
    (by_member, *expected), options = checks.data.call_args
    assert (expected, options) == ([manifest, swap.revision], {"bumped": bump > 0})
    assert [data.hash for data in by_member.values()] == [
        (name, swap.revision, swap.snapshot.info.size) for name in NAMES
    ]


def test_newest_revision_is_zero_without_any_data(swap: DataSwap) -> None:
    assert swap_data.newest_revision(swap.run, [], {}) == 0
