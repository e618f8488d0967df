"""What a restore from a stale project directory revokes and reports."""

from contextlib import nullcontext
from typing import Any
from unittest.mock import Mock

import pytest

from etcdops.errors import OpsError, Unhealthy
from etcdops.recovery.project_dir.enforced import Enforced
from etcdops.recovery.project_dir.pki_metadata import PkiMetadata
from etcdops.tasks.restore import stale_directory
from etcdops.tasks.restore.stale_directory import StaleDirectory
from tests.support.builders.cluster_state import config
from tests.support.builders.runs import build_run

CURRENT = PkiMetadata(cas=("a",), revoked=("A1",), passwords={"shop": 1})
OTHER = PkiMetadata(cas=("b",))


def directory(
    local: PkiMetadata = CURRENT,
    stored: PkiMetadata = CURRENT,
    copy: PkiMetadata | None = None,
    tls: bool = True,
    **enforced: frozenset[str],
) -> StaleDirectory:
    comparison = Mock(
        directory=Mock(facts=local),
        stored_facts=stored,
        copy=copy and Mock(record=Mock(facts=copy)),
        history=Mock(newest=Mock(facts=stored)),
    )
    run = build_run(config=config(name="prod", tls=tls), ui=Mock(), now=Mock())
    return StaleDirectory(run, comparison, Enforced(**enforced))


@pytest.mark.parametrize(
    ("facts", "is_error"),
    [
        ({}, False),
        ({"stored": OTHER}, True),
        ({"stored": OTHER, "tls": False}, False),
        ({"copy": CURRENT}, False),
        ({"copy": OTHER}, True),
        ({"stored": OTHER, "copy": CURRENT}, True),
        ({"local": PkiMetadata()}, False),
        ({"local": PkiMetadata(), "copy": CURRENT}, True),
        ({"missing_cas": frozenset("b")}, True),
        ({"dropped_cas": frozenset("b")}, True),
        ({"dropped_cas": frozenset("b"), "tls": False}, False),
    ],
)
def test_different_cas_cause_a_warning_and_an_error(
    facts: dict[str, Any], is_error: bool
) -> None:
    stale = directory(**facts)
    with pytest.raises(Unhealthy) if is_error else nullcontext():
        stale.require_access(Mock(failed_users=[], known_passwords=[]))
    stale.warn()
    assert stale.run.ui.warn.called is (is_error or "stored" in facts)


@pytest.mark.parametrize(
    ("stored", "rewritten", "allowed", "is_error"),
    [
        ({"passwords": {"shop": 2}}, ["shop"], [], True),
        ({"passwords": {"shop": 2}}, [], [], False),
        ({"passwords": {"shop": 1}}, ["shop"], [], False),
        ({"applications": {"B2": "mail"}}, [], [], True),
        ({"applications": {"B2": "mail"}}, [], ["mail"], False),
    ],
)
def test_locked_out_application_is_an_error(
    stored: dict[str, Any], rewritten: list[str], allowed: list[str], is_error: bool
) -> None:
    cutover = Mock(
        failed_users=[], known_passwords=rewritten, allows_user=allowed.__contains__
    )
    with pytest.raises(Unhealthy) if is_error else nullcontext():
        directory(stored=PkiMetadata(**stored)).require_access(cutover)


@pytest.mark.parametrize(
    ("local", "cluster", "serials"),
    [
        (CURRENT, "prod", {0xB2, 0xC3, 0xD4}),
        (CURRENT, "prod-eu", {0xB2, 0xC3}),
        (PkiMetadata(), "prod", set()),
    ],
)
def test_revocations_of_the_store_and_the_backup_are_added(
    monkeypatch: pytest.MonkeyPatch, local: PkiMetadata, cluster: str, serials: set[int]
) -> None:
    add = Mock()
    monkeypatch.setattr(stale_directory.revocation, "add", add)
    stored = PkiMetadata(revoked=("A1", "B2"))
    stale = directory(local, stored, revoked=frozenset({"C3"}))
    backup = Mock(cluster=cluster, trust=Mock(revoked=("D4",)))
    stale.with_backup(backup).revocation().do()
    if serials:
        run = stale.run
        add.assert_called_once_with(
            run.keystore.directory, serials, run.now(), for_members=True
        )
    else:
        add.assert_not_called()


def test_backup_without_recorded_trust_changes_nothing() -> None:
    stale = directory()
    assert stale.with_backup(None) is stale
    assert stale.with_backup(Mock(cluster="prod", trust=None)) is stale


def test_revocation_is_planned_on_the_control_machine() -> None:
    (line,) = directory(revoked=frozenset({"B2", "C3"})).revocation().lines
    assert line.startswith("here  add 2 ")
    assert not directory().revocation().lines


@pytest.mark.parametrize(
    ("has_backups", "local", "error", "is_read", "is_checked"),
    [
        (True, CURRENT, None, True, True),
        (True, PkiMetadata(), None, True, False),
        (True, CURRENT, OpsError("denied"), False, True),
        (True, CURRENT, OSError("denied"), False, True),
        (False, CURRENT, None, False, False),
    ],
)
def test_directory_is_compared_with_whatever_the_store_provides(
    monkeypatch, has_backups: bool, local, error, is_read: bool, is_checked: bool
) -> None:
    repository = Mock(manifests=lambda: ["backup"] * has_backups)
    run = repository.run
    comparison = Mock()
    for result in (comparison.return_value, comparison.read.return_value):
        result.directory.facts = local
    comparison.read.side_effect = error
    monkeypatch.setattr(stale_directory, "StoreComparison", comparison)
    monkeypatch.setattr(stale_directory, "ProjectDir", lambda config: [config])
    monkeypatch.setattr(stale_directory.enforced, "check", lambda *args: args)
    stale = StaleDirectory.find(repository)
    expected = (comparison.read if is_read else comparison).return_value
    checked = (expected, repository.catalog()) if is_checked else Enforced()
    assert stale == StaleDirectory(run, expected, checked)
    comparison.assert_called_once_with([run.config], stale_directory.History())
    if has_backups:
        comparison.read.assert_called_once_with(run.config, repository.store)
    assert run.ui.warn.called is bool(error)


@pytest.mark.parametrize(
    ("passwords", "warns"), [({}, False), ({"mail": 1}, False), ({"mail": 2}, True)]
)
def test_unverifiable_password_causes_a_warning(passwords: dict, warns: bool) -> None:
    stale = directory(
        stored=PkiMetadata(applications={"B2": "mail"}, passwords=passwords)
    )
    stale.require_access(Mock(failed_users=[], known_passwords=[]))
    assert stale.run.ui.warn.called is warns


@pytest.mark.parametrize(
    ("name", "flag"), [("patroni", ""), ("mail", " --prefix=PREFIX")]
)
def test_only_a_rejected_application_must_be_added_again(name: str, flag: str) -> None:
    stored = PkiMetadata(applications={"B2": name}, passwords={name: 2})
    stale = directory(stored=stored)
    cutover = Mock(failed_users=[], known_passwords=[], allows_user=lambda name: False)
    with pytest.raises(Unhealthy, match=f"but {name} .*`inv client.add {name}{flag}`"):
        stale.require_access(cutover)
    stale.run.ui.warn.assert_not_called()
    directory(PkiMetadata(), stored).require_access(cutover)


@pytest.mark.parametrize(
    ("facts", "advice"),
    [
        ({"missing_cas": frozenset("b")}, stale_directory.STALE_DIR_DOC),
        ({"dropped_cas": frozenset("b")}, "inv deploy"),
    ],
)
def test_trust_mismatch_is_reported_with_advice(facts: dict, advice: str) -> None:
    with pytest.raises(Unhealthy, match=f"but pki .* b; .*{advice}"):
        directory(**facts).require_access(Mock(failed_users=[], known_passwords=[]))


def test_lost_password_is_reported_with_the_command_to_renew_it() -> None:
    stale = directory(stored=PkiMetadata(passwords={"shop": 2}))
    with pytest.raises(Unhealthy, match=r"but shop .*`inv client\.renew shop"):
        stale.require_access(Mock(failed_users=[], known_passwords=["shop"]))


def test_copy_that_this_directory_came_from_is_not_newer() -> None:
    stale = directory(copy=OTHER)
    stale.comparison.copy.path = stale.comparison.directory.origin.path
    stale.require_access(Mock(failed_users=[], known_passwords=[]))


@pytest.mark.parametrize(
    ("newest", "timers"),
    [
        (None, ()),
        (Mock(facts=PkiMetadata(), timers=None), ()),
        (Mock(facts=CURRENT, timers=("upkeep",)), ("upkeep",)),
    ],
)
def test_record_without_different_cas_causes_no_warning(newest, timers) -> None:
    stale = directory()
    stale.comparison.history.newest = newest
    stale.warn()
    stale.run.ui.warn.assert_not_called()
    assert stale.timers == timers
