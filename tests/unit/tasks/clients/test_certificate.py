"""client.renew and client.add ask for a restart only along with a new CA file."""

from collections.abc import Callable
from datetime import timedelta
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from etcdops.pki.ca_rollover import CaRollover
from etcdops.pki.client_advice import RESTART_APPLICATION
from etcdops.pki.keystore import Keystore
from etcdops.remote.runs.run import Run
from etcdops.tasks.clients import users_and_roles
from etcdops.tasks.clients.add import add
from etcdops.tasks.clients.certificate import renew
from etcdops.tasks.clients.users_and_roles import Access
from tests.support.builders.cluster_state import config, serving
from tests.support.builders.keystore import make_ca
from tests.support.builders.runs import build_run

Task = Callable[[Run], None]
RENEW_ONE = pytest.param(lambda run: renew(run, "shop"), id="renew one")
RENEW_ALL = pytest.param(renew, id="renew all")
ADD_AGAIN = pytest.param(lambda run: add(run, "shop"), id="add again")
ADD_NEW = pytest.param(lambda run: add(run, "blog", "/blog/"), id="add new")


@pytest.fixture
def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Run:
    """A run whose project directory has the application shop."""
    monkeypatch.setattr(users_and_roles, "read", lambda *_: ("etcd01", Access(on=True)))
    monkeypatch.setattr(users_and_roles, "change", Mock())
    settings = config()
    run = build_run(
        config=settings,
        keystore=Keystore(tmp_path, settings.pki),
        ui=Mock(),
        fleet=SimpleNamespace(on=lambda name, work: serving(name)),
        yes=True,
    )
    make_ca(run.keystore, run.now())
    add(run, "shop", "/shop/")
    return run


def asks_for_restart(run: Run, task: Task) -> bool:
    run.ui.reset_mock()
    task(run)
    return any(RESTART_APPLICATION in call.args[0] for call in run.ui.result.mock_calls)


@pytest.mark.parametrize("task", [RENEW_ONE, RENEW_ALL, ADD_AGAIN, ADD_NEW])
def test_unchanged_ca_needs_no_restart(run: Run, task: Task) -> None:
    assert not asks_for_restart(run, task)


@pytest.mark.parametrize("task", [RENEW_ONE, RENEW_ALL, ADD_AGAIN, ADD_NEW])
def test_rotation_in_progress_needs_a_restart(run: Run, task: Task) -> None:
    CaRollover(run.keystore).add_new_cas(run.now())
    assert asks_for_restart(run, task)


def test_second_renewal_in_a_rotation_repeats_the_request(run: Run) -> None:
    CaRollover(run.keystore).add_new_cas(run.now())
    renew(run)
    assert asks_for_restart(run, lambda run: renew(run, "shop"))


@pytest.mark.parametrize("task", [RENEW_ONE, RENEW_ALL, ADD_AGAIN])
def test_finished_rotation_needs_one_restart(run: Run, task: Task) -> None:
    files = CaRollover(run.keystore)
    files.add_new_cas(run.now())
    files.issue_with_new_cas()
    files.trust_only_new_cas()
    files.retire_old_cas(run.now())
    assert asks_for_restart(run, task)
    assert not asks_for_restart(run, task)


@pytest.mark.parametrize("task", [RENEW_ONE, RENEW_ALL, ADD_AGAIN])
def test_missing_ca_file_may_have_differed(run: Run, task: Task) -> None:
    (run.keystore.directory / "clients/shop/ca.pem").unlink()
    assert asks_for_restart(run, task)


@pytest.mark.parametrize("seconds", [0, -60])
def test_requested_renewal_does_not_depend_on_the_clock(run: Run, seconds: int) -> None:
    now = run.now() + timedelta(seconds=seconds)
    run.now = lambda: now
    key = run.keystore.directory / "clients/shop/client-key.pem"
    keys = {key.read_bytes()}
    for _ in range(2):
        renew(run, "shop")
        keys.add(key.read_bytes())
    renew(run)  # nothing is due
    assert len(keys | {key.read_bytes()}) == 3
