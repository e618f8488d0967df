"""When a directory that may be stale leaves the hosts' CAs and revocations alone."""

from __future__ import annotations

from pathlib import Path

import pytest

from etcdops import paths
from etcdops.errors import Reason, Refused
from etcdops.remote.hosts.resources import Change, File
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.sync_state import SyncState
from etcdops.tasks.certificates import rotate_certs
from etcdops.tasks.deploy import deploy, trust_changes
from tests.unit.build import NAMES, path, serving, three

FILES = (paths.CLIENT_CA, paths.REVOKED, paths.SERVER)
FACTS = three(lambda name: serving(name, paths=dict.fromkeys(FILES, path())))


def plan_for(hosts, *files: str) -> deploy.DeployPlan:
    changed = [Change(File(file, b"new"), "changed") for file in files]
    changes = {name: changed if name in hosts else [] for name in NAMES}
    return deploy.DeployPlan(FACTS, "", [], changes, {}, {}, {})


def run_with(sync: SyncState, *, yes: bool = False) -> Run:
    run = Run(Path("config.yaml"), yes=yes)
    run.sync = sync
    return run


@pytest.mark.parametrize(
    ("hosts", "file", "is_new"),
    [
        (NAMES[:1], paths.CLIENT_CA, False),
        (NAMES[:2], paths.CLIENT_CA, True),
        (NAMES, paths.REVOKED, False),
        (NAMES, paths.SERVER, False),
    ],
)
def test_cas_of_a_majority_are_a_new_decision(hosts, file, is_new) -> None:
    changes = plan_for(hosts, file).changes
    assert trust_changes.is_new_trust_decision(changes, FACTS) == is_new


@pytest.mark.parametrize("file", [paths.CLIENT_CA, paths.REVOKED])
def test_unattended_deploy_without_the_store_is_refused(file: str) -> None:
    run = run_with(SyncState(is_unverified=True))
    with pytest.raises(Refused, match="the store cannot confirm"):
        deploy.change_hosts(run, plan_for(NAMES, file))


@pytest.mark.parametrize(
    ("sync", "yes", "sent"),
    [
        (SyncState(), False, FILES),
        (SyncState(stale=Reason("diverged")), True, (paths.SERVER,)),
        (SyncState(is_unverified=True), False, (paths.SERVER,)),
        (SyncState(is_unverified=True), True, FILES),
    ],
)
def test_rotate_certs_changes_trust_only_if_current(monkeypatch, sync, yes, sent):
    monkeypatch.setattr(deploy, "plan_deploy", lambda *_: plan_for(NAMES, *FILES))
    changes = rotate_certs._plan(run_with(sync, yes=yes), FACTS).changes
    assert tuple(change.resource.path for change in changes["etcd01"]) == sent
