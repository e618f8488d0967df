"""destroy on real hosts: what it removes, what it keeps, and the way back."""

from __future__ import annotations

import re
import signal
from pathlib import Path

import pytest

from etcdops.tasks.lab.host_kind import ENTERPRISE
from tests.hosts import NAMES, START_FIREWALLD, Hosts, Project, members
from tests.lab import kept
from tests.lab.archiver import hinted
from tests.lab.conftest import NewProject
from tests.lab.held_commands import let_go
from tests.lab.members import address
from tests.lab.writer import Writer

pytestmark = pytest.mark.slow

FIRST = NAMES[0]
OURS = r"""
find /etc /opt /usr/local /var/lib /var/backups -xdev -name '*etcd*' -prune
systemctl list-units --all --no-legend --plain '*etcd*' | cut -d' ' -f1
getent passwd etcd | cut -d: -f1
"""
DESTROY = ("destroy", "--yes")


def traces(hosts: Hosts) -> set[str]:
    """Files, units and accounts of any host that are named after etcd."""
    return set(" ".join(hosts.each(OURS).values()).split())


def test_the_cluster_comes_back_after_it_was_destroyed(
    project: NewProject, hosts: Hosts
) -> None:
    hosts.each("rm -rf /opt/etcd*; mkdir -p /var/lib/prometheus")
    before = traces(hosts)
    new = project(
        backup={"keep": {"last": 1}}, monitoring={"textfiles": "/var/lib/prometheus"}
    )
    for task in ("deploy", "snapshot.schedule", "export-metrics", "backup"):
        new.inv(task).ok()
    stored = set(new.folder.glob("backups/**/*.json"))
    kept.fill(new, "later")
    keys = kept.keys(new)

    asked = new.refuses(3, task=["destroy"], kind="no-terminal").stderr
    # The leader comes last, whichever member that is.
    assert re.search("etcd03.*  remove /etc/systemd/system/etcdops-backup.timer", asked)
    assert "connected now from other hosts" in asked
    done = new.as_planned(*DESTROY)
    assert traces(hosts) == before | {"/var/lib/etcd", "/var/backups/etcd", "etcd"}
    hosts.each("test -d /var/lib/etcd/aside-*/default.etcd/member/wal")
    assert stored < set(new.folder.glob("backups/**/*.json"))
    assert new.inv(*DESTROY).ok().stdout.startswith("nothing to do")

    new.inv(*hinted(done.stderr, "destroy"), "--yes").ok()
    assert traces(hosts) == before
    assert hinted(done.stdout, "restore") == ["restore", "latest"]
    new.inv("restore", "latest", "--yes").ok()
    assert kept.keys(new) == keys
    hosts.each("systemctl is-active etcdops-backup.timer")


def test_no_write_is_lost_and_other_disks_are_emptied(
    project: NewProject, hosts: Hosts, disks: None
) -> None:
    folders = {"data_dir": "/disks/data", "wal_dir": "/disks/log"}
    new = project(members=members(FIRST), cluster=folders)
    new.inv("deploy").ok()
    with Writer(new) as writer:
        writer.goes_on()
        first = new.inv(*DESTROY).ok()
    done = new.inv(*DESTROY, "--delete-data").ok()
    assert hinted(done.stdout, "restore") == hinted(first.stdout, "restore")
    assert hosts.sh(FIRST, OURS) == ""
    assert hosts.sh(FIRST, "find /disks/*/ -mindepth 1 ! -name lost+found") == ""
    new.inv(*hinted(done.stdout, "restore"), "--yes").ok()
    assert {*writer.acknowledged} <= kept.keys(new).keys()


def test_what_forbids_it_and_a_run_that_is_killed(
    project: NewProject, hosts: Hosts
) -> None:
    new = project(members=members(FIRST))
    hosts.put(FIRST, "/etc/etcd/etcd.conf", "ETCD_NAME=theirs")
    new.refuses(3, task=DESTROY, kind="foreign-etcd")
    hosts.sh(FIRST, "rm /etc/etcd/etcd.conf; touch /etc/etcd/notes")
    new.inv("deploy").ok()
    with new.changed("cluster", name="staging"):
        new.refuses(3, task=DESTROY, kind="other-cluster")
    new.config["backup"] = {}
    with new.changed("backup", dir="config.yaml/no-folder"):
        new.refuses(1, "inv stop; then run the same command again", task=DESTROY)

    held = hosts.hold(FIRST, "rm", '[ "$3" = /etc/systemd/system/etcd.service ]')
    run = new.start(*DESTROY)
    held.reached()
    run.signal(signal.SIGKILL)
    run.end()
    let_go(hosts, "rm")
    assert "/etc/etcd stays" in new.inv(*DESTROY).ok().stderr
    assert hosts.sh(FIRST, "ls /etc/etcd /opt").split() == [
        "/etc/etcd:",
        "notes",
        "/opt:",
    ]
    new.inv("deploy").ok()
    assert kept.keys(new) == {}


def test_only_our_firewall_rules_are_removed(hosts: Hosts, tmp_path: Path) -> None:
    name = "etcd04"
    rules = "firewall-cmd --list-rich-rules; firewall-cmd --permanent --list-rich-rules"
    own_rule = 'rule port port="9100" protocol="tcp" accept'
    hosts.bare()
    with hosts.more(4, kinds=[ENTERPRISE]):
        hosts.sh(name, f"dnf -y install tar; {START_FIREWALLD}")
        hosts.sh(name, f"firewall-cmd --add-rich-rule='{own_rule}'")
        new = Project(
            hosts,
            tmp_path,
            members=[{"name": name, "address": address(name)}],
            ssh={"user": "ops", "connect_timeout": 10},
            firewall={"clients": [address(FIRST)]},
        )
        new.inv("deploy").ok()
        assert "2379" in hosts.sh(name, rules)
        new.as_planned(*DESTROY)
        assert hosts.sh(name, rules) == own_rule
