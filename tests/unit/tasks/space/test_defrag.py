"""The order of defragmentations and health checks."""

from types import SimpleNamespace

import pytest

from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.quorum_and_leader import Views
from etcdops.host_results import HostResults
from etcdops.tasks.space import defrag
from tests.support.builders.cluster_state import NAMES, status, view
from tests.support.builders.runs import build_run
from tests.support.fakes.fleet import FakeFleet

HEALTHY: Views = HostResults(
    {name: view(name, status=status(name, leader="etcd01")) for name in NAMES}
)
ONE_DOWN: Views = HostResults({**HEALTHY, "etcd02": View(healthy=False)})
FOLLOWERS = "gate, etcd02, sync, gate, etcd03, sync, gate, transfer"
CASES = {  # the views after the transfer, whether etcdctl finishes, the events
    "usual": (HEALTHY, True, f"{FOLLOWERS}, etcd01, sync, gate"),
    "a member fails": (ONE_DOWN, True, f"{FOLLOWERS}, gate, etcd01, sync, gate"),
    "timeout": (HEALTHY, False, f"{FOLLOWERS}, etcd01, gate, sync, gate"),
}


@pytest.mark.parametrize(("views", "finishes", "expected"), CASES.values(), ids=CASES)
def test_each_member_is_defragmented_right_after_a_health_check(
    monkeypatch: pytest.MonkeyPatch, views: Views, finishes: bool, expected: str
) -> None:
    events: list[str] = []

    def record(event: str, result: object = None) -> object:
        events.append(event)
        return result

    monkeypatch.setattr(defrag, "_wait_healthy", lambda *_: record("gate", HEALTHY))
    monkeypatch.setattr(
        defrag.leader, "hand_over", lambda *_: record("transfer", views)
    )
    monkeypatch.setattr(
        defrag,
        "_defragment",
        lambda host, _: record(host.name, finishes or host.name != "etcd01"),
    )
    fleet = FakeFleet(
        lambda name: SimpleNamespace(name=name, run=lambda _: record("sync"))
    )
    defrag._defragment_in_turn(build_run(fleet=fleet), NAMES)
    assert ", ".join(events) == expected
