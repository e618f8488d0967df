"""Which users and permissions a restored cluster gets."""

import os
from pathlib import Path
from unittest.mock import Mock

import pytest

from etcdops.errors import OpsError, Reason
from etcdops.formats.etcd_state.users import Users
from etcdops.pki.auth_record import FILE, AuthRecord
from etcdops.pki.keystore import Keystore
from etcdops.pki.layout import PkiDir
from etcdops.tasks.clients.application import Application
from etcdops.tasks.clients.users_and_roles import READ, READWRITE, Access, Permission
from etcdops.tasks.restore import access_cutover
from etcdops.tasks.restore.access_cutover import AccessCutover
from etcdops.tasks.restore.permissions import (
    Excess,
    access_of,
    grants,
    is_still_enabled,
    todays_access,
)
from tests.support.builders.cluster_state import config
from tests.support.builders.runs import build_run

SHOP = Application(name="shop", prefix="/shop/", read_only=True)
READS = Permission(READ, b"/shop/", b"/shop0")
WRITES = Permission(READWRITE, b"/shop/", b"/shop0")
COMMON = Permission(READ, b"/common/", b"/common0")


def access(*granted: Permission, roles: tuple[str, ...] = ("shop",)) -> Access:
    return Access(True, {"shop": roles}, {"shop": granted})


@pytest.mark.parametrize(
    ("restored", "present", "revoked", "granted"),
    [
        (access(READS), access(READS), [], []),
        (access(WRITES), None, [WRITES], [READS]),
        (access(COMMON), None, [COMMON], [READS]),
        (access(READS, COMMON), None, [], []),
        (access(READS, COMMON), Access(), [], []),
        (access(READS, COMMON), access(READS), [COMMON], []),
        (access(READS), access(READS, COMMON), [], [COMMON]),
        (access(COMMON), access(COMMON), [], []),
        (access(WRITES), access(COMMON), [WRITES], [COMMON]),
        (access(READS), access(), [], []),
        (access(WRITES), access(roles=()), [WRITES], [READS]),
    ],
    ids=[
        "unchanged",
        "read-only since",
        "former prefix",
        "second prefix",
        "second prefix, onto a new cluster",
        "second prefix revoked since",
        "second prefix granted since",
        "prefix changed from another project directory",
        "the same, after the snapshot",
        "permission revoked by mistake",
        "role deleted by mistake",
    ],
)
def test_application_gets_todays_permissions(restored, present, revoked, granted):
    today = todays_access([SHOP], present or Access(), restored)
    excess = Excess.find(restored, today, (), ())
    assert excess == Excess([], [], [], [("shop", item) for item in revoked])
    assert grants(SHOP, restored, today) == [item.grant("shop") for item in granted]


def test_former_root_role_is_taken_away() -> None:
    restored = access(roles=("root",))
    today = todays_access([SHOP], Access(), restored)
    assert Excess.find(restored, today, (), ()).roles == [("shop", "root")]


@pytest.mark.parametrize(
    ("revision", "disabled_at", "is_on"), [(7, 0, True), (7, 8, False), (8, 8, True)]
)
def test_only_a_later_auth_disable_overrides_a_snapshot(revision, disabled_at, is_on):
    record = AuthRecord(disabled_at=disabled_at)
    assert is_still_enabled(Users(True, revision), record) == is_on


def test_name_that_is_not_utf_8_is_passed_on_unchanged() -> None:
    (name,) = access_of(Users(users={b"\xff": set()})).users
    assert os.fsencode(name) == b"\xff"


def test_record_is_readable_by_a_team_and_not_executable(tmp_path: Path) -> None:
    AuthRecord(enabled=True).write(tmp_path)
    assert (tmp_path / FILE).stat().st_mode & 0o777 == 0o644


def test_damaged_record_keeps_authentication_on(tmp_path: Path) -> None:
    assert not AuthRecord.read(PkiDir(tmp_path)).enabled
    (tmp_path / FILE).write_text("{")
    assert AuthRecord.read(PkiDir(tmp_path)).enabled


@pytest.fixture
def run(tmp_path: Path):
    """A run whose project directory has shop, and has revoked blog."""
    for directory in ("clients/shop", "revoked/blog-20270101T000000Z"):
        (tmp_path / directory).mkdir(parents=True)
        (tmp_path / directory / "application.json").write_text(SHOP.model_dump_json())
    return build_run(keystore=Keystore(tmp_path, config().pki), ui=Mock())


def test_stale_directory_changes_no_existing_user(run) -> None:
    restored = Access(True, {"shop": ["shop"], "blog": []}, {"shop": [WRITES]})
    assert len(AccessCutover(run, restored, was_on=True).lines) == 3
    run.sync.stale = Reason("out of date")
    assert AccessCutover(run, restored, was_on=True).lines == []


def test_permission_for_a_binary_key_is_described(run) -> None:
    restored = access(Permission(READ, b"\xff", b""))
    assert "revoke" in AccessCutover(run, restored, was_on=True).lines[0]


def test_manual_user_with_a_revoked_name_is_kept(run) -> None:
    restored = Access(True, {"shop": ["shop"], "blog": []}, {"shop": [READS]})
    assert AccessCutover(run, restored, True, present=restored).lines == []


def test_recorded_users_are_listed_only_without_better_evidence(run) -> None:
    def missing(restored: Access, present: Access | None = None) -> list[str]:
        return AccessCutover(run, restored, True, present, (), ["school"]).missing_users

    assert missing(Access()) == missing(Access(), Access()) == ["school"]
    assert missing(Access(), Access(True, {"root": [], "lab": []})) == ["lab"]
    assert missing(Access(True)) == missing(Access(users={"school": []})) == []


def test_failure_to_enable_authentication_is_reported(run, monkeypatch) -> None:
    restored = Access(False, {"shop": ["shop"]}, {"shop": [READS]})
    module = access_cutover
    monkeypatch.setattr(module.users_and_roles, "read", lambda *_: ("etcd01", restored))
    monkeypatch.setattr(module.auth, "enable_steps", Mock(side_effect=OpsError("no")))
    cutover = AccessCutover(run, restored, was_on=True)
    cutover.finish()
    assert cutover.failures == [module.STILL_OFF]


def test_snapshot_that_cannot_be_edited_is_still_restored(run, monkeypatch, tmp_path):
    failure = Mock(side_effect=OpsError("no etcd"))
    monkeypatch.setattr(access_cutover, "edit_snapshot", failure)
    snapshot = Mock()
    cutover = AccessCutover(run, Access(), present=Access(on=True))
    assert cutover.restrict(snapshot, tmp_path) is snapshot
    assert "no etcd" in run.ui.warn.call_args.args[0]
    assert AuthRecord.read(run.keystore).enabled  # for a run that completes this one
