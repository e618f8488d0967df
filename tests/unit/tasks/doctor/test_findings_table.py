"""The order of doctor's and check's output, and the merging of their advice."""

import json
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops.errors import HostError, OpsError
from etcdops.host_results import HostResults
from etcdops.output.terminal import TerminalInfo
from etcdops.remote.runs.run import Run
from etcdops.tasks.doctor import findings_table
from etcdops.tasks.doctor.findings_table import RuleResult
from etcdops.tasks.doctor.rules.rule import Finding
from tests.support.builders.cluster_state import config

UPGRADE = "to fix it: `inv upgrade`"
RESULTS = [
    RuleResult("service", (Finding("error", "stopped", "etcd01", "`inv start`"),)),
    RuleResult("release", (Finding("warning", "bug", hint=UPGRADE),)),
    RuleResult("version", (Finding("note", "old", hint=UPGRADE),)),
    RuleResult("clock", (), "in sync"),
]


def report(
    monkeypatch: pytest.MonkeyPatch, *, as_json: bool = False, **failed: HostError
) -> OpsError:
    monkeypatch.setattr(findings_table, "apply", lambda *_: RESULTS)
    run = Run(Path("config.yaml"), json=as_json)
    run.config = config()
    cluster: Any = SimpleNamespace(hosts=HostResults(failed))
    with pytest.raises(OpsError) as raised:
        findings_table.report(run, {}, cluster, lambda *_: {})
    return raised.value


def test_problems_follow_the_other_results_and_advice_comes_last(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    error = report(monkeypatch)
    lines = [" ".join(line.split()) for line in capsys.readouterr().out.splitlines()]
    assert [line for line in lines if line.strip("-─")] == [
        "state check reason",
        "ok clock in sync",
        "note: version: old [1]",
        "error: service: etcd01: stopped [2]",
        "warning: release: bug [1]",
        "[1] to fix it: inv upgrade",
        "[2] run: inv start",
    ]
    assert error.message == "2 checks need attention: service, release"


def test_terminal_gets_findings_as_messages(monkeypatch, capsys):
    monkeypatch.setattr(TerminalInfo, "of", lambda _: TerminalInfo(80))
    report(monkeypatch)
    assert capsys.readouterr().out.splitlines()[3:9] == [
        " ok     clock  in sync",
        "",
        "note: version: old [1]",
        "error: service: etcd01: stopped [2]",
        "warning: release: bug [1]",
        "[1] to fix it:",
    ]


def test_hint_of_a_failed_host_is_left_to_the_final_error(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    error = report(monkeypatch, etcd01=HostError("stopped", hint="`inv start`"))
    assert "inv start" not in capsys.readouterr().out
    assert error.reasons[0].hint == "`inv start`"


def test_json_has_the_hint_in_every_finding(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    report(monkeypatch, as_json=True)
    findings = json.loads(capsys.readouterr().out)["findings"]
    assert [finding["do"] for finding in findings] == [
        "inv start",
        "to fix it: inv upgrade",
        "to fix it: inv upgrade",
    ]
