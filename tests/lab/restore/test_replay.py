"""Restore compacted revisions from an older backup and a member's WAL.

Kubernetes compacts the history every five minutes.
"""

import base64
import json
from itertools import pairwise

import pytest

from tests.support.clients.kubernetes_client import KubernetesClient
from tests.support.cluster import kept
from tests.support.cluster.alarms import FLIP, UNLIKE
from tests.support.cluster.points_in_time import back_to, record
from tests.support.cluster.releases import archives
from tests.support.cluster.scheduled_backups import one, schedule_only
from tests.support.hosts import NAMES, Hosts, Project
from tests.support.phrases import phrase
from tests.support.projects import NewProject
from tests.support.releases import and_newer

MANY = 12  # number of recorded revisions to compare


def lasting(project: Project, name: str) -> list[dict[str, str]]:
    """Return the member's key-value pairs that have no lease."""
    said = json.loads(project.etcdctl(name, "get '' --prefix --write-out=json"))
    pairs = [
        {field: str(value) for field, value in pair.items()} for pair in said["kvs"]
    ]
    return [pair for pair in pairs if "lease" not in pair]


def check_all(project: Project, api: KubernetesClient) -> None:
    """Compare several recorded revisions with their replay, then restore the first."""
    for revision in sorted(api.moments)[1 :: len(api.moments) // 3]:
        copy = f"/copy-{revision}/"
        words = "/registry/", f"--revision={revision}", f"--to={copy}", "--yes"
        project.inv("restore-keys", *words).ok()
        copied = {
            key.replace(copy, "/registry/"): value
            for key, value in kept.keys(project).items()
            if key.startswith(copy)
        }
        assert copied == {
            text(pair["key"]): text(pair["value"])
            for pair in api.moments[revision]
            if "lease" not in pair
        }
    revision = min(api.moments)
    done = project.inv("restore", f"--revision={revision}", "--yes").ok()
    assert phrase("warning") not in done.stderr
    expected = [pair for pair in api.moments[revision] if "lease" not in pair]
    for name in NAMES:
        assert lasting(project, name) == expected


def text(encoded: str) -> str:
    return base64.b64decode(encoded).decode()


@pytest.mark.slow
def test_compacted_revision_is_restored_from_a_scheduled_backup(
    with_store: Project, hosts: Hosts
) -> None:
    schedule_only(with_store)
    one(hosts)
    with_store.inv("snapshot.unschedule").ok()
    with KubernetesClient(with_store, compact=2) as api:
        hosts.eventually(lambda: len(api.moments) >= MANY // 2)
    check_all(with_store, api)


@pytest.mark.slow
@pytest.mark.timeout(1500)
@pytest.mark.parametrize("version", and_newer("3.4.23", "3.5.36", "3.6.16", "3.7.4"))
def test_replay_spans_crashes_and_membership_changes(
    project: NewProject, hosts: Hosts, version: str
) -> None:
    new = project(version=version, backup={"dir": "store"})
    new.inv("deploy").ok()
    with KubernetesClient(new, compact=2) as api:
        hosts.eventually(lambda: api.writes > 100)
        new.inv("backup").ok()
        hosts.sh(NAMES[0], "systemctl kill --signal=KILL etcd")
        hosts.eventually(lambda: len(api.moments) >= MANY)
        # Two members cannot restart to close the client's connection, if they have it.
        assert new.inv("remove-member", NAMES[2], "--yes").code in {0, 5}
        hosts.eventually(lambda: len(api.moments) >= 2 * MANY)
        address = new.config["members"][2]["address"]
        new.inv("add-member", NAMES[2], f"--address={address}", "--yes").ok()
        moment = record(hosts)
        recorded = len(api.moments)
        hosts.eventually(lambda: len(api.moments) >= max(3 * MANY, recorded + 2))
    plan = new.inv("restore", f"--at={moment}", "--dry-run").ok().stderr
    assert back_to(plan) < max(api.moments)
    check_all(new, api)


@pytest.mark.slow
@pytest.mark.timeout(1500)
@pytest.mark.parametrize(
    ("old", "version"),
    [*pairwise(and_newer("3.4.23", "3.5.36", "3.6.16", "3.7.4"))],
)
def test_replay_spans_an_upgrade(
    project: NewProject, hosts: Hosts, old: str, version: str
) -> None:
    new = project(
        version=old, release=archives(hosts, old, version), backup={"dir": "store"}
    )
    new.inv("deploy").ok()
    new.inv("backup").ok()
    with KubernetesClient(new, compact=2) as api:
        hosts.eventually(lambda: len(api.moments) >= MANY)
        new.inv("upgrade", f"--to={version}").ok()
        hosts.eventually(lambda: len(api.moments) >= 2 * MANY)
    check_all(new, api)


DAMAGE = """
cd /var/lib/etcd/default.etcd/member/wal
at=$(grep -abo -m1 precious-value -- *.wal | head -n 1 | cut -d : -f 1)
printf x | dd of="$(ls -- *.wal | head -n 1)" bs=1 seek="$at" conv=notrunc status=none
"""


@pytest.mark.slow
def test_damaged_wal_is_never_used(project: NewProject, hosts: Hosts) -> None:
    """Fall back to the next member's WAL, and refuse if all are damaged."""
    new = project(backup={"dir": "store"})
    new.inv("deploy").ok()
    new.inv("put", "/kept", "first").ok()
    new.inv("backup").ok()
    new.inv("put", "/kept", "precious-value").ok()
    wanted = kept.revision(new)
    new.inv("put", "/kept", "last").ok()
    new.inv("compact", "--keep=0").ok()
    words = "restore-keys", "/kept", f"--revision={wanted}", "--overwrite", "--yes"
    leader = next(
        name
        for name in NAMES
        if kept.status(new, name)["leader"]
        == kept.status(new, name)["header"]["member_id"]
    )
    followers = [name for name in NAMES if name != leader]
    hosts.each(DAMAGE, followers)
    new.inv(*words).ok()
    assert kept.keys(new)["/kept"] == "precious-value"
    new.inv("compact", "--keep=0").ok()
    hosts.each(DAMAGE, [leader])
    new.inv(*words).failed(3)
    assert new.refusal_kinds() == {"log-does-not-reach": []}


@pytest.mark.slow
def test_restore_is_refused_if_the_wal_differs_or_is_missing(
    project: NewProject, hosts: Hosts
) -> None:
    new = project(cluster={"settings": UNLIKE})
    new.inv("deploy").ok()
    new.inv("backup").ok()
    new.inv("put", "/value", "wanted").ok()
    wanted = f"--revision={kept.revision(new)}"
    new.inv("put", "/value", "the-truth-and-nothing-else").ok()
    new.inv("compact", "--keep=0").ok()
    new.inv("restore", wanted, "--dry-run").ok()
    hosts.each(FLIP)
    hosts.eventually(lambda: new.inv("health").code == 0)
    new.inv("restore", wanted, "--yes").failed(3)
    assert new.refusal_kinds() == {"data-differs": []}

    new.inv("restore", "latest", "--yes").ok()
    hosts.each("rm -r /var/lib/etcd/aside-*")
    new.inv("restore", wanted, "--yes").failed(3)
    assert new.refusal_kinds() == {"log-does-not-reach": []}
    assert kept.keys(new) == {}
