"""destroy on real hosts: what it removes, what it keeps, and restoring afterward."""

import re
import shutil
from pathlib import Path

import pytest

from etcdops.tasks.lab.host_kind import ENTERPRISE
from tests.support.clients.writer import Writer
from tests.support.cluster import kept
from tests.support.cluster.archiver import CONTINUOUS, hinted
from tests.support.cluster.members import address
from tests.support.hosts import NAMES, START_FIREWALLD, Hosts, Project, members
from tests.support.phrases import phrase
from tests.support.projects import NewProject
from tests.support.scenarios.long_lived import LongLived

pytestmark = pytest.mark.slow

FIRST = NAMES[0]
OURS = r"""
find /etc /opt /usr/local /var/lib /var/backups -xdev -name '*etcd*' -prune
systemctl list-units --all --no-legend --plain '*etcd*' | cut -d' ' -f1
getent passwd etcd | cut -d: -f1
"""
DESTROY = ("destroy", "--yes")


def traces(hosts: Hosts) -> set[str]:
    """Return the files, units and accounts on any host that are named after etcd."""
    return set(" ".join(hosts.each(OURS).values()).split())


def test_destroyed_cluster_can_be_restored(project: NewProject, hosts: Hosts) -> None:
    hosts.each("rm -rf /opt/etcd*; mkdir -p /var/lib/prometheus")
    before = traces(hosts)
    new = project(
        backup={"keep": {"last": 1}}, monitoring={"textfiles": "/var/lib/prometheus"}
    )
    for task in ("deploy", "snapshot.schedule", "export-metrics", "backup"):
        new.inv(task).ok()
    stored = set(new.directory.glob("backups/**/*.json"))
    kept.fill(new, "later")
    keys = kept.keys(new)

    asked = new.refuses(3, task=["destroy"], kind="no-terminal").stderr
    # The order of the hosts varies, because the leader comes last.
    assert re.search("etcd03.* " + phrase("remove its files, keys and timers"), asked)
    planned = new.inv("destroy", "--dry-run").ok().stdout
    assert re.search("etcd03 .*/etc/systemd/system/etcdops-backup.timer", planned)
    assert phrase("connected now from") in asked
    done = new.as_planned(*DESTROY)
    assert traces(hosts) == before | {"/var/lib/etcd", "/var/backups/etcd", "etcd"}
    hosts.each("test -d /var/lib/etcd/aside-*/default.etcd/member/wal")
    assert stored < set(new.directory.glob("backups/**/*.json"))
    assert new.inv(*DESTROY).ok().stdout.startswith(phrase("nothing to do"))

    new.inv(*hinted(done.stderr, "destroy"), "--yes").ok()
    assert traces(hosts) == before
    assert hinted(done.stdout, "restore") == ["restore", "latest"]
    new.inv("install", "distribute", "configure").ok()
    refusal = new.inv("start", "--dry-run").failed(3).stderr
    assert hinted(refusal, "restore") == ["restore", "latest"]
    new.inv("restore", "latest", "--yes").ok()
    assert kept.keys(new) == keys
    hosts.each("systemctl is-active etcdops-backup.timer")


def test_no_write_is_lost_and_other_disks_are_emptied(
    project: NewProject, hosts: Hosts, disks: None
) -> None:
    directories = {"data_dir": "/disks/data", "wal_dir": "/disks/log"}
    new = project(members=members(FIRST), cluster=directories)
    new.inv("deploy").ok()
    with Writer(new) as writer:
        writer.goes_on()
        first = new.inv(*DESTROY).ok()
    done = new.inv(*DESTROY, "--delete-data").ok()
    assert hinted(first.stdout, "restore") == ["restore", "latest"]
    assert hosts.sh(FIRST, OURS) == ""
    assert hosts.sh(FIRST, "find /disks/*/ -mindepth 1 ! -name lost+found") == ""
    new.inv(*hinted(done.stdout, "restore"), "--yes").ok()
    assert {*writer.acknowledged} <= kept.keys(new).keys()


def test_stopped_members_are_backed_up_first(
    long_lived: LongLived, hosts: Hosts
) -> None:
    """The members are killed during writes, so the store is behind their WAL.

    destroy must keep the data while the store is unusable. Once it has succeeded, the
    store alone must be enough to restore every acknowledged write.
    """
    cluster = long_lived()
    new = cluster.project
    new.config["backup"]["continuous"] = CONTINUOUS
    new.write()
    for task in ("snapshot.schedule", "upkeep"):
        new.inv(task).ok()
    with Writer(new) as writer:
        writer.goes_on()
        hosts.each(
            "systemctl disable etcd; systemctl kill -s KILL etcd; systemctl stop etcd"
        )
    with new.changed("backup", dir="config.yaml/no-folder"):
        new.inv(*DESTROY, "--delete-data").failed(1, phrase("nothing was removed"))
    hosts.each("test -d /var/lib/etcd/default.etcd/member/wal")

    # userdel keeps a group that has another member.
    hosts.sh(FIRST, "usermod -aG etcd nobody")
    new.inv(*DESTROY, "--delete-data").ok()
    wal_files = hosts.each("find /var/lib -name '*.wal'")
    assert set(wal_files.values()) == {""}
    new.inv("restore", "latest", "--yes").ok()
    hosts.sh(FIRST, "gpasswd -d nobody etcd")
    cluster.assert_contents_survived()
    assert {*writer.acknowledged} <= kept.keys(new).keys()
    hosts.each("systemctl is-active etcdops-backup.timer")


def test_data_stays_on_this_machine_if_the_store_fails(project: NewProject) -> None:
    new = project(members=members(FIRST), backup={"dir": "config.yaml/no-folder"})
    for task in ("deploy", "put /a 1", "stop --yes"):
        new.inv(*task.split()).ok()
    done = new.inv(*DESTROY).ok()
    new.inv(*DESTROY, "--delete-data").ok()
    new.inv(*hinted(done.stdout, "restore"), "--yes").ok()
    assert kept.keys(new) == {"/a": "1"}


def test_files_of_a_store_or_another_cluster_stay(
    project: NewProject, hosts: Hosts
) -> None:
    backups = "/var/backups/etcd"
    new = project(members=members(FIRST))
    for task in ("deploy", "snapshot.schedule"):
        new.inv(task).ok()
    namesake = f"{backups}/test-20260101T000000Z-r5"
    other = "/var/lib/etcd/aside-other/etc/etcd"
    moved = "/var/lib/etcd.old-20260101T000000Z"
    hosts.sh(
        FIRST,
        f"""systemctl start etcdops-backup.service; mkdir -p {other} {moved}/aside-1
        sed 's/{address(FIRST)}/192.0.2.1/g' {backups}/*.json >/root/other.json
        mv /root/other.json {namesake}.json; touch {namesake}.db
        sed 's/"test"/"other"/' /etc/etcd/identity.json >{other}/identity.json""",
    )
    done = new.inv(*DESTROY, "--delete-data").ok()
    assert (
        "aside-other" + phrase(" is kept, because it contains a store") in done.stderr
    )
    left = hosts.sh(FIRST, f"ls -d {backups}/* /var/lib/etcd*/*").split()
    assert left == [f"{namesake}.db", f"{namesake}.json", "/var/lib/etcd/aside-other"]

    # An SFTP store in the same directory is recognizable only by its manifests.
    on_host = Path(f"/proc/{hosts.pid(FIRST)}/root{backups}")
    for path in new.directory.glob("backups/test-*"):
        shutil.copy(path, on_host)
    stored = {*on_host.iterdir()}
    new.inv(*DESTROY, "--delete-data").ok()
    assert {*on_host.iterdir()} == stored


def test_destroy_refuses_when_unsafe_and_keeps_foreign_files(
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
        new.refuses(1, "inv stop", "inv destroy", task=DESTROY)

    done = new.inv(*DESTROY).ok()
    assert (
        "/etc/etcd" + phrase(" is kept, because it contains unmanaged") in done.stderr
    )
    assert hosts.sh(FIRST, "ls /etc/etcd /opt").split() == [
        "/etc/etcd:",
        "notes",
        "/opt:",
    ]
    new.inv(*hinted(done.stdout, "deploy")).ok()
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
