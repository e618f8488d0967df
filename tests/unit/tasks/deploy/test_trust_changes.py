"""When the hosts receive new CAs and revocations, and when those are withheld."""

import hashlib
from pathlib import Path
from types import SimpleNamespace

import pytest

from etcdops import paths
from etcdops.errors import Reason
from etcdops.remote.hosts.resources import (
    Change,
    Directory,
    File,
    Release,
    Resource,
    diff,
)
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.sync_state import SyncState
from etcdops.tasks.certificates import rotate_certs
from etcdops.tasks.deploy import trust_changes
from etcdops.tasks.deploy.plan import DeployPlan
from tests.support.builders.cluster_state import NAMES, path, serving, three

FILES = (paths.CLIENT_CA, paths.REVOKED, paths.SERVER)
FACTS = three(lambda name: serving(name, paths=dict.fromkeys(FILES, path())))


def plan_for(hosts, *files: str) -> DeployPlan:
    changed = diff([File(file, b"new") for file in files], FACTS["etcd01"])
    changes = {name: changed if name in hosts else [] for name in NAMES}
    return DeployPlan(FACTS, "", [], changes, {}, {}, {})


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


@pytest.mark.parametrize(
    ("sync", "yes", "sent"),
    [
        (SyncState(), False, FILES),
        (SyncState(stale=Reason("diverged")), True, (paths.SERVER,)),
        (SyncState(store_error="down"), False, FILES),
    ],
)
def test_rotate_certs_changes_trust_only_if_current(monkeypatch, sync, yes, sent):
    monkeypatch.setattr(rotate_certs, "plan_deploy", lambda *_: plan_for(NAMES, *FILES))
    changes = rotate_certs._plan(run_with(sync, yes=yes), FACTS).changes
    assert tuple(change.resource.path for change in changes["etcd01"]) == sent


DIGEST = hashlib.sha256(b"same").hexdigest()
REPLACEMENTS = {
    "different": (path(sha256=DIGEST), b"new", True),
    "edited by hand": (path(sha256=DIGEST, is_ours=False), b"new", True),
    "not generated yet": (path(sha256=DIGEST), None, True),
    "same": (path(sha256=DIGEST), b"same", False),
    "wrong mode": (path(mode=0o600, sha256=DIGEST), b"same", False),
    "wrong owner": (path(owner="etcd:etcd", sha256=DIGEST), b"same", False),
    "missing": (None, b"new", False),
}


@pytest.mark.parametrize("file", [paths.CLIENT_CA, paths.PEER_CA, paths.REVOKED])
@pytest.mark.parametrize(
    ("on_host", "content", "is_replaced"), REPLACEMENTS.values(), ids=REPLACEMENTS
)
def test_only_replaced_content_changes_trust(file, on_host, content, is_replaced):
    facts = serving("etcd01", paths={file: on_host} if on_host else {})
    changes = {"etcd01": [Change(File(file, content), "any wording")]}
    hosts = trust_changes.affected_hosts(changes, {"etcd01": facts})
    assert hosts == ["etcd01"] * is_replaced


@pytest.mark.parametrize(("changed", "total", "is_new"), [(1, 2, True), (0, 0, False)])
def test_cas_of_half_the_hosts_are_a_new_decision(changed, total, is_new) -> None:
    facts = {name: FACTS[name] for name in NAMES[:total]}
    planned = plan_for(NAMES[:changed], paths.CLIENT_CA).changes
    changes = {name: planned[name] for name in facts}
    assert trust_changes.is_new_trust_decision(changes, facts) == is_new


def test_trust_files_are_withheld_only_from_the_given_hosts() -> None:
    files = [*FILES, paths.PEER_CA, paths.TRUST]
    kept = trust_changes.without_trust_changes(
        plan_for(NAMES, *files).changes, ["etcd02"]
    )
    assert {
        name: [change.resource.path for change in changes]
        for name, changes in kept.items()
    } == {"etcd01": files, "etcd02": [paths.SERVER], "etcd03": files}


RELEASE = [Directory(paths.RELEASES, 0o755), Release("3.6.16")]
LEAVES = [File(file, b"new") for file in (paths.SERVER, paths.PEER, paths.CLIENT)]


@pytest.mark.parametrize(
    ("files", "is_adopted", "early"),
    [
        ([paths.CONF], False, [RELEASE[1], *LEAVES]),
        ([paths.CLIENT_CA], False, [RELEASE[1]]),
        ([paths.PEER_CA], False, [RELEASE[1]]),
        ([paths.CLIENT_CA, paths.PEER_CA], False, [RELEASE[1]]),
        ([paths.CONF], True, RELEASE),
    ],
    ids=["no CA", "client CA", "peer CA", "both CAs", "adopted"],
)
def test_certificates_wait_for_the_restart_if_any_ca_changes(
    files: list[str], is_adopted: bool, early: list[Resource]
) -> None:
    """A running member would present them before it has loaded their CA."""
    resources = [*RELEASE, *(File(file, b"new") for file in files), *LEAVES]
    changes = {"etcd01": [Change(resource, "new") for resource in resources]}
    facts = {
        "etcd01": SimpleNamespace(
            runtime=SimpleNamespace(is_adopted=is_adopted), paths={}
        )
    }
    plan = DeployPlan(facts, "", [], changes, {}, {}, restart={"etcd01": "CA"})
    assert [change.resource for change in plan.deferred_changes["etcd01"]] == [
        resource for resource in resources if resource not in early
    ]
