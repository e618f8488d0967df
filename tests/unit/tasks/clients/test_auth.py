"""Detecting whether authentication is on, with client.sh and a fake etcdctl.

A member that does not respond must not be taken to mean "off".
"""

import os
import subprocess
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace

import pytest

from etcdops import host_scripts
from etcdops.errors import HostsFailed, Refused
from etcdops.formats.etcd.credentials import Credentials
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.upgrade_path import VersionStep
from etcdops.remote.cluster import auth_state
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import CommandResult
from etcdops.tasks.upgrade import rolling_upgrade
from tests.support.builders.cluster_state import NAMES, config, view
from tests.support.fakes.fleet import FakeFleet

pytestmark = pytest.mark.linux

DENIED = "Error: etcdserver: authentication failed, invalid user ID or password"
LATE = "Error: context deadline exceeded"


@pytest.fixture
def run(tmp_path: Path) -> Run:
    """A run whose hosts' etcdctl prints a file's content, and fails if there is any."""

    def client(name: str) -> Callable[..., CommandResult]:
        def ask(script: str, **_: object) -> CommandResult:
            program = tmp_path / name / "etcdctl"
            program.parent.mkdir(exist_ok=True)
            said = (tmp_path / "said" / name).read_text()
            program.write_text(
                f"#!/bin/sh\necho '{said}' >&2\n{'exit 1' if said else ''}\n"
            )
            program.chmod(0o755)
            environ = {**os.environ, "PATH": f"{program.parent}:{os.environ['PATH']}"}
            done = subprocess.run(
                ["sh", "-c", host_scripts.CLIENT.then(script).text],
                input="\n\n",
                env=environ,
                capture_output=True,
                text=True,
                timeout=60,
            )
            return CommandResult(done.returncode, done.stdout, done.stderr, 0.0)

        return ask

    (tmp_path / "said").mkdir()
    says(tmp_path)
    fleet = FakeFleet(
        lambda name: SimpleNamespace(
            name=name, run_with_credentials=client(name), credentials=Credentials()
        )
    )
    made = Run(tmp_path / "config.yaml", _fleet=fleet)
    made.config = config("3.4.44")
    return made


def says(directory: Path, **other: str) -> None:
    for name in NAMES:
        (directory / "said" / name).write_text(other.get(name, ""))


def test_authentication_is_on_if_an_unknown_user_is_refused(run: Run) -> None:
    assert not auth_state.is_on(run)
    says(run.path.parent, etcd02=DENIED)
    assert auth_state.is_on(run)


VIEWS: dict[str, View] = {name: view(name) for name in NAMES}


def test_upgrade_to_3_5_is_refused_with_authentication_on(run: Run) -> None:
    rolling = rolling_upgrade.RollingUpgrade(
        run, VersionStep("3.4.44", "3.5.35"), run.config, {}
    )
    rolling._require_supported(VIEWS, NAMES)
    says(run.path.parent, etcd01=DENIED)
    with pytest.raises(Refused, match="authentication is on, and 3"):
        rolling._require_supported(VIEWS, NAMES)
    says(run.path.parent, etcd01=LATE)
    with pytest.raises(HostsFailed) as caught:
        rolling._require_supported(VIEWS, NAMES)
    assert "deadline exceeded" in str(caught.value.reasons[0])
