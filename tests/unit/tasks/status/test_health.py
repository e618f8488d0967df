from __future__ import annotations

from pathlib import Path

import pytest

from etcdops.errors import HostError, OpsError, Reason
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.why_unhealthy import IN_OLD_CLUSTER
from etcdops.host_results import HostResults
from etcdops.output.terminal import TerminalInfo
from etcdops.remote.runs.run import Run
from etcdops.tasks.status import health
from tests.unit.build import config, view


def test_unreachable_host_does_not_hide_the_advice_for_another_member(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    views = HostResults(
        {
            "etcd01": view(),
            "etcd02": View(healthy=False, error=IN_OLD_CLUSTER),
            "etcd03": HostError("no route to host", host="etcd03"),
        }
    )
    monkeypatch.setattr(health, "query_members", lambda *_, **__: views)
    run = Run(Path("config.yaml"))
    run.config = config()
    with pytest.raises(OpsError) as raised:
        health.health(run)
    assert raised.value.exit_code == HostError.exit_code
    table, warnings = capsys.readouterr()
    assert IN_OLD_CLUSTER in table
    assert "inv " not in table
    assert warnings == f"warning: etcd02: {IN_OLD_CLUSTER}; inv add-member etcd02\n"


def test_unreachable_host_does_not_hide_the_advice_for_the_cluster(
    capsys: pytest.CaptureFixture[str],
) -> None:
    views = HostResults({"etcd01": view(), "etcd02": HostError("down", host="etcd02")})
    reasons = [
        Reason("these hosts are empty", "`inv restore latest`"),
        Reason("it is down", "check its address", host="etcd02"),
    ]
    health.warn_about_other_members(Run(Path("config.yaml")), views, reasons)
    warnings = capsys.readouterr().err
    assert warnings == "warning: these hosts are empty; inv restore latest\n"


@pytest.mark.parametrize("is_reachable", [True, False])
def test_terminal_shows_each_long_cause_once(monkeypatch, capsys, is_reachable):
    """With an unreachable host, the final error omits causes that have no hint."""
    without_hint, ssh_error = 70 * "x", 70 * "y"
    views = HostResults(
        {
            "etcd01": View(healthy=False, error=without_hint),
            "etcd02": View(healthy=False, error=IN_OLD_CLUSTER),
            "etcd03": view() if is_reachable else HostError(ssh_error, host="etcd03"),
        }
    )
    monkeypatch.setattr(health, "query_members", lambda *_, **__: views)
    monkeypatch.setattr(TerminalInfo, "of", lambda _: TerminalInfo(80))
    run = Run(Path("config.yaml"))
    run.config = config()
    with pytest.raises(OpsError) as raised:
        health.health(run)
    run.ui.error(raised.value)
    screen = " ".join("".join(capsys.readouterr()).split())
    assert screen.count(without_hint) == screen.count(IN_OLD_CLUSTER) == 1
    assert screen.count(ssh_error) == (0 if is_reachable else 1)
