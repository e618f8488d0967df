"""Every task, run with a copy of config.yaml that has a new name and the same hosts."""

import json
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
from invoke.context import Context

from etcdops import paths
from etcdops.cli import main
from etcdops.cli.task import Run, task
from etcdops.cli.tasks import ns
from tests.support.builders.cluster_state import NAMES, VERSION
from tests.support.fakes.hosts import FakeHosts

Inv = Callable[[str], tuple[object, str]]
CONFIG = f"""\
cluster:
  name: staging
  version: {VERSION}
release:
  archive: etcd.tar.gz
members:
  - {{name: etcd01, address: 192.0.2.11, ssh: 127.0.0.11}}
  - {{name: etcd02, address: 192.0.2.12, ssh: 127.0.0.12}}
  - {{name: etcd03, address: 192.0.2.13, ssh: 127.0.0.13}}
"""

# A task that is in neither of these tables must be refused.
CONTINUES = {
    "it only reads": (
        "alarms check check-data client.list doctor get health keys logs members"
        " snapshot.list status watch who"
    ),
    "a backup must always be possible": "backup",
}
NOT_RUN = {
    "it uses only files on the control machine or in the store": (
        "certs config gen-ca gen-server-cert history init monitoring snapshot.prune"
        " snapshot.keep upkeep.schedule upkeep.unschedule"
    ),
    "it reads a snapshot, and uses a host only for a temporary etcd": (
        "snapshot.changes snapshot.rebuild snapshot.sizes snapshot.verify"
    ),
    "it only reads, in a subprocess that cannot reach fake hosts": "verify",
    "it needs an application, so test_other_cluster_hosts.py runs it": "client.renew",
    "it ignores this config.yaml": (
        "lab.box lab.cut lab.demo lab.down lab.heal lab.off lab.on lab.status lab.up"
    ),
}
ARGUMENTS = {
    "add-member": "etcd04 192.0.2.14 --ssh=127.0.0.14",
    "client.add": "shop /shop/",
    "client.revoke": "app --yes",
    "del": "/app/ --prefix --yes",
    "destroy": "--yes",
    "downgrade": "--to=3.5.30",
    "etcdctl": "put member list",
    "get": "/a",
    "move-member": "etcd03",
    "put": "/a 1",
    "remove-member": "etcd03 --yes",
    "replace-member": "etcd03 --yes",
    "restore": "latest --yes",
    "restore-keys": "/a latest --yes",
    "snapshot.drop": "20260101T000000Z --yes",
    "ssh": "all true",
    "stop": "--yes",
    "trust-ca": "etcd01",
}
WARNED = " ".join(CONTINUES.values()).split()
EXCEPTIONS = {*WARNED, *" ".join(NOT_RUN.values()).split()}


@pytest.fixture
def inv(
    fake_hosts: FakeHosts,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> Inv:
    """Return a function that runs a command, and returns its exit code and messages."""
    (tmp_path / "config.yaml").write_text(CONFIG)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("ETCDOPS_CONFIG", str(tmp_path / "config.yaml"))
    for name in NAMES:
        identity = {"cluster": "prod", "name": name}
        fake_hosts[name].put(paths.IDENTITY, json.dumps(identity, indent=2))

    def run(command: str) -> tuple[object, str]:
        monkeypatch.setattr(sys, "argv", ["inv", *command.split()])
        code: object = 0
        try:
            main()
        except SystemExit as error:
            code = error.code
        return code, capsys.readouterr().err

    code, messages = run("gen-ca")
    assert code == 0, messages
    return run


def test_exceptions_are_existing_tasks() -> None:
    assert {*ns.task_names} >= EXCEPTIONS


@pytest.mark.parametrize("task", sorted({*ns.task_names} - EXCEPTIONS))
def test_task_is_refused(inv: Inv, fake_hosts: FakeHosts, task: str) -> None:
    before = [fake_hosts[name].files() for name in NAMES]
    code, messages = inv(f"{task} {ARGUMENTS.get(task, '')}")
    assert code == 3, messages
    assert "is a member of another cluster, prod" in messages
    assert [fake_hosts[name].files() for name in NAMES] == before
    for name in NAMES:
        assert fake_hosts[name].systemctl_calls() == []
        assert not fake_hosts[name].path("/run/etcdops").exists()  # the lock


@pytest.mark.parametrize(
    "task",
    [*WARNED, "etcdctl -w json member list", "etcdctl --debug --write-out json get a"],
)
def test_task_continues_with_one_warning(inv: Inv, task: str) -> None:
    _, messages = inv(f"{task} {ARGUMENTS.get(task, '')}")
    assert messages.count("is a member of cluster prod, not staging") == 1, messages


@pytest.mark.usefixtures("inv")
def test_argument_that_makes_changes_turns_the_warning_into_a_refusal() -> None:
    policies = []

    @task(read_only=True, unless=("fix",))
    def inspect(run: Run, fix: bool = False) -> None:
        policies.append(run.on_other_cluster)

    inspect(Context(), fix=True)
    inspect(Context())
    assert policies == ["refuse", "warn"]
