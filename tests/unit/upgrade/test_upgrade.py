"""An upgrade that was interrupted near its end, and refusals between two steps."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops.answers import Answers
from etcdops.cluster import compare_data, health_gate
from etcdops.errors import OpsError, Refused, Unhealthy
from etcdops.etcd.etcdctl_output import View
from etcdops.etcd.upgrade_path import VersionStep
from etcdops.hosts.facts import HostFacts, UnitFact, gather
from etcdops.runs.run import Run
from etcdops.upgrade import upgrade
from etcdops.upgrade.rolling_upgrade import RollingUpgrade
from tests.unit.build import (
    NAMES,
    VERSION,
    config,
    fresh,
    path,
    serving,
    status,
    three,
    view,
)
from tests.unit.fleet import Answering, FakeFleet, run_of

DOWN = serving(
    "etcd02",
    unit=UnitFact(),
    running={},
    executable="",
    listeners=(),
    view=View(),
    paths={"/opt/etcd/current": path("link", target=VERSION)},
)


@pytest.fixture
def again(monkeypatch: pytest.MonkeyPatch) -> Any:
    def run_again(
        facts: Mapping[str, HostFacts], views: Mapping[str, View]
    ) -> list[str]:
        """What is done, in order."""
        done: list[str] = []
        now = [0.0]
        sleep = lambda seconds: now.__setitem__(0, now[0] + seconds)  # noqa: E731
        monkeypatch.setattr(
            health_gate, "time", SimpleNamespace(monotonic=lambda: now[0], sleep=sleep)
        )
        monkeypatch.setattr(
            compare_data, "check_same", lambda run, views: done.append("compared")
        )
        monkeypatch.setattr(
            upgrade,
            "write_version",
            lambda run, version: done.append(f"config.yaml: {version}"),
        )
        fleet = FakeFleet()
        monkeypatch.setattr(
            fleet,
            "_result",
            lambda work, name: (facts if work is gather else views)[name],
        )
        run = Run(Path("config.yaml"), command="inv upgrade --to=X", _fleet=fleet)
        run.config = config("3.5.35")
        upgrade.upgrade(run, VERSION, plan=False)
        return done

    return run_again


WELL = {name: view(name) for name in NAMES}


def test_data_is_compared_before_the_version_is_written_to_config_yaml(
    again: Any,
) -> None:
    assert again(three(serving), WELL) == ["compared", f"config.yaml: {VERSION}"]


def test_member_that_is_down_with_the_new_release_is_an_error(again: Any) -> None:
    with pytest.raises(
        Unhealthy, match=f"^etcd02 is down, with etcd {VERSION} installed$"
    ) as caught:
        again(three(serving, DOWN), WELL)
    assert caught.value.hint.startswith("on that host: systemctl start etcd")
    assert caught.value.hint.endswith("then inv upgrade --to=X")


def test_member_that_is_not_healthy_is_an_error(again: Any) -> None:
    with pytest.raises(Unhealthy, match="etcd02: etcd does not answer"):
        again(three(serving), {**WELL, "etcd02": View()})


@pytest.mark.parametrize(
    ("in_config", "installed", "release"),
    [
        ("3.6.14", ["3.6.14", "3.6.14"], VERSION),
        # somebody has written it, and deploy has named inv upgrade
        ("3.7.1", ["3.6.14", "3.6.14"], "3.7.1"),
        ("3.6.16", ["3.6.16", "3.6.14"], "3.6.16"),
        (VERSION, ["3.6.14"], VERSION),
        (VERSION, [VERSION], ""),
        ("3.6.14", [], VERSION),  # no host answers: the next step says that
    ],
)
def test_the_release_if_none_is_named(
    in_config: str, installed: list[str], release: str
) -> None:
    facts = {
        f"etcd0{number}": SimpleNamespace(installed_version=version)
        for number, version in enumerate(installed)
    }
    run = run_of(Answering(facts))  # type: ignore[arg-type]
    run.config = config(in_config)
    assert upgrade._next_release(run) == release


@pytest.mark.parametrize(("at", "code"), [(0, 3), (1, 1)])
def test_refusal_at_a_later_step_says_which_release_all_members_run(
    monkeypatch: pytest.MonkeyPatch, at: int, code: int
) -> None:
    steps = [VersionStep("3.5.35", "3.6.16"), VersionStep("3.6.16", "3.7.3")]

    def carry_out(self: RollingUpgrade) -> None:
        if self.step == steps[at]:
            raise Refused(
                "no member was changed",
                reasons=[Refused("unknown flag", host="etcd01")],
                hint="mend it",
            )

    monkeypatch.setattr(RollingUpgrade, "carry_out", carry_out)
    monkeypatch.setattr(upgrade, "_cancel_downgrade", lambda run, target: None)
    monkeypatch.setattr(upgrade, "edit_version", lambda *known: None)
    run = Run(Path("config.yaml"))
    run.config = config("3.5.35")
    with pytest.raises(OpsError) as caught:
        upgrade._change(run, three(serving), "3.7.3", steps, plan=False)
    assert caught.value.exit_code == code
    if at:
        assert (
            caught.value.message
            == "all members run 3.6.16 now, and the next step was refused: etcd01:"
            " unknown flag"
        )
        assert caught.value.hint == "mend it"


@pytest.mark.parametrize("plan", [True, False])
def test_plan_is_one_json_document(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], plan: bool
) -> None:
    monkeypatch.setattr(
        RollingUpgrade,
        "changes",
        lambda self, facts: {"etcd01": ["/opt/etcd/3.6.16/  (new)"], "etcd02": []},
    )
    run = Run(Path("config.yaml"), dry_run=not plan, json=True)
    run.config = config("3.5.35")
    monkeypatch.setattr(upgrade, "edit_version", lambda *known: None)
    steps = [VersionStep("3.5.35", "3.6.16")]
    upgrade._change(run, three(serving), "3.6.16", steps, plan=plan)
    document = json.loads(capsys.readouterr().out)
    assert [hop["to"] for hop in document["hops"]] == ["3.6.16"]
    restart = "etcd01  systemctl restart etcd  (etcd 3.5.35 -> 3.6.16)"
    edit = "here  config.yaml: cluster.version 3.6.16"
    assert document.get("plan") == (
        None if plan else ["etcd01  /opt/etcd/3.6.16/  (new)", restart, edit]
    )


def test_every_release_on_the_way_is_named(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(RollingUpgrade, "carry_out", lambda self: None)
    monkeypatch.setattr(RollingUpgrade, "changes", lambda self, facts: {})
    monkeypatch.setattr(upgrade, "_cancel_downgrade", lambda run, target: None)
    monkeypatch.setattr(upgrade, "edit_version", lambda *known: None)
    run = Run(Path("config.yaml"))
    run.config = config("3.5.35")
    steps = [VersionStep("3.5.35", "3.6.16"), VersionStep("3.6.16", "3.7.3")]
    upgrade._change(run, three(serving), "3.7.3", steps, plan=False)
    way = "etcd 3.5.35 -> 3.6.16 -> 3.7.3 on 3 members, in "
    assert capsys.readouterr().out.startswith(way)


def test_an_upgrade_that_has_begun_is_finished_or_taken_back(again: Any) -> None:
    """A restore with a backup from before it would lose writes."""
    ahead = serving("etcd01", executable="/opt/etcd/3.7.3/etcd")
    with pytest.raises(Refused, match=r"some members run 3\.7\.3 already") as caught:
        again(three(serving, ahead), WELL)
    assert caught.value.hint == "inv upgrade --to=3.7.3, or inv downgrade"


def test_without_a_cluster_there_is_nothing_to_upgrade(again: Any) -> None:
    installed = {"/opt/etcd/current": path("link", target=VERSION)}
    facts = {name: fresh(name, paths=installed) for name in NAMES}
    with pytest.raises(Refused, match="there is no cluster here yet") as caught:
        again(facts, {})
    assert caught.value.hint == "inv deploy creates one"


def test_a_member_without_a_release_is_refused(again: Any) -> None:
    facts = three(serving, replace(DOWN, paths={}))
    with pytest.raises(Refused) as caught:
        again(facts, {name: view(name) for name in NAMES})
    assert [str(reason) for reason in caught.value.reasons] == [
        "etcd02: /opt/etcd/current is missing"
    ]


def test_an_enabled_downgrade_is_cancelled_in_the_plan_too(
    capsys: pytest.CaptureFixture[str],
) -> None:
    on_its_way = {
        name: view(name, status=status(name, downgrade="3.5.0")) for name in NAMES
    }
    assert upgrade._downgrade_to_cancel(Answers(on_its_way), "3.6.16") == "3.5.0"
    assert upgrade._downgrade_to_cancel(Answers(on_its_way), "3.5.30") == ""
    run = Run(Path("config.yaml"), dry_run=True)
    run.config = config()
    enabled = three(serving, serving(view=on_its_way["etcd01"]))
    upgrade._change(run, enabled, "3.6.16", [], plan=False)
    upgrade._change(run, three(serving), "3.6.16", [], plan=False)
    assert capsys.readouterr().out.splitlines() == [
        "cancel the downgrade to 3.5.0",
        "nothing to do",
    ]
