"""Which settings a failed start names, and which files it puts back."""

import json
import re
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from etcdops import paths
from etcdops.errors import HostError, LockLost, OpsError
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.why_down import ServiceFacts
from etcdops.remote.cluster import settings_rollback
from etcdops.remote.cluster.pending_settings import find, saved_files, with_saved_files
from etcdops.remote.hosts.effective_settings import EffectiveSettings
from etcdops.remote.hosts.facts import HostFacts, UnitFact
from etcdops.remote.hosts.resources import Change, File, Symlink, facts_after
from etcdops.remote.runs.run import Run
from etcdops.task_spec import BUILT_IN
from tests.support.builders.cluster_state import VERSION, config, path, serving, view
from tests.support.builders.runs import build_run
from tests.support.fakes.fleet import PresetFleet

OLD = {"ETCD_LOG_LEVEL": "info", "ETCD_INITIAL_CLUSTER_STATE": "existing"}
UNIT = "[Service]\nUser=etcd\n"
FILES = {paths.CONF: "# as it was\nETCD_LOG_LEVEL=info\n", paths.UNIT: UNIT}
MEMBER = serving(
    "etcd01",
    conf=OLD,
    running={**OLD, "ETCD_INITIAL_CLUSTER_STATE": "new"},
    unit_text=UNIT,
    setting_files=FILES,
)
CHANGES = [
    Change(File(paths.CONF, b"ETCD_LOG_LEVEL=loud\n"), ""),
    Change(File(paths.UNIT, f"{UNIT}MemoryMax=1M\n".encode()), ""),
]
CHANGED = {"etcd01": MEMBER}, ["etcd01"], {"etcd01": CHANGES}


def configured(facts: HostFacts, changes: list[Change]) -> HostFacts:
    """Return the facts after ``configure`` has made the changes."""
    files = {
        change.resource.path: change.resource.content.decode()
        for change in with_saved_files(config(), facts, changes)
    }
    record = json.loads(files.pop(paths.PREVIOUS_SETTINGS))
    files = {**facts.setting_files, **files}
    return replace(
        facts_after(changes, facts),
        previous_settings=record,
        setting_files=files,
        unit_text=files[paths.UNIT],
    )


def test_changed_flags_and_unit_keys_are_named() -> None:
    names = ["log-level", "cluster.unit.Service.MemoryMax"]
    assert find(config(), MEMBER, CHANGES).names == names
    assert find(config(), configured(MEMBER, CHANGES)).names == names
    assert find(config(), MEMBER).names == []
    assert find(config(), replace(MEMBER, identity={}), CHANGES).names == []


def test_previous_files_and_release_are_put_back_unchanged(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    run, push = Mock(), Mock()
    run.fleet = PresetFleet({"etcd01": replace(MEMBER, paths={})})
    monkeypatch.setattr(settings_rollback.host_changes, "push", push)
    monkeypatch.setattr(settings_rollback, "start_without_rollback", Mock())
    monkeypatch.setattr(settings_rollback, "_wait_until_serving", Mock())
    ours = {**OLD, "ETCDOPS_STARTED_WITH": "0"}
    pending = find(config(), replace(MEMBER, conf=ours, running=ours), CHANGES)
    settings_rollback._restart_with_previous_files(run, {"etcd01": pending})
    sent = [change.resource for change in push.call_args.args[1]["etcd01"]]
    assert [resource for resource in sent if resource.path] == [
        *(File(name, text.encode()) for name, text in FILES.items()),
        Symlink(paths.CURRENT, VERSION),
    ]


def test_settings_come_from_the_process_after_a_manual_edit() -> None:
    running = {"ETCD_LOG_LEVEL": "in$fo", "ETCDOPS_PEER_CA": "ab"}
    pending = find(config(), replace(MEMBER, running=running))
    assert pending.names == ["log-level"]
    assert pending.previous[paths.CONF] == 'ETCD_LOG_LEVEL="in\\$fo"\n'


def test_variable_from_a_drop_in_is_not_pending() -> None:
    facts = replace(MEMBER, running={**OLD, "ETCD_METRICS": "basic"})
    assert find(config(), facts).names == ["metrics"]
    state = replace(facts.next_start, settings=EffectiveSettings({"metrics": "basic"}))
    assert find(config(), replace(facts, next_start=state)).names == []


def test_second_configure_keeps_the_files_of_the_last_start() -> None:
    again = [Change(File(paths.CONF, b"ETCD_LOG_LEVEL=louder\n"), "")]
    assert saved_files(configured(configured(MEMBER, CHANGES), again)) == FILES


def test_saved_files_are_ignored_once_settings_are_loaded_or_replaced() -> None:
    facts = configured(MEMBER, CHANGES)
    assert saved_files(replace(facts, running=facts.conf)) == {}
    assert saved_files(replace(facts, conf={"ETCD_LOG_LEVEL": "warn"})) == {}


@pytest.mark.parametrize("task", ["restart", "deploy"])
@pytest.mark.parametrize("is_shared", [True, False])
def test_hint_says_that_colleagues_receive_a_configured_setting(
    task: str, is_shared: bool
) -> None:
    backup = config().backup.model_copy(update={"include_folder": is_shared})
    run = Mock(
        config=config().model_copy(update={"backup": backup}), task=BUILT_IN[task]
    )

    def hint(facts: HostFacts, changes: list[Change]) -> str:
        pending = find(config(), facts, changes)
        return settings_rollback._rollback(run, {"etcd01": pending}).hint

    after_configure = hint(configured(MEMBER, CHANGES), [])
    assert ("; then `inv configure`" in after_configure) == (task != "deploy")
    until = "your next deploy" if task == "deploy" else "then"
    assert (f"until {until}, colleagues receive" in after_configure) == is_shared
    assert ";" not in hint(MEMBER, CHANGES)


def test_rollback_of_a_moved_member_keeps_its_new_address() -> None:
    url = {"ETCD_LISTEN_PEER_URLS": "https://new:2380"}
    conf = b"ETCD_LOG_LEVEL=loud\nETCD_LISTEN_PEER_URLS=https://new:2380\n"
    pending = find(config(), MEMBER, [Change(File(paths.CONF, conf), "")]).keeping(url)
    assert pending.names == ["log-level"]
    assert pending.previous[paths.CONF] == (
        'ETCD_LOG_LEVEL="info"\nETCD_LISTEN_PEER_URLS="https://new:2380"\n'
    )


@pytest.mark.parametrize(
    ("known", "now", "is_rolled_back"),
    [
        ({}, View(), True),
        ({}, view("etcd01"), False),
        (
            {},
            replace(view("etcd01"), healthy=False, error="Active Alarm(s): CORRUPT"),
            False,
        ),
        ({"paths": {paths.CONF: replace(path(), is_ours=False)}}, View(), False),
    ],
    ids=["down", "serving", "alarm", "edited by hand"],
)
def test_stopped_member_is_rolled_back_if_it_stays_down(
    monkeypatch: pytest.MonkeyPatch, known: Any, now: View, is_rolled_back: bool
) -> None:
    undone: list[str] = []
    monkeypatch.setattr(
        settings_rollback,
        "_restart_with_previous_files",
        lambda _, old, has_quorum: undone.extend(old),
    )
    monkeypatch.setattr(settings_rollback, "_revert_others", Mock())
    run = Run(Path("config.yaml"))
    run.config = config()
    run._fleet = PresetFleet({"etcd01": now})
    stopped = {"etcd01": replace(MEMBER, unit=UnitFact(), running={}, **known)}
    with (
        pytest.raises(OpsError) as caught,
        settings_rollback.starting(run, stopped, stopped, {"etcd01": CHANGES}),
    ):
        raise HostError("etcd did not start", hint="`inv start`")
    assert undone == ["etcd01"] * is_rolled_back
    assert ("revert log-level" in caught.value.hint) == is_rolled_back
    assert ("inv start" in caught.value.hint) != is_rolled_back


def test_stopped_member_is_not_rolled_back_without_the_lock() -> None:
    run = Run(Path("config.yaml"), _fleet=PresetFleet({"etcd01": View()}))
    run.config = config()
    stopped = {"etcd01": replace(MEMBER, unit=UnitFact(), running={})}
    with (
        pytest.raises(LockLost),
        settings_rollback.starting(run, stopped, stopped, {"etcd01": CHANGES}),
    ):
        raise LockLost("another run has taken the lock")


def test_ctrl_c_during_a_failing_start_does_not_cancel_the_rollback(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    undo = Mock()
    monkeypatch.setattr(settings_rollback, "_restart_with_previous_files", undo)
    monkeypatch.setattr(settings_rollback, "_revert_others", Mock())
    run = Run(Path("config.yaml"), _fleet=PresetFleet({"etcd01": View()}))
    run.config = config()
    with (
        pytest.raises(BaseException, match=r"etcd did not start.*rolled back"),
        settings_rollback.starting(run, *CHANGED),
    ):
        run.interrupts._stop_requested = True
        run.interrupts.stop_if_interrupted()  # as before each round of commands
        raise HostError("etcd did not start")
    undo.assert_called_once()


def test_unreachable_host_does_not_cancel_the_other_rollbacks(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    run, push, start = Mock(), Mock(), Mock()
    down = replace(MEMBER, unit=UnitFact())
    run.fleet = PresetFleet({"etcd01": down, "etcd02": HostError("timed out")})
    monkeypatch.setattr(settings_rollback.host_changes, "push", push)
    monkeypatch.setattr(settings_rollback, "start_without_rollback", start)
    monkeypatch.setattr(settings_rollback, "_wait_until_serving", Mock())
    members = dict.fromkeys(["etcd01", "etcd02"], find(config(), MEMBER, CHANGES))
    with pytest.raises(HostError, match="only etcd01"):
        settings_rollback._restart_with_previous_files(run, members)
    assert [*push.call_args.args[1]] == [*start.call_args.args[1]] == ["etcd01"]
    assert "etcd02" in run.ui.warn.call_args.args[0]


def test_only_a_failed_unit_is_rolled_back_without_a_quorum(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    undo = Mock()
    monkeypatch.setattr(settings_rollback, "_restart_with_previous_files", undo)
    monkeypatch.setattr(settings_rollback, "_revert_others", Mock())
    monkeypatch.setattr(settings_rollback.health_gate, "SETTLE", 0)
    views: dict[str, View] = {}
    run = Run(Path("config.yaml"), _fleet=PresetFleet(views))
    run.config = config()
    with settings_rollback.starting(run, *CHANGED, has_quorum=False):
        views["etcd01"] = View(service=ServiceFacts("activating"))
    with (
        pytest.raises(HostError, match="rolled back"),
        settings_rollback.starting(run, *CHANGED, has_quorum=False),
    ):
        views["etcd01"] = View(service=ServiceFacts("activating", "exit-code"))
    undo.assert_called_once()


def test_previous_files_are_saved_before_they_are_replaced() -> None:
    first, *rest = with_saved_files(config(), MEMBER, CHANGES)
    assert (first.resource.path, rest) == (paths.PREVIOUS_SETTINGS, CHANGES)


def test_new_unit_clears_an_outdated_record_and_is_not_pending() -> None:
    facts = configured(MEMBER, CHANGES[:1])
    unit = f"{UNIT}ExecStartPost={paths.DELETE_PREVIOUS_SETTINGS}\n"
    update = [Change(File(paths.UNIT, unit.encode()), "")]
    assert with_saved_files(config(), MEMBER, update) == update
    assert with_saved_files(config(), facts, update) == update
    restarted = replace(facts, running=facts.conf)
    assert configured(restarted, update).previous_settings == {}


WAITING = View(service=ServiceFacts("activating"))
CRASHED = View(service=ServiceFacts("activating", "exit-code"))


@pytest.mark.parametrize(
    ("with_new", "with_previous", "keeps_new"),
    [
        (WAITING, WAITING, True),
        (CRASHED, CRASHED, True),
        (WAITING, CRASHED, True),
        (CRASHED, WAITING, False),
        (WAITING, view("etcd01"), False),
        (WAITING, HostError("timed out"), False),
    ],
)
@pytest.mark.usefixtures("no_dependents")
def test_new_files_return_unless_the_previous_ones_may_have_helped(
    monkeypatch: pytest.MonkeyPatch, with_new: View, with_previous: Any, keeps_new: bool
) -> None:
    push, revert_others = Mock(), Mock()
    new = replace(configured(MEMBER, CHANGES), unit=UnitFact(), view=with_new, paths={})
    run = build_run(without="etcd02,etcd03", fleet=PresetFleet({"etcd01": new}))
    views = PresetFleet({"etcd01": with_previous}).try_all(None)
    monkeypatch.setattr(settings_rollback.host_changes, "push", push)
    for name, fake in {
        "start_without_rollback": Mock(side_effect=HostError("no leader")),
        "query_members": Mock(return_value=views),
        "begin_members": Mock(),
        "_revert_others": revert_others,
    }.items():
        monkeypatch.setattr(settings_rollback, name, fake)
    members = {"etcd01": find(config(), MEMBER, CHANGES)}
    with pytest.raises(HostError, match="no leader"):
        settings_rollback._rollback(run, members).undo()
    last = [change.resource for change in push.call_args.args[1]["etcd01"]]
    assert (CHANGES[0].resource in last) == keeps_new
    assert revert_others.called != keeps_new


def test_only_these_modules_start_a_member_without_start_members() -> None:
    bare_start = re.compile(
        r"start_without_rollback\(|begin_members\(|control_members\((?!.*\"stop)"
    )
    sources = Path(paths.__file__).parent.rglob("*.py")
    assert {file.stem for file in sources if bare_start.search(file.read_text())} == {
        "start",
        "start_order",
        "service",
        "settings_rollback",
        "rolling_restart",  # its callers pass a rollback
        "rolling_upgrade",  # its own rollback
        "join",  # a learner has no previous settings
        "swap_data",  # neither has a restored cluster
    }
