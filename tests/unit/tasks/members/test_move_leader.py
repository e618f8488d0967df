"""Which member move-leader chooses, and when it refuses or finds no leader."""

import pytest

from etcdops.errors import HostError, Refused, Unhealthy
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.host_results import HostResults
from etcdops.remote.runs.client_impact import ClientImpact
from etcdops.tasks.members import move_leader
from tests.support.builders.cluster_state import silent, status, view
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


@pytest.mark.parametrize(
    ("to", "target"), [("", "etcd01"), ("etcd03", "etcd03"), ("etcd02", "")]
)
def test_leadership_moves_to_the_target_unless_it_leads(etcd, capsys, to, target):
    etcd.deploy()
    etcd.leader = etcd["etcd02"].id
    capsys.readouterr()
    move_leader.move_leader(etcd.run(), to)
    assert etcd.leader == etcd[target or to].id
    assert bool(etcd.history) == bool(target)
    assert etcd.effects == ({ClientImpact.INTERRUPTION} if target else set())
    result = f"from etcd02 to {target} in" if target else "etcd02 is already the leader"
    assert result in capsys.readouterr().out


@pytest.mark.parametrize(
    ("leader", "sender"), [(view("etcd01"), "etcd01"), (SLOW, "etcd03")]
)
def test_dry_run_plans_the_most_current_voter_and_a_reachable_sender(
    monkeypatch, capsys, leader: View | HostError, sender: str
) -> None:
    behind = view("etcd02", status=status("etcd02", applied=4999))
    views = HostResults({"etcd01": leader, "etcd02": behind, "etcd03": view("etcd03")})
    monkeypatch.setattr(move_leader, "query_members", lambda run: views)
    move_leader.move_leader(build_run(dry_run=True), "")
    plan = f"{sender}  etcdctl move-leader: transfer leadership to etcd03\n"
    assert capsys.readouterr().out == plan


@pytest.mark.parametrize(
    ("target", "why"),
    [
        (SLOW, SLOW.message),
        (silent(), "not running"),
        (view("etcd03", status=status("etcd03", learner=True)), "still a learner"),
        (
            view("etcd03", healthy=False, status=status("etcd03", learner=True)),
            "learner",
        ),
    ],
)
def test_member_that_cannot_commit_is_refused(
    monkeypatch, target: View | HostError, why: str
) -> None:
    voters = {name: view(name) for name in ("etcd01", "etcd02")}
    views = HostResults({**voters, "etcd03": target})
    monkeypatch.setattr(move_leader, "query_members", lambda run: views)
    with pytest.raises(Refused, match=f"etcd03 cannot become .*{why}") as raised:
        move_leader.move_leader(build_run(), "etcd03")
    assert raised.value.kind == "cannot-lead"
