"""Separate disks for the data directory and the WAL."""

import re

import pytest

from etcdops import paths
from tests.support.clients.writer import Writer
from tests.support.cluster.disks import BOTH, DISKS
from tests.support.cluster.findings import findings
from tests.support.hosts import NAMES, Hosts
from tests.support.phrases import phrase
from tests.support.projects import NewProject


@pytest.mark.slow
def test_separate_disks_work_from_the_first_deploy(
    project: NewProject, hosts: Hosts, disks: None
) -> None:
    ours = project()
    ours.config["cluster"] |= {"data_dir": "/disks/data", "wal_dir": "/disks/log"}
    ours.write()
    ours.refuses(3, "/disks/data")
    assert "etcd03" in ours.refusal_kinds()["disk-in-the-way"]
    ours.config["members"][2]["data_dir"] = "/var/lib/etcd"
    ours.write()
    ours.inv("deploy").ok()
    assert hosts.each(DISKS) == dict.fromkeys(NAMES, BOTH)
    rows = ours.inv("doctor", "--json").json()["findings"]
    assert [row for row in rows if row["level"] == "error"] == []
    hosts.sh(
        "etcd01",
        "fallocate -l $(($(stat -f -c '%a * %S' /disks/log) - (100 << 20)))"
        " /disks/log/other",
    )
    warnings = findings(ours.inv("doctor", "--json"), "room", "warning")
    assert any(name == "etcd01" and "/disks/log" in text for name, text in warnings)
    hosts.sh("etcd01", "rm /disks/log/other")
    ours.inv("backup").ok()
    ours.inv("restore", "latest", "--yes").ok()
    assert hosts.each(DISKS) == dict.fromkeys(NAMES, BOTH)
    (old,) = {
        row["name"]
        for row in ours.inv("snapshot.list", "--set-aside", "--json").ok().json()
    }
    ours.inv("snapshot.drop", old, "--yes").ok()
    assert set(hosts.each("ls /disks/log | grep -c ^etcd-").values()) == {"1"}
    hosts.sh("etcd01", "systemctl stop etcd var-lib-etcd.mount; umount /disks/data")
    ours.inv("start").failed(3, paths.DATA_DIR)
    assert ours.refusal_kinds()["data-gone"] == ["etcd01"]
    assert hosts.sh(
        "etcd01", "systemctl start etcd 2>&1; systemctl is-active etcd; true"
    ).endswith("\ninactive")
    hosts.sh("etcd01", "mount -o loop /disks/data.img /disks/data")
    ours.inv("start").ok()
    ours.healthy()


@pytest.mark.slow
def test_unit_guard_does_not_follow_the_wal_link(
    project: NewProject, hosts: Hosts, disks: None
) -> None:
    """SELinux may forbid systemd to follow the link.

    The start guard must work regardless, and updating it must not restart a member.
    """
    ours = project(cluster={"wal_dir": "/disks/log"})
    ours.inv("deploy").ok()
    unit = hosts.sh("etcd01", f"cat {paths.UNIT}")
    through_link = re.findall(r"(?m)^(\w+)=.*member/(?:wal|log)", unit)
    assert through_link == ["ExecStartPre"]

    earlier = re.sub(r"# The rest of the guard.*\n.*\n", "", unit).replace(
        f"AssertPathExists=|{paths.DATA_DIR}/member/snap",
        f"AssertPathExistsGlob=|{paths.WAL_DIR}/*.wal",
    )
    hosts.put("etcd01", paths.UNIT, earlier, 0o644)
    hosts.sh("etcd01", "rm /etc/etcd/written.sha256")  # earlier releases had none
    plan = ours.inv("deploy", "--dry-run").ok()
    assert phrase("so the next deploy removes it") not in plan.stderr
    assert ours.inv("deploy", "--json").ok().json()["restarted"] == []
    assert hosts.sh("etcd01", f"cat {paths.UNIT}") == unit
    ours.inv("verify", "--", "-k", "data_is_gone").ok()

    hosts.sh("etcd01", f"systemctl stop etcd; mv {paths.WAL_DIR}/*.wal /disks")
    hosts.sh("etcd01", f"! systemctl start etcd && ! ls {paths.WAL_DIR}/*.wal")
    ours.inv("status").failed(5, "etcd01: ", phrase("its WAL files are missing"))
    ours.inv("replace-member", "etcd01", "--yes").ok()

    needs = "AssertPathExists=/disks/other"
    hosts.put("etcd02", f"{paths.DROP_INS}/test.conf", f"[Unit]\n{needs}", 0o644)
    hosts.sh("etcd02", "systemctl daemon-reload && ! systemctl restart etcd")
    ours.inv("status").failed(5, "etcd02: ", needs)


@pytest.mark.slow
def test_data_moves_to_new_disks_without_lost_writes(
    project: NewProject, hosts: Hosts, disks: None
) -> None:
    ours = project()
    ours.inv("deploy").ok()
    ours.config["cluster"] |= {"data_dir": "/disks/data", "wal_dir": "/disks/log"}
    # This host already has a disk there.
    ours.config["members"][2]["data_dir"] = "/var/lib/etcd"
    ours.write()
    with Writer(ours) as writer:
        ours.refuses(3, "/disks/data", "/disks/log")
        assert {"etcd01", "etcd03"} <= {*ours.refusal_kinds()["data-in-other-folder"]}
        for name in NAMES:
            ours.inv("replace-member", name, "--yes").ok()
            writer.goes_on()
    assert not writer.lost()
    assert hosts.each(DISKS) == dict.fromkeys(NAMES, BOTH)
    assert ours.inv("deploy", "--json").ok().json()["changes"] == []
