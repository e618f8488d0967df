"""Tasks other than deploy that write etcd.conf, while config.yaml has new settings."""

import pytest

from tests.support.cluster.held_commands import kill_at_restart
from tests.support.cluster.members import address
from tests.support.cluster.releases import archives
from tests.support.cluster.restarts import leader
from tests.support.hosts import NAMES, PATCH, VERSION, Hosts, Project
from tests.support.phrases import phrase
from tests.support.projects import NewProject

UNWORKABLE = {"cipher-suites": "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"}
RESTRICTED = {"tls-min-version": "TLS1.3"}
LOCKS_OUT = phrase(" locks out ")
ADD = ("add-member", "etcd04", address("etcd04"))
REPLACE = ("replace-member", "etcd03", address("etcd04"))
MOVE = ("move-member", "etcd03")
RESTORE = ("restore", "latest")

pytestmark = pytest.mark.slow


def assert_guarded(project: Project, task: tuple[str, ...]) -> None:
    with project.changed("cluster", settings=UNWORKABLE):
        project.inv(*task, "--yes").failed(3, "cipher-suites")
        assert "config-rejected" in project.refusal_kinds()
    with project.changed("cluster", settings=RESTRICTED):
        assert LOCKS_OUT in project.inv(*task, "--dry-run").ok().stderr
    with project.changed("cluster", settings={"snapshot-count": 777}):
        assert LOCKS_OUT not in project.inv(*task, "--dry-run").ok().stderr


@pytest.mark.timeout(600)
def test_member_and_restore_tasks_refuse_or_warn(ours: Project, hosts: Hosts) -> None:
    ours.inv("backup").ok()
    before = hosts.each("cat /etc/etcd/etcd.conf")
    for task in (ADD, REPLACE, MOVE, RESTORE):
        assert_guarded(ours, task)
    hosts.each("systemctl stop etcd; rm -r /var/lib/etcd/default.etcd", NAMES[1:])
    assert_guarded(ours, ("recover",))
    assert hosts.each("cat /etc/etcd/etcd.conf") == before

    with ours.changed("cluster", settings=RESTRICTED):
        ours.inv("recover", "--yes").ok()
        # The members have the restriction now, so a new one adds nothing to it.
        assert LOCKS_OUT not in ours.inv(*ADD).ok().stderr


def test_rotate_ca_refuses_a_key_type_that_the_cipher_suites_reject(
    project: NewProject,
) -> None:
    suites = {"cipher-suites": "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"}
    ours = project(cluster={"settings": suites}, pki={})
    ours.inv("deploy").ok()
    ours.inv("rotate-ca", "--dry-run").ok()
    with ours.changed("pki", key="rsa-2048"):
        ours.refuses(3, task=("rotate-ca", "--yes"), kind="config-rejected")


@pytest.mark.timeout(600)
def test_resumed_upgrade_accepts_only_harmless_settings(
    project: NewProject, hosts: Hosts
) -> None:
    ours = project(release=archives(hosts, VERSION, PATCH))
    ours.inv("deploy").ok()
    ours.inv("client.add", "apisix").ok()
    upgrade = ("upgrade", f"--to={PATCH}", "--no-canary")
    _, second = sorted(set(NAMES) - {leader(ours)})
    kill_at_restart(ours, second, *upgrade)

    for settings, kind in (
        (UNWORKABLE, "config-rejected"),
        ({"enable-grpc-gateway": False}, "other-changes"),
    ):
        with ours.changed("cluster", settings=settings):
            ours.inv(*upgrade).failed(3, *settings)
            assert kind in ours.refusal_kinds()
    with ours.changed("cluster", settings={"max-txn-ops": 256, **RESTRICTED}):
        assert LOCKS_OUT in ours.inv(*upgrade).ok().stderr
