"""Tests for the order of a rolling restart and the checks that precede it."""

from pathlib import Path

import pytest

from etcdops.errors import Refused, Unhealthy
from etcdops.remote.cluster import rolling_restart
from etcdops.remote.runs.run import Run
from tests.support.builders.cluster_state import NAMES, config, status, view


@pytest.fixture
def run(monkeypatch: pytest.MonkeyPatch) -> Run:
    """A run for a healthy cluster whose leader is etcd02."""
    views = {name: view(name, status=status(name, leader="etcd02")) for name in NAMES}
    monkeypatch.setattr(
        rolling_restart.health_gate, "wait_healthy", lambda run, poll: views
    )
    monkeypatch.setattr(
        rolling_restart.compare_data, "require_same_data", lambda run, views: None
    )
    return Run(Path("config.yaml"))


def test_the_leader_restarts_last(run: Run) -> None:
    turns = [(name, [*rest]) for name, rest in rolling_restart.one_by_one(run, NAMES)]
    assert turns == [
        ("etcd01", ["etcd03", "etcd02"]),
        ("etcd03", ["etcd02"]),
        ("etcd02", []),
    ]


def test_headings_count_the_members(
    run: Run, capsys: pytest.CaptureFixture[str]
) -> None:
    for names in (NAMES, ["etcd03"]):
        for name, _ in rolling_restart.one_by_one(run, names):
            run.ui.step(f"Restart {name}")
        run.ui.step("Check")
    assert capsys.readouterr().err.splitlines() == [
        "==> (1 of 3) Restart etcd01",
        "==> (2 of 3) Restart etcd03",
        "==> (3 of 3) Restart etcd02",
        "==> Check",
        "==> Restart etcd03",
        "==> Check",
    ]


def test_headings_after_a_failure_have_no_count(
    run: Run, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(Unhealthy):
        for _ in rolling_restart.one_by_one(run, NAMES):
            raise Unhealthy("it did not come back")
    run.ui.step("Left to do")
    assert capsys.readouterr().err == "==> Left to do\n"


def test_health_is_not_checked_if_no_member_restarts(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rolling_restart.health_gate, "wait_healthy", pytest.fail)
    assert [*rolling_restart.one_by_one(run, [])] == []


def test_no_member_restarts_while_members_hold_different_data(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    def differ(*_: object) -> None:
        raise Unhealthy("etcd03 holds other data")

    monkeypatch.setattr(rolling_restart.compare_data, "require_same_data", differ)
    with pytest.raises(Unhealthy):
        next(rolling_restart.one_by_one(run, NAMES))


@pytest.mark.parametrize(
    ("command", "then"),
    [
        ("inv restart", "`inv start`"),
        ("inv reboot", "reboot both hosts, which starts it again"),
        ("inv rotate-ca", "run the same command again"),
    ],
)
def test_two_members_must_stop_together(
    run: Run, monkeypatch: pytest.MonkeyPatch, command: str, then: str
) -> None:
    run.command = command
    run.config = config()
    monkeypatch.setattr(
        rolling_restart.quorum_and_leader,
        "quorum_loss_reason",
        lambda names, views, name: "without it the cluster would stop",
    )
    with pytest.raises(Refused) as caught:
        rolling_restart.wait_until_safe(run, "etcd01")
    assert caught.value.hint.endswith(f"`inv stop`; then {then}")
