"""client.add, including how repeating it completes a change that failed midway."""

from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops import paths
from etcdops.errors import HostError, Refused, UsageError
from etcdops.pki.keystore import Keystore
from etcdops.tasks.clients import users_and_roles
from etcdops.tasks.clients.add import add
from etcdops.tasks.clients.application import Application
from etcdops.tasks.clients.users_and_roles import Access, Command, required_permissions
from tests.support.builders.cluster_state import config, serving
from tests.support.builders.keystore import make_ca
from tests.support.builders.runs import build_run

OLD = Application(name="app", prefix="/old/")


class Cluster:
    """A fake etcd with the application ``OLD``, on which the first change fails.

    ``asked`` records the commands of each run.
    """

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.asked: list[list[Command]] = []
        settings = config()
        ui = SimpleNamespace(result=lambda text: None)
        keystore = Keystore(directory, settings.pki)
        self.cas: dict[str, str] = {}  # on the hosts
        fleet = SimpleNamespace(on=lambda name, work: serving(name, ca_files=self.cas))
        self.run = build_run(
            config=settings, keystore=keystore, ui=ui, fleet=fleet, yes=True
        )
        known = Access(True, {"app": ["app"]}, {"app": required_permissions(OLD)})
        monkeypatch.setattr(
            users_and_roles, "read", lambda run, names: ("etcd01", known)
        )
        monkeypatch.setattr(users_and_roles, "change", self.change)

    def change(
        self, run: Any, member: str, commands: list[Command], password: str
    ) -> None:
        self.asked.append(commands)
        if len(self.asked) == 1:
            raise HostError("no quorum")


@pytest.mark.parametrize(
    ("new", "command"),
    [
        (
            ("/new/", ""),
            ("role", "revoke-permission", "--prefix=true", "app", "--", "/old/"),
        ),
        (("/new/", "patroni"), ("user", "add", "app", "--interactive=false")),
    ],
    ids=["the old keys", "the first password"],
)
def test_repeating_a_failed_change_completes_it(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    new: tuple[str, str],
    command: Command,
) -> None:
    cluster = Cluster(tmp_path, monkeypatch)
    make_ca(cluster.run.keystore, datetime.now(UTC))
    (tmp_path / "clients/app").mkdir(parents=True)
    (tmp_path / "clients/app/application.json").write_text(OLD.model_dump_json())
    with pytest.raises(HostError):
        add(cluster.run, "app", *new)
    add(cluster.run, "app", *new)
    first, second = cluster.asked
    assert command in first
    assert second == first
    assert '"/new/"' in (tmp_path / "clients/app/application.json").read_text()


def test_lost_permission_is_confirmed_before_anything_changes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def decline(what: str) -> None:
        raise Refused(what, kind="not-confirmed")

    cluster = Cluster(tmp_path, monkeypatch)
    cluster.run.confirm = decline
    make_ca(cluster.run.keystore, datetime.now(UTC))
    record = tmp_path / "clients/app/application.json"
    record.parent.mkdir(parents=True)
    record.write_text(OLD.model_dump_json())
    with pytest.raises(Refused, match="app will lose read and write access to /old/"):
        add(cluster.run, "app", "/common/", read_only=True)
    assert (cluster.asked, list(record.parent.iterdir())) == ([], [record])


def test_pki_directory_of_another_cluster_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Stale copies are covered in tests/unit/remote/hosts/test_trusted_cas.py."""
    cluster = Cluster(tmp_path, monkeypatch)
    make_ca(cluster.run.keystore, datetime.now(UTC))
    cluster.cas[paths.CLIENT_CA] = (
        "-----BEGIN CERTIFICATE-----\nother\n-----END CERTIFICATE-----\n"
    )
    with pytest.raises(Refused) as refused:
        add(cluster.run, "app", "/app/")
    (reason,) = refused.value.reasons
    assert "does not contain the CA in pki.dir" in str(reason)
    assert not (tmp_path / "clients").exists()


def test_without_a_ca_nothing_is_written(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = Cluster(tmp_path / "pki", monkeypatch)
    with pytest.raises(UsageError, match="there is no CA"):
        add(cluster.run, "app", "/app/")
    assert not (tmp_path / "pki").exists()


@pytest.mark.parametrize(
    ("wanted", "warnings"),
    [
        (
            ("/shop", ""),
            ["'/shop' also matches keys such as /shop2; --prefix=/shop/ does not"],
        ),
        (("/shop:", ""), []),
        (("/gateway", "apisix"), []),
    ],
    ids=["no separator", "a separator", "usual for the program"],
)
def test_prefix_that_matches_other_keys_gets_a_warning(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    wanted: tuple[str, str],
    warnings: list[str],
) -> None:
    cluster, said = Cluster(tmp_path, monkeypatch), []
    make_ca(cluster.run.keystore, datetime.now(UTC))
    cluster.run.ui.warn = said.append
    cluster.run.dry_run = True
    add(cluster.run, "shop", *wanted)
    assert said == warnings


def test_password_is_regenerated_if_its_file_is_missing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """client.renew recommends this as a way to get a new password."""
    cluster = Cluster(tmp_path, monkeypatch)
    make_ca(cluster.run.keystore, datetime.now(UTC))
    told: list[str] = []

    def change(run: Any, member: str, commands: list[Command], password: str) -> None:
        if ("user", "add", "app", "--interactive=false") in commands:
            told.append(password)

    monkeypatch.setattr(users_and_roles, "change", change)
    (tmp_path / "clients/app").mkdir(parents=True)
    (tmp_path / "clients/app/application.json").write_text(OLD.model_dump_json())
    add(cluster.run, "app", "/new/", "patroni")
    file = tmp_path / "clients/app/password"
    file.unlink()
    add(cluster.run, "app", "")
    first, second = told
    assert first != second == file.read_text().strip()
