"""Choosing, planning and resuming upgrades, and refusals between their steps."""

import json
import re
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops.errors import OpsError, Refused, Unhealthy, UsageError
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.releases import LATEST_PATCHES, SUPPORTED_MINORS
from etcdops.formats.etcd.upgrade_path import VersionStep
from etcdops.host_results import HostResults
from etcdops.remote.cluster import compare_data, host_changes
from etcdops.remote.hosts.facts import HostFacts, UnitFact, read_facts
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step
from etcdops.tasks.upgrade import downgrade_state, upgrade
from etcdops.tasks.upgrade.rolling_upgrade import RollingUpgrade
from etcdops.tasks.upgrade.target_release import facts_with_release
from tests.support.builders.cluster_state import (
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
from tests.support.fakes.clock import FakeClock
from tests.support.fakes.fleet import FakeFleet, PresetFleet, run_of
from tests.support.releases import NEWEST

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
def again(monkeypatch: pytest.MonkeyPatch, clock: FakeClock) -> Any:
    def run_again(
        facts: Mapping[str, HostFacts], views: Mapping[str, View]
    ) -> list[str]:
        """Run the upgrade and return its actions, in order."""
        done: list[str] = []
        monkeypatch.setattr(
            compare_data,
            "require_same_data",
            lambda run, views: done.append("compared"),
        )
        monkeypatch.setattr(
            upgrade,
            "write_version",
            lambda run, now, version: Step(
                [], lambda: done.append(f"config.yaml: {version}")
            ),
        )
        fleet = FakeFleet()
        monkeypatch.setattr(
            fleet,
            "_result",
            lambda work, name: (facts if work is read_facts else views)[name],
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
    assert caught.value.hint.startswith("`inv start etcd02`")
    assert caught.value.hint.endswith("then `inv upgrade --to=X`")


def test_member_that_is_not_healthy_is_an_error(again: Any) -> None:
    with pytest.raises(Unhealthy, match="etcd02: etcd is not responding"):
        again(three(serving), {**WELL, "etcd02": View()})


@pytest.mark.parametrize(
    ("in_config", "installed", "release"),
    [
        ("3.6.14", ["3.6.14", "3.6.14"], VERSION),
        # The user has edited the version, and deploy has suggested `inv upgrade`.
        ("3.7.1", ["3.6.14", "3.6.14"], "3.7.1"),
        ("3.6.16", ["3.6.16", "3.6.14"], "3.6.16"),
        ("3.6.14", ["3.6.14", "3.6.9"], "3.6.14"),  # as text, 3.6.9 sorts last
        (VERSION, ["3.6.14"], VERSION),
        ("3.6.14", [], VERSION),  # no host responds; a later step fails
    ],
)
def test_default_target_is_the_configured_or_latest_patch(
    in_config: str, installed: list[str], release: str
) -> None:
    assert next_release(in_config, installed) == release


def test_default_target_also_suggests_later_minor_releases(capsys: Any) -> None:
    assert next_release("3.5.30", ["3.5.30"]) == LATEST_PATCHES["3.5"]
    named = re.findall(r"inv upgrade ([\d.]+)", capsys.readouterr().err)
    assert named == [*LATEST_PATCHES.values()][2:]


@pytest.mark.parametrize(
    ("running", "minors"),
    [
        (LATEST_PATCHES["3.5"], SUPPORTED_MINORS[2:]),
        ("3.6.99", SUPPORTED_MINORS[3:]),
        (NEWEST, ()),
    ],
)
def test_latest_patch_error_suggests_only_newer_minors(
    running: str, minors: tuple[str, ...]
) -> None:
    with pytest.raises(
        UsageError, match=f"knows of no .* release after {running}"
    ) as caught:
        next_release(running, [running])
    assert re.findall(r"\d[\d.]+", caught.value.hint) == [
        LATEST_PATCHES[one] for one in minors
    ]


def next_release(in_config: str, installed: list[str]) -> str:
    facts = {
        f"etcd0{number}": SimpleNamespace(installed_version=version)
        for number, version in enumerate(installed)
    }
    run = run_of(PresetFleet(facts))  # type: ignore[arg-type]
    run.config = config(in_config)
    return upgrade._next_release(run)


TWO_STEPS = [VersionStep("3.5.35", "3.6.16"), VersionStep("3.6.16", "3.7.3")]


@pytest.fixture
def planning(monkeypatch: pytest.MonkeyPatch) -> Run:
    """Return a run on a cluster that was deployed with 3.5.35 and without TLS."""
    monkeypatch.setattr(upgrade, "edit_version", lambda *known: None)
    monkeypatch.setattr(RollingUpgrade, "check_start", lambda self: None)
    monkeypatch.setattr(host_changes, "fetch_archives", lambda *known: {})
    monkeypatch.setattr(host_changes, "test_config", lambda *known: None)
    run = Run(Path("config.yaml"))
    settings = {"experimental-compaction-batch-limit": 500}
    run.config = config("3.5.35", tls=False, settings=settings)
    return run


def deployed(run: Run) -> Mapping[str, HostFacts]:
    plain = {"ETCD_LISTEN_CLIENT_URLS": "http://127.0.0.1:2379"}
    hosts = three(lambda name: serving(name, running=plain, has_user=True))
    return facts_with_release(run, hosts)


@pytest.mark.parametrize(("at", "code"), [(0, 3), (1, 1)])
def test_refusal_at_a_later_step_reports_the_current_release(
    monkeypatch: pytest.MonkeyPatch, planning: Run, at: int, code: int
) -> None:
    def refuse() -> None:
        raise Refused(
            "no member was changed",
            reasons=[Refused("unknown flag", host="etcd01", kind="config-rejected")],
            hint="mend it",
            kind="summary",
        )

    monkeypatch.setattr(
        RollingUpgrade,
        "steps",
        lambda self: [Step([], refuse)] if self.step == TWO_STEPS[at] else [],
    )
    with pytest.raises(OpsError) as caught:
        upgrade._change_release(
            planning, deployed(planning), "3.7.3", TWO_STEPS, plan=False
        )
    assert caught.value.exit_code == code
    if at:
        assert (
            caught.value.message
            == "all members now run 3.6.16, but the next step was refused: etcd01:"
            " unknown flag"
        )
        assert caught.value.hint == "mend it"


def test_plan_lists_the_steps_without_host_changes(
    planning: Run, capsys: pytest.CaptureFixture[str]
) -> None:
    """A renamed setting is mentioned in only one step."""
    planning.json = True
    upgrade._change_release(planning, three(serving), "3.7.3", TWO_STEPS, plan=True)
    document = json.loads(capsys.readouterr().out)
    assert [*document] == ["hops"]
    first, second = document["hops"]
    assert (first["to"], second["to"]) == ("3.6.16", "3.7.3")
    assert "becomes compaction-batch-limit" in " ".join(first["notes"])
    assert "compaction-batch-limit" not in " ".join(second["notes"])


def test_dry_run_has_the_changes_of_every_step(
    planning: Run, capsys: pytest.CaptureFixture[str]
) -> None:
    planning.json = planning.dry_run = True
    upgrade._change_release(
        planning, deployed(planning), "3.7.3", TWO_STEPS, plan=False
    )
    document = json.loads(capsys.readouterr().out)
    assert [hop["to"] for hop in document["hops"]] == ["3.6.16", "3.7.3"]
    lines = [line for line in document["plan"] if line.startswith(("etcd02", "here"))]
    assert "to start a new WAL" in lines.pop(1)
    assert lines[1] == "etcd02  /opt/etcd/current -> 3.6.16  (pointed to 3.5.35)"
    assert "(compaction-batch-limit 500, " in lines[2]
    assert lines[5:] == [
        "etcd02  systemctl restart etcd  (etcd 3.5.35 -> 3.6.16)",
        "here  config.yaml: cluster.version 3.6.16",
        "etcd02  /opt/etcd/3.7.3/  (new)",
        "here  inv backup",
        ("etcd02  systemctl restart etcd  (to start a new WAL, if it has an old one)"),
        "etcd02  /opt/etcd/current -> 3.7.3  (pointed to 3.6.16)",
        "etcd02  /etc/etcd/etcd.conf  (changed)",
        "etcd02  /etc/systemd/system/etcd.service  (changed)",
        "etcd02  systemctl daemon-reload  (units changed)",
        "etcd02  systemctl restart etcd  (etcd 3.6.16 -> 3.7.3)",
        "here  config.yaml: cluster.version 3.7.3",
    ]


def test_dry_run_checks_the_archive_of_every_step(
    monkeypatch: pytest.MonkeyPatch, planning: Run
) -> None:
    wanted: list[str] = []
    monkeypatch.setattr(
        host_changes,
        "fetch_archives",
        lambda run, facts, changes: wanted.append(run.config.cluster.version),
    )
    planning.dry_run = True
    upgrade._change_release(
        planning, deployed(planning), "3.7.3", TWO_STEPS, plan=False
    )
    assert wanted == ["3.6.16", "3.7.3"]


def test_summary_lists_every_intermediate_release(
    monkeypatch: pytest.MonkeyPatch, planning: Run, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(RollingUpgrade, "steps", lambda self: [])
    upgrade._change_release(
        planning, deployed(planning), "3.7.3", TWO_STEPS, plan=False
    )
    way = "etcd 3.5.35 -> 3.6.16 -> 3.7.3 on 3 members, in "
    assert capsys.readouterr().out.startswith(way)


def test_started_upgrade_must_be_finished_or_reverted(again: Any) -> None:
    """Restoring a backup from before the upgrade would lose writes."""
    ahead = serving("etcd01", executable="/opt/etcd/3.7.3/etcd")
    with pytest.raises(Refused, match=r"some members already run 3\.7\.3") as caught:
        again(three(serving, ahead), WELL)
    assert caught.value.hint == "`inv upgrade --to=3.7.3`; or `inv downgrade`"


def test_upgrade_is_refused_without_a_cluster(again: Any) -> None:
    installed = {"/opt/etcd/current": path("link", target=VERSION)}
    facts = {name: fresh(name, paths=installed) for name in NAMES}
    with pytest.raises(Refused, match="there is no cluster here yet") as caught:
        again(facts, {})
    assert caught.value.hint == "to create one: `inv deploy`"


def test_a_member_without_a_release_is_refused(again: Any) -> None:
    facts = three(serving, replace(DOWN, paths={}))
    with pytest.raises(Refused) as caught:
        again(facts, {name: view(name) for name in NAMES})
    assert [str(reason) for reason in caught.value.reasons] == [
        "etcd02: /opt/etcd/current is missing"
    ]


def test_dry_run_shows_that_an_enabled_downgrade_is_canceled(
    capsys: pytest.CaptureFixture[str],
) -> None:
    on_its_way = {
        name: view(name, status=status(name, downgrade="3.5.0")) for name in NAMES
    }
    assert (
        downgrade_state.conflicting_downgrade(HostResults(on_its_way), "3.6.16")
        == "3.5.0"
    )
    assert (
        downgrade_state.conflicting_downgrade(HostResults(on_its_way), "3.5.30") == ""
    )
    run = Run(Path("config.yaml"), dry_run=True)
    run.config = config("3.6.16")
    enabled = three(serving, serving("etcd01", view=on_its_way["etcd01"]))
    upgrade._change_release(run, enabled, "3.6.16", [], plan=False)
    upgrade._change_release(run, three(serving), "3.6.16", [], plan=False)
    assert capsys.readouterr().out.splitlines() == [
        "cancel the downgrade to 3.5.0",
        "nothing to do",
    ]
