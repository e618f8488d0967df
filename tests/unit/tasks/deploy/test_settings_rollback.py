"""Which settings a failed deploy names, and which files it puts back."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from etcdops import paths
from etcdops.errors import HostError, OpsError
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.remote.hosts.facts import UnitFact
from etcdops.remote.hosts.resources import Change, File, Symlink
from etcdops.remote.runs.run import Run
from etcdops.tasks.deploy import settings_rollback
from etcdops.tasks.deploy.settings_rollback import changed_settings, previous_files
from tests.unit.build import VERSION, config, path, serving, view
from tests.unit.fleet import Answering

OLD = {"ETCD_LOG_LEVEL": "info", "ETCD_INITIAL_CLUSTER_STATE": "existing"}
UNIT = "[Service]\nUser=etcd\n"
FILES = {paths.CONF: "# as it was\nETCD_LOG_LEVEL=info\n", paths.UNIT: UNIT}
MEMBER = serving(
    conf=OLD,
    running={**OLD, "ETCD_INITIAL_CLUSTER_STATE": "new"},
    unit_text=UNIT,
    setting_files=FILES,
)
CHANGES = [
    Change(File(paths.CONF, b"ETCD_LOG_LEVEL=loud\n"), ""),
    Change(File(paths.UNIT, f"{UNIT}MemoryMax=1M\n".encode()), ""),
]


def test_changed_flags_and_unit_keys_are_named() -> None:
    assert changed_settings(MEMBER, CHANGES) == [
        "log-level",
        "cluster.unit.Service.MemoryMax",
    ]
    assert changed_settings(MEMBER, []) == []
    assert changed_settings(replace(MEMBER, identity={}), CHANGES) == []


def test_previous_files_and_release_are_put_back_unchanged() -> None:
    assert previous_files(MEMBER) == [
        *(File(name, text.encode()) for name, text in FILES.items()),
        Symlink(paths.CURRENT, VERSION),
    ]


def test_settings_come_from_the_process_after_configure() -> None:
    running = {"ETCD_LOG_LEVEL": "in$fo", "ETCDOPS_PEER_CA": "ab"}
    configured = replace(MEMBER, running=running)
    assert changed_settings(configured, []) == ["log-level"]
    assert File(paths.CONF, b'ETCD_LOG_LEVEL="in\\$fo"\n') in previous_files(configured)


@pytest.mark.parametrize(
    ("known", "now", "is_rolled_back"),
    [
        ({}, View(), True),
        ({}, view(), False),
        ({"paths": {paths.CONF: replace(path(), is_ours=False)}}, View(), False),
    ],
    ids=["down", "serving", "edited by hand"],
)
def test_stopped_member_is_rolled_back_if_it_stays_down(
    monkeypatch: pytest.MonkeyPatch, known: Any, now: View, is_rolled_back: bool
) -> None:
    undone: list[str] = []
    monkeypatch.setattr(settings_rollback, "_undo", lambda _, old: undone.extend(old))
    run = Run(Path("config.yaml"))
    run.config = config()
    run._fleet = Answering({"etcd01": now})
    stopped = {"etcd01": replace(MEMBER, unit=UnitFact(), running={}, **known)}
    with (
        pytest.raises(OpsError) as caught,
        settings_rollback.for_stopped(run, stopped, {"etcd01": CHANGES}),
    ):
        raise HostError("etcd did not start", hint="`inv start`")
    assert undone == ["etcd01"] * is_rolled_back
    assert ("revert log-level" in caught.value.hint) == is_rolled_back
    assert ("inv start" in caught.value.hint) != is_rolled_back
