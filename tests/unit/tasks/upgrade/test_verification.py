"""Which members an upgrade restarts, and what it accepts as proof of success."""

from collections.abc import Mapping
from contextlib import nullcontext
from dataclasses import replace
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock, call

import pytest

from etcdops import paths
from etcdops.errors import HostError, Unhealthy
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.upgrade_path import VersionStep
from etcdops.remote.cluster import health_gate
from etcdops.remote.hosts.facts import HostFacts
from etcdops.tasks.upgrade import downgrade_state, raft_log, rolling_upgrade
from etcdops.tasks.upgrade.raft_log import RaftLog
from etcdops.tasks.upgrade.rolling_upgrade import RollingUpgrade, failed_step
from tests.support.builders.cluster_state import (
    NAMES,
    config,
    path,
    serving,
    status,
    three,
    view,
)
from tests.support.builders.runs import build_run
from tests.support.fakes.clock import FakeClock
from tests.support.fakes.fleet import FakeFleet, PresetFleet

OLD, NEW = "3.5.35", "3.6.16"
UP, DOWN, PATCH = (
    VersionStep(OLD, NEW),
    VersionStep(NEW, OLD),
    VersionStep("3.6.1", NEW),
)
LOG = RaftLog(
    started=1, snapshot=0, removed=(), cluster_version="", unknown_settings=""
)
UNREACHABLE = HostError("cannot be reached")


def upgrade(
    step: VersionStep = UP, facts: Mapping[str, HostFacts] | None = None, **known: Any
) -> RollingUpgrade:
    run = build_run(config=config(step.start), **known)
    return RollingUpgrade(run, step, run.config, facts or {})


def reporting(name: str = "etcd01", **known: Any) -> View:
    return view(name, status=status(name, **known))


def running(name: str, version: str, **known: Any) -> HostFacts:
    return serving(name, executable=f"{paths.RELEASES}/{version}/etcd", **known)


def down(version: str, **known: Any) -> HostFacts:
    link = {paths.CURRENT: path("link", target=version)}
    usual = {"view": View(), "executable": "", "paths": link, "releases": {OLD: "aa"}}
    return serving("etcd01", **usual | known)


@pytest.mark.parametrize(
    ("answer", "unknown", "problem"),
    [
        (reporting(version=NEW), "", ""),
        (reporting(version=OLD), "", f"runs etcd {OLD}, not {NEW}"),
        (reporting(version="3.6.15"), "", f"runs etcd 3.6.15, not {NEW}"),
        (reporting(version=NEW), "ETCD_V2", "does not recognize the setting ETCD_V2"),
    ],
    ids=["new release", "old release", "other patch release", "ignored setting"],
)
def test_restarted_member_must_run_the_new_release_with_all_its_settings(
    monkeypatch: pytest.MonkeyPatch, answer: View, unknown: str, problem: str
) -> None:
    host = SimpleNamespace(view=answer, log=replace(LOG, unknown_settings=unknown))
    # A member reports its version only in response to the status query.
    monkeypatch.setattr(
        rolling_upgrade,
        "query_member",
        lambda host, queries: host.view if "status" in queries.split() else View(),
    )
    monkeypatch.setattr(raft_log, "read", lambda host: host.log)
    restart = Mock()
    monkeypatch.setattr(rolling_upgrade, "restart_member", restart)
    upgrade(fleet={"etcd02": host})._restart("etcd02", (), ())
    rollback = restart.call_args.args[-1]
    with pytest.raises(HostError, match=problem) if problem else nullcontext():
        rollback.verify()


@pytest.mark.parametrize("step", [UP, DOWN])
def test_only_a_downgrade_can_be_canceled(
    monkeypatch: pytest.MonkeyPatch, step: VersionStep
) -> None:
    restart = Mock()
    monkeypatch.setattr(rolling_upgrade, "restart_member", restart)
    upgrade(step)._restart("etcd02", (), ())
    hint = restart.call_args.args[-1].cancel_hint
    assert f"`inv upgrade --to={NEW}`" in hint if step is DOWN else hint == ""


def test_restart_and_rollback_act_on_the_same_member(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    steps = Mock()
    monkeypatch.setattr(rolling_upgrade, "restart_member", steps.restart)
    monkeypatch.setattr(rolling_upgrade.host_changes, "push", steps.push)
    monkeypatch.setattr(RollingUpgrade, "_revert", steps.revert)
    fleet = PresetFleet({"etcd01": View(), "etcd02": reporting("etcd02", version=NEW)})
    upgrade(fleet=fleet)._restart("etcd02", ["a change"], ())
    run, name, _, push, rollback = steps.restart.call_args.args
    assert (run.config.cluster.version, name) == (NEW, "etcd02")
    assert rollback.is_serving_new()
    push()
    run, changes = steps.push.call_args.args
    assert (run.config.cluster.version, changes) == (NEW, {"etcd02": ["a change"]})
    rollback.undo()
    steps.revert.assert_called_once_with("etcd02")


@pytest.mark.parametrize(
    ("answer", "expected"),
    [
        (reporting(version=NEW), True),
        (reporting(version=OLD), False),
        (replace(reporting(version=NEW), healthy=False), False),
        (view("etcd01", status=None), False),
        (UNREACHABLE, False),
    ],
    ids=["serves", "old release", "no quorum", "no status", "unreachable"],
)
def test_member_serves_a_release_only_if_it_commits_with_it(
    answer: Any, expected: bool
) -> None:
    fleet = PresetFleet({"etcd01": answer})
    assert upgrade(fleet=fleet)._can_commit("etcd01", NEW) is expected


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        ([down(NEW)], UP),
        ([down(OLD)], None),
        ([down("3.5.30")], None),
        ([down(NEW, releases={NEW: "aa"})], None),
        ([running("etcd01", NEW, releases={OLD: "aa"})], None),
        ([down(NEW), replace(down(NEW), name="etcd02")], None),
    ],
    ids=["failed", "same", "older", "no old release", "serves", "two members"],
)
def test_single_member_that_is_down_on_a_newer_release_has_failed_an_upgrade(
    facts: list[HostFacts], expected: VersionStep | None
) -> None:
    by_name = {fact.name: fact for fact in facts}
    assert failed_step(config(OLD), by_name) == expected
    if expected:
        # The member is rolled back even if the next attempt has a different target.
        assert upgrade(VersionStep(OLD, "3.6.17"), by_name).failed == ["etcd01"]


@pytest.mark.parametrize(
    ("behind", "changed", "expected"),
    [
        (NAMES, (), ["etcd02", "etcd03", "etcd01"]),
        (["etcd02"], ["etcd03"], ["etcd02", "etcd03"]),
        ((), (), []),
    ],
)
def test_member_is_pending_until_it_runs_the_new_release_and_has_no_changes(
    monkeypatch: pytest.MonkeyPatch, behind: Any, changed: Any, expected: list[str]
) -> None:
    changes = {name: ["a change"] * (name in changed) for name in NAMES}
    monkeypatch.setattr(RollingUpgrade, "changes", changes)
    facts = three(lambda name: running(name, OLD if name in behind else NEW))
    assert upgrade(UP, facts).pending == expected


def test_last_member_is_stopped_before_the_others_are_queried(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Otherwise the cluster version could rise right after they have responded."""
    done = []
    rolling = upgrade(fleet=FakeFleet())

    def read(host: Any) -> RaftLog:
        done.append(("read", host.name))
        return replace(LOG, cluster_version="3.6")

    def control(run: Any, verbs: dict[str, str]) -> None:
        assert run is rolling.run
        done.extend((verb, name) for name, verb in verbs.items())

    monkeypatch.setattr(raft_log, "read", read)
    monkeypatch.setattr(rolling_upgrade, "control_members", control)
    # Only the last member is down.
    monkeypatch.setattr(
        RollingUpgrade, "_can_commit", lambda _, name, __: name != "etcd02"
    )
    assert rolling._rollback_blocker("etcd02")
    assert done == [
        ("stop", "etcd02"),
        ("read", "etcd01"),
        ("read", "etcd03"),
        ("start", "etcd02"),
    ]


def test_data_is_compared_once_the_cluster_has_stayed_healthy(
    monkeypatch: pytest.MonkeyPatch, clock: FakeClock
) -> None:
    compare = Mock()
    monkeypatch.setattr(rolling_upgrade.compare_data, "require_same_data", compare)
    monkeypatch.setattr(RollingUpgrade, "new", property(lambda self: self.run))
    views = {name: view(name) for name in NAMES}
    step = upgrade(fleet=PresetFleet(views))
    started = clock.now
    step._check_members()
    assert clock.now - started >= health_gate.SETTLE
    compare.assert_called_once_with(step.run, views)


@pytest.mark.parametrize(
    ("step", "version", "is_downgrade"),
    [(PATCH, "", False), (UP, "3.6", False), (DOWN, "3.5", True)],
)
def test_new_minor_release_must_become_the_cluster_version(
    monkeypatch: pytest.MonkeyPatch, step: VersionStep, version: str, is_downgrade: bool
) -> None:
    waits = Mock()
    monkeypatch.setattr(raft_log, "wait_for_cluster_version", waits.version)
    monkeypatch.setattr(downgrade_state, "wait_until_finished", waits.downgrade)
    rolling = upgrade(step)
    rolling._check_cluster_version()
    assert waits.mock_calls == [
        *[call.version(rolling.run, version)] * bool(version),
        *[call.downgrade(rolling.run)] * is_downgrade,
    ]


@pytest.mark.parametrize(
    ("logged", "waits", "is_accepted"),
    [("3.6", False, True), ("", True, True), ("3.5", True, False), (None, True, False)],
    ids=["new", "not logged", "old", "unreachable"],
)
def test_no_member_may_contradict_the_cluster_version(
    monkeypatch: pytest.MonkeyPatch,
    clock: FakeClock,
    logged: str | None,
    waits: bool,
    is_accepted: bool,
) -> None:
    def read(host: Any) -> RaftLog:
        if host.name == "etcd01":
            return replace(LOG, cluster_version="3.6")
        if logged is None and host.name == "etcd03":
            raise UNREACHABLE
        return replace(LOG, cluster_version=logged or "")

    monkeypatch.setattr(raft_log, "read", read)
    run = build_run(fleet=FakeFleet(), timeout=10 * raft_log.VERSION_TIMEOUT)
    started = clock.now
    with nullcontext() if is_accepted else pytest.raises(Unhealthy, match="etcd02"):
        raft_log.wait_for_cluster_version(run, "3.6")
    assert clock.now - started == pytest.approx(raft_log.VERSION_TIMEOUT * waits, abs=1)


@pytest.mark.parametrize(
    ("wait", "done", "behind"),
    [
        (downgrade_state.wait_until_finished, {}, {"downgrade": "3.5.0"}),
        (
            lambda run: downgrade_state._wait_for_storage_version(run, "3.5.0"),
            {"storage": "3.5.0"},
            {"storage": "3.6.0"},
        ),
    ],
    ids=["end of the downgrade", "storage version"],
)
def test_downgrade_waits_for_every_member(
    clock: FakeClock, wait: Any, done: dict[str, str], behind: dict[str, str]
) -> None:
    views = {name: reporting(name, **done) for name in NAMES}
    run = build_run(fleet=PresetFleet(views), timeout=10 * raft_log.VERSION_TIMEOUT)
    wait(run)
    views["etcd02"] = reporting("etcd02", **behind)
    with pytest.raises(Unhealthy, match=f"{raft_log.VERSION_TIMEOUT:g} s") as caught:
        wait(run)
    (reason,) = caught.value.details
    assert reason.host == "etcd02"
    assert all(value in reason.message for value in behind.values())
