"""The manual changes that a host's preflight checks advise, followed on real hosts."""

import re
from pathlib import Path

import pytest

from etcdops.formats.etcd.runtime import RETIRE_MEMBER
from tests.support.cluster.retire import retire
from tests.support.hosts import Hosts, Project, members
from tests.support.projects import NewProject

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("service_wants_etcd")]


def survives_a_reboot(ours: Project, name: str) -> None:
    ours.hosts.lab.off(name)
    ours.hosts.lab.on(name)
    ours.hosts.eventually(lambda: ours.inv("status").code == 0)
    assert ours.inv("get", "/before").ok().stdout == "1"


def test_stray_binary_is_moved_and_another_program_is_stopped(
    project: NewProject, hosts: Hosts
) -> None:
    ours = project(members=members("etcd01"))
    hosts.sh(
        "etcd01",
        "cp /usr/bin/true /usr/local/bin/etcd; systemd-run --quiet --unit=test-port"
        " --property=Type=notify /usr/sbin/sshd -D -p 2380",
    )
    advice = ours.refuses(3, kind="port-taken").stderr
    (move,) = re.findall("mv .*", advice)
    (pid,) = re.findall(r"\(pid (\d+)\); unless it", advice)
    hosts.sh("etcd01", f"{move}; kill {pid}")
    ours.inv("deploy").ok()
    ours.inv("put", "/before", "1").ok()
    survives_a_reboot(ours, "etcd01")


def test_symlinked_data_becomes_the_data_dir(project: NewProject, hosts: Hosts) -> None:
    ours = project(members=members("etcd01"))
    ours.inv("deploy").ok()
    ours.inv("put", "/before", "1").ok()
    target = "/var/lib/etcd-moved"
    hosts.sh(
        "etcd01",
        f"systemctl stop etcd; mv /var/lib/etcd {target}; ln -s {target} /var/lib/etcd",
    )
    (remove,) = re.findall("rm [^;]*", ours.refuses(3, kind="data-is-symlink").stderr)
    hosts.sh("etcd01", remove)
    with ours.changed("cluster", data_dir=target):
        ours.inv("deploy").ok()
        survives_a_reboot(ours, "etcd01")


def test_member_of_a_retired_cluster_is_set_aside_and_joins(
    project: NewProject, hosts: Hosts, tmp_path: Path
) -> None:
    (tmp_path / "retired").mkdir()
    retired = Project(hosts, tmp_path / "retired", tls=False, members=members("etcd02"))
    retired.inv("deploy").ok()
    ours = project(tls=False, members=members("etcd01"))
    ours.inv("deploy").ok()
    ours.inv("put", "/before", "1").ok()
    ours.config["members"] = members("etcd01", "etcd02")
    ours.write()
    add = ("add-member", "etcd02")
    ours.refuses(3, RETIRE_MEMBER, task=add, kind="data-of-other-cluster")
    retire(hosts, "etcd02", frees_host=True)
    ours.inv(*add).ok()
    survives_a_reboot(ours, "etcd02")
