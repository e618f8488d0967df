"""The advice of client.list when the cluster differs from what client.add recorded."""

from pathlib import Path
from types import SimpleNamespace

import pytest

from etcdops.pki.keystore import Keystore
from etcdops.tasks.clients import users_and_roles
from etcdops.tasks.clients.application import Application
from etcdops.tasks.clients.list import _row, list_
from etcdops.tasks.clients.users_and_roles import Access, required_permissions
from tests.support.builders.cluster_state import config
from tests.support.builders.keystore import NOW
from tests.support.builders.runs import build_run

SHOP = Application(name="shop", prefix="/shop/")
ROLES = {"shop": required_permissions(SHOP)}


@pytest.mark.parametrize(
    ("known", "says"),
    [
        (Access(True), "user is missing [1]\n[1] run: `inv client.add shop`"),
        (
            Access(True, {"shop": []}, ROLES),
            "permissions are missing [1]\n[1] run: `inv client.add shop`",
        ),
        (Access(True, {"shop": ["shop", "root"]}, ROLES), "extra permissions: root"),
        (Access(True, {"shop": ["shop"]}, ROLES), "agrees"),
    ],
    ids=["no user", "fewer rights", "more rights", "as recorded"],
)
def test_client_add_is_advised_only_where_it_helps(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, known: Access, says: str
) -> None:
    (tmp_path / "clients/shop").mkdir(parents=True)
    (tmp_path / "clients/shop/application.json").write_text(SHOP.model_dump_json())
    assert listed(tmp_path, monkeypatch, known) == says


def test_application_with_an_old_ca_needs_renewal(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "clients/shop").mkdir(parents=True)
    (tmp_path / "clients/shop/application.json").write_text(SHOP.model_dump_json())
    (tmp_path / "clients/shop/ca.pem").write_text("the old one")
    says = (
        "needs a new certificate (the CA has changed) [1]\n"
        "[1] run: `inv client.renew shop`"
    )
    assert (
        listed(tmp_path, monkeypatch, Access(True, {"shop": ["shop"]}, ROLES)) == says
    )


@pytest.mark.parametrize(
    ("known", "agrees"),
    [
        (Access(True, {"shop": ["shop"]}, ROLES), True),
        (Access(True), False),
        (None, None),
    ],
    ids=["as recorded", "no user", "no member responds"],
)
def test_json_reports_agreement_only_if_a_member_responds(
    tmp_path: Path, known: Access | None, agrees: bool | None
) -> None:
    keystore = Keystore(tmp_path, config().pki)
    assert _row(keystore, SHOP, known, NOW)["agrees"] is agrees


def listed(directory: Path, monkeypatch: pytest.MonkeyPatch, known: Access) -> str:
    monkeypatch.setattr(users_and_roles, "read", lambda run, names: ("etcd01", known))
    shown: list[tuple[str, ...]] = []
    footnotes: list[str] = []
    ui = SimpleNamespace(
        table=lambda header, lines: shown.extend(lines), result=footnotes.append
    )
    run = build_run(keystore=Keystore(directory, config().pki), ui=ui)
    list_(run)
    (line,) = shown
    return "\n".join([line[-1], *footnotes])
