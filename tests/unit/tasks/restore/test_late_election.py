"""Starting a restored cluster whose election ends in the middle of a poll."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from etcdops.host_results import HostResults
from etcdops.tasks.restore import recover, swap_data
from etcdops.tasks.restore.swap_data import DataSwap
from tests.support.builders.cluster_state import (
    CLUSTER_ID,
    NAMES,
    number,
    serving,
    status,
    three,
    view,
)
from tests.support.builders.runs import build_run
from tests.support.fakes.fleet import FakeFleet, run_of

pytestmark = pytest.mark.usefixtures("no_dependents")

HEALTHY = {name: view(name) for name in NAMES}


@pytest.fixture(
    params=[None, status("etcd01", leader="")], ids=["no status", "no leader"]
)
def run(request, monkeypatch):
    """A run in which etcd01 is healthy for two polls before its status is complete."""
    early = {**HEALTHY, "etcd01": view("etcd01", status=request.param)}
    polls = map(HostResults, [early, early, HEALTHY])
    monkeypatch.setattr(swap_data, "query_members", Mock(side_effect=polls))
    monkeypatch.setattr(swap_data.health_gate, "POLL_INTERVAL", 0)
    for name in (
        "start_members",
        "start_without_rollback",
        "host_changes",
        "host_steps",
    ):
        monkeypatch.setattr(swap_data, name, Mock())
    monkeypatch.setattr(DataSwap, "_check", Mock())
    run = run_of(FakeFleet())
    run.ui = Mock()
    return run


def start_new_cluster(run, *, is_kubeadm):
    old = SimpleNamespace(running=[], facts=three(serving), is_kubeadm=is_kubeadm)
    DataSwap(run, old, Mock(), "id", "token", 0, {}).start_new_cluster()


def recorded_views():
    return dict(swap_data.host_changes.record_joined.call_args.args[2])


def test_restore_records_the_ids_of_every_member(run):
    start_new_cluster(run, is_kubeadm=False)
    assert recorded_views() == HEALTHY


def test_restore_records_the_ids_of_every_static_pod(run):
    start_new_cluster(run, is_kubeadm=True)
    assert [call.args[1:] for call in swap_data.host_steps.step.mock_calls[-3:]] == [
        ("record_cluster", f"{CLUSTER_ID:x}", f"{number(name):x}", "token")
        for name in NAMES
    ]


def test_resumed_recovery_records_the_ids_of_every_member(run, monkeypatch):
    for name in ("Repository", "start_timeline", "post_restore"):
        monkeypatch.setattr(recover, name, Mock())
    recover._keep_restored_data(build_run(), run, Mock(facts=three(serving)))
    assert recorded_views() == HEALTHY


def test_starting_the_old_cluster_does_not_wait_for_a_status(run):
    """With authentication, etcd may deny the status to a user who is not root."""
    swap_data.start_old_members(run, Mock(), NAMES)
    assert swap_data.query_members.call_count == 1
