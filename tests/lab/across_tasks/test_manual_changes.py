"""Advice to change a host by hand is followed, and the result survives a reboot."""

import re

import pytest

from etcdops.formats.etcd.credentials import PASSWORD_ENV_VAR
from etcdops.paths import CONF, DATA_DIR, STATE_DIR
from tests.support.cluster import kept
from tests.support.cluster.releases import archives, on
from tests.support.cluster.retire import retire, stays_down_after_a_reboot
from tests.support.hosts import NAMES, OLD, Hosts, Project, members
from tests.support.phrases import phrase
from tests.support.procedures import code_blocks, filled_in, run_tasks
from tests.support.projects import NewProject

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("service_wants_etcd")]


def survives_restarts(project: Project, name: str, keys: dict[str, str]) -> None:
    """Restart every member, reboot the host ``name``, and compare the keys."""
    project.inv("restart").ok()
    project.inv("reboot", name).ok()
    for member in NAMES:
        assert kept.keys(project, member) == keys
    project.healthy()


def deployed(project: Project) -> dict[str, str]:
    """Deploy the cluster, write some keys, and return them."""
    project.inv("deploy").ok()
    kept.fill(project, "before")
    return kept.keys(project)


def test_member_is_replaced_after_its_unwanted_writes_are_set_aside(
    project: NewProject, hosts: Hosts
) -> None:
    """Two members revert to old data, so only etcd03 has the last writes."""
    ours, others, copy = project(), NAMES[:2], "/root/copy"
    keys = deployed(ours)
    ours.inv("stop", "--yes").ok()
    hosts.each(f"cp -a {DATA_DIR} {copy}", others)
    ours.inv("start").ok()
    kept.fill(ours, "unwanted", name="etcd03")
    hosts.each("systemctl kill -s KILL etcd; systemctl stop etcd")
    hosts.each(f"rm -r {DATA_DIR}; mv {copy} {DATA_DIR}; systemctl start etcd", others)
    # Force another election; otherwise etcd03 could still lead, and lose nothing.
    hosts.each("systemctl restart etcd", others)
    hosts.sh("etcd03", "systemctl start --no-block etcd")
    hosts.eventually(lambda: phrase("writes are missing") in ours.inv("status").stderr)

    replace = "replace-member", "etcd03", "--yes"
    refusal = ours.inv(*replace).failed(3)
    assert "last-copy-of-writes" in ours.refusal_kinds()
    commands = re.search(r"systemctl stop etcd; mv \S+ \S+\.old", refusal.stderr)
    assert commands, refusal
    hosts.sh("etcd03", commands[0])
    ours.inv(*replace).ok()
    survives_restarts(ours, "etcd03", keys)


def test_unused_copy_is_set_aside_on_all_hosts_at_once(
    project: NewProject, hosts: Hosts
) -> None:
    ours, copy = project(), f"{STATE_DIR}/copy"
    keys = deployed(ours)
    point_to_copy = f"sed -i '/^ETCD_DATA_DIR=/s,=.*,={copy},' {CONF}"
    hosts.each(f"cp -a {DATA_DIR} {copy} && {point_to_copy}")

    refusal = ours.inv("restart").failed(3)
    commands = re.search(
        r"systemctl stop etcd && mv -T \S+ \S+\.unused", refusal.stderr
    )
    assert commands, refusal
    hosts.each(commands[0])
    ours.inv("deploy", "--yes").ok()
    survives_restarts(ours, "etcd02", keys)


def test_documented_steps_free_a_host_of_a_former_cluster(
    project: NewProject, hosts: Hosts, tmp_path_factory: pytest.TempPathFactory
) -> None:
    former = Project(
        hosts,
        tmp_path_factory.mktemp("former"),
        cluster={"name": "former"},
        members=members("etcd02"),
    )
    ours = project()
    former.inv("deploy").ok()
    former.inv("put", "/former", "unwanted").ok()

    retire(hosts, "etcd02", frees_host=True)
    stays_down_after_a_reboot(hosts, "etcd02")
    assert hosts.sh("etcd02", "grep -rls 'PRIVATE KEY' /etc/etcd; true") == ""
    ours.inv("deploy", "--yes").ok()
    survives_restarts(ours, "etcd02", {})


def test_restore_upgrades_3_4_with_authentication(
    project: NewProject, hosts: Hosts
) -> None:
    ours = project(version="3.4.23", release=archives(hosts, "3.4.23", OLD))
    keys = deployed(ours)
    ours.inv("auth-enable", "--yes").ok()
    ours.inv("upgrade", f"--to={OLD}", "--no-canary").failed(3, "inv restore latest")

    ours.inv("backup").ok()
    ours.inv("config", "cluster.version", OLD).ok()
    ours.inv("restore", "latest", "--yes").ok()
    assert on(hosts) == {OLD}
    assert ours.etcdctl("etcd01", "auth status | head -n 1").endswith("true")
    survives_restarts(ours, "etcd02", keys)


def test_restore_recovers_from_a_lost_password_without_tls(project: NewProject) -> None:
    ours = project(tls=False, auth={})
    keys = deployed(ours)
    backup = ours.inv("backup", "--json").ok().json()["name"]
    with ours.changed("auth", user="root"):
        ours.env = {PASSWORD_ENV_VAR: "lost"}
        ours.inv("auth-enable", "--yes").ok()
    ours.env = {}

    (block,) = code_blocks("access.md", "Recover from a lost password")
    stop, restore = filled_in(block, {"BACKUP": backup}).splitlines()
    run_tasks(ours, stop)
    run_tasks(ours, restore, "--yes")
    survives_restarts(ours, "etcd02", keys)
