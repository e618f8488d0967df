"""A task that does not support a runtime is refused before it changes a host."""

import sys
from collections.abc import Iterator
from itertools import groupby
from operator import itemgetter
from pathlib import Path

import pytest

from etcdops import paths
from etcdops.cli.program import Inv
from etcdops.errors import WrongRuntime
from etcdops.formats.etcd import runtime
from etcdops.remote.hosts import runtime_support
from etcdops.remote.hosts.script_report import parse_conf
from etcdops.task_spec import TaskSpec
from tests.support.builders.cluster_state import NAMES, VERSION, address
from tests.support.fakes.hosts import FakeHosts
from tests.support.scenarios.every_task import commands

POD = f"MANAGER=kubeadm\nDATA_DIR={paths.STATE_DIR}\n"
# For each kind, the adoption record on the host and text that the refusal contains.
KINDS = {
    "own": ("", ""),
    "adopted": ("UNIT=member.service\nDATA_DIR=/data\n", "old setup"),
    "kubeadm": (POD, "kubeadm"),
    "container": (f"MANAGER=Docker\nDATA_DIR={paths.STATE_DIR}\n", "Docker"),
}
# The arguments that a task needs to get as far as contacting the hosts.
WORDS = {
    "add-member": "etcd04 --address=192.0.2.14 --yes",
    "client.revoke": "prometheus",
    "downgrade": "3.5.30",
    "move-member": "etcd03 --address=192.0.2.23",
    "remove-member": "etcd02",
    "replace-member": "etcd02",
    "restore": "--from-member=etcd02",
    "stop": "--yes",
    "trust-ca": "etcd02",
}
REFUSED = [
    (task, kind)
    for task, spec in commands().items()
    for kind, (record, _) in KINDS.items()
    if not isinstance(runtime.parse(parse_conf(record)), spec.runtimes)
]
# These tasks have code of their own for some kinds of member.
KIND_SPECIFIC = {"deploy", "restore"}


def end_to_end_cases() -> Iterator[tuple[str, str]]:
    """Yield each task with one kind that it refuses, cycling through the kinds.

    Running a task on fake hosts is slow, and every unsupported kind is refused by
    the same call when the host facts are read.
    """
    for number, (task, group) in enumerate(groupby(REFUSED, key=itemgetter(0))):
        cases = list(group)
        yield from cases if task in KIND_SPECIFIC else [cases[number % len(cases)]]


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    members = ", ".join(f"{{name: {name}, address: {address(name)}}}" for name in NAMES)
    text = f"cluster: {{name: test, version: {VERSION}}}\nmembers: [{members}]\n"
    (tmp_path / "config.yaml").write_text(text)
    monkeypatch.setenv("ETCDOPS_CONFIG", str(tmp_path / "config.yaml"))
    monkeypatch.setattr(sys, "argv", ["inv"])


def inv(command: str) -> object:
    """Run a task in this process, and return its exit code."""
    try:
        Inv().run(["inv", *command.split()])
    except SystemExit as end:
        return end.code
    return 0


def test_task_supports_only_the_managed_unit_by_default() -> None:
    runtime_support.require(TaskSpec(), runtime.MANAGED_UNIT, "etcd02")
    adopted = runtime.parse({"UNIT": "member.service"})
    with pytest.raises(WrongRuntime):
        runtime_support.require(TaskSpec(), adopted, "etcd02")


def test_refusal_names_the_kind_of_member_for_every_task() -> None:
    for task, kind in REFUSED:
        record, text = KINDS[kind]
        with pytest.raises(WrongRuntime, match=text):
            runtime_support.require(
                commands()[task], runtime.parse(parse_conf(record)), "etcd02"
            )


@pytest.mark.exhaustive
@pytest.mark.linux
@pytest.mark.parametrize(("task", "kind"), list(end_to_end_cases()))
def test_unsupported_task_is_refused_before_changing_a_host(
    fake_hosts: FakeHosts, capsys: pytest.CaptureFixture[str], task: str, kind: str
) -> None:
    """One unsupported member is enough, as after an interrupted first deploy."""
    record, said = KINDS[kind]
    fake_hosts["etcd02"].put(paths.ADOPTED, record)
    if task in {"client.revoke", "verify"}:
        assert (inv("gen-ca"), inv("monitoring --unenforced")) == (0, 0)
    before = {name: fake_hosts[name].files() for name in NAMES}
    code = inv(f"{task} {WORDS.get(task, '')}")
    assert said in capsys.readouterr().err
    # `logs` continues with the other hosts.
    assert code == (4 if task == "logs" else 3)
    assert {name: fake_hosts[name].files() for name in NAMES} == before
    calls = {call for name in NAMES for call in fake_hosts[name].systemctl_calls()}
    looks = {"show", "show-environment", "--version", "is-active"}
    assert {call.split()[0] for call in calls} <= looks


@pytest.mark.linux
def test_restore_refuses_kubeadm_data_in_a_custom_directory(
    fake_hosts: FakeHosts, capsys: pytest.CaptureFixture[str]
) -> None:
    for name in NAMES:
        fake_hosts[name].put(paths.ADOPTED, POD.replace(paths.STATE_DIR, "/data"))
    assert inv("restore --from-member=etcd02") == 3
    assert "with its data in /data" in capsys.readouterr().err
