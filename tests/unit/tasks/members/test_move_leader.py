"""move-leader claims that there is no leader only if the members say so."""

import pytest

from etcdops.errors import HostError, Unhealthy
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.host_results import HostResults
from etcdops.tasks.members import move_leader
from tests.support.builders.cluster_state import status, view
from tests.support.builders.runs import build_run

SLOW = HostError("the host did not report whether it is locked")
SPLIT = status("etcd03", leader="etcd02")  # the others follow etcd01
STOPPED = View(error="etcd is not running")


@pytest.mark.parametrize(
    ("results", "headline"),
    [
        ([SLOW, SLOW, SLOW], "could not find the leader"),
        (
            [SLOW, view("etcd02"), view("etcd03", status=SPLIT)],
            "could not find the leader",
        ),
        ([STOPPED, STOPPED, STOPPED], "the cluster has no leader"),
    ],
)
def test_unreachable_leader_is_not_a_missing_leader(
    monkeypatch: pytest.MonkeyPatch, results: list[View | HostError], headline: str
) -> None:
    run = build_run()
    views = HostResults(dict(zip(run.config.names, results, strict=True)))
    monkeypatch.setattr(move_leader, "query_members", lambda run: views)
    with pytest.raises(Unhealthy) as raised:
        move_leader.move_leader(run, "")
    assert raised.value.headline == headline


def test_followers_name_a_leader_without_ssh(monkeypatch, capsys) -> None:
    followers = {name: view(name) for name in ("etcd02", "etcd03")}
    views = HostResults({"etcd01": SLOW, **followers})
    monkeypatch.setattr(move_leader, "query_members", lambda run: views)
    move_leader.move_leader(build_run(), "etcd01")
    assert "etcd01 is already the leader" in capsys.readouterr().out
