"""What a restore from a stale project directory revokes and reports."""

from __future__ import annotations

from contextlib import nullcontext
from typing import Any
from unittest.mock import Mock

import pytest

from etcdops.errors import Unhealthy
from etcdops.recovery.project_dir.enforced import Enforced
from etcdops.recovery.project_dir.pki_metadata import PkiMetadata
from etcdops.tasks.restore import stale_directory
from etcdops.tasks.restore.stale_directory import StaleDirectory
from tests.unit.build import config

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
    run = Mock(config=config(tls=tls), cluster_name="prod")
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
