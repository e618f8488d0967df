"""An application's password is saved before etcd starts to require it."""

from pathlib import Path

import pytest

from etcdops.errors import HostError
from etcdops.pki.keystore import Keystore
from etcdops.remote.runs.run import Run
from etcdops.tasks.clients import users_and_roles
from etcdops.tasks.clients.add import add
from etcdops.tasks.clients.password import renew_password
from etcdops.tasks.clients.users_and_roles import Access
from tests.support.builders.cluster_state import serving
from tests.support.builders.keystore import NOW, make_ca
from tests.support.builders.runs import build_run
from tests.support.fakes.fleet import FakeFleet


class Etcd:
    """A fake etcd that sets the user's password, but whose response is lost."""

    def __init__(self) -> None:
        self.password = ""

    def read(self, run: object, names: object) -> tuple[str, Access]:
        return "etcd01", Access(users={"app": ["app"]} if self.password else {})

    def change(self, run: object, member: str, commands: object, password: str) -> None:
        self.password = password
        raise HostError("connection lost")


@pytest.fixture
def etcd(monkeypatch: pytest.MonkeyPatch) -> Etcd:
    etcd = Etcd()
    monkeypatch.setattr(users_and_roles, "read", etcd.read)
    monkeypatch.setattr(users_and_roles, "change", etcd.change)
    return etcd


@pytest.fixture
def run(tmp_path: Path) -> Run:
    run = build_run(now=lambda: NOW, fleet=FakeFleet(), yes=True)
    run.keystore = Keystore(tmp_path, run.config.pki)
    run.fleet.on = lambda name, work: serving(name, ca_files={})
    make_ca(run.keystore, NOW)
    return run


def saved_password(run: Run) -> str:
    return (run.keystore.directory / "clients/app/password").read_text().strip()


def test_first_password_is_saved_before_it_is_set(run: Run, etcd: Etcd) -> None:
    with pytest.raises(HostError):
        add(run, "app", "/app/", "patroni")
    assert saved_password(run) == etcd.password


def test_renewed_password_is_saved_before_it_is_set(run: Run, etcd: Etcd) -> None:
    with pytest.raises(HostError):
        add(run, "app", "/app/", "patroni")
    old_password = etcd.password
    with pytest.raises(HostError):
        renew_password(run, "app")
    assert saved_password(run) == etcd.password != old_password
