"""Restoring earlier data after a recovery, corruption, a break-in or a rollback."""

import json
import re
import shlex

import pytest

from tests.support.cluster import alarms, kept
from tests.support.cluster.points_in_time import DAMAGE_DATABASE, record
from tests.support.hosts import NAMES, Hosts, Project, members
from tests.support.phrases import phrase
from tests.support.projects import NewProject

DATA = "/var/lib/etcd/default.etcd"
LATE = f"{kept.PREFIX}late/"
# Lists the temporary files of etcdops on a host.
WORK_FILES = "find /var/tmp /var/lib/etcd /dev/shm -name '.etcdops-*'"
# As on a busy host, etcd takes several seconds to open its database.
START_SLOWLY = """
mkdir -p /etc/systemd/system/etcd.service.d
cat >/etc/systemd/system/etcd.service.d/slow.conf <<END
[Service]
ExecStart=
ExecStart=/bin/sh -c 'sleep 5; exec /usr/local/bin/etcd'
RestartSec=2
END
systemctl daemon-reload
"""


def compact(project: Project) -> None:
    """Drop all history, as Kubernetes does every five minutes."""
    project.etcdctl(NAMES[0], f"compact --physical {kept.revision(project)}")


def delete_late_keys(project: Project) -> tuple[dict[str, str], int]:
    """Write keys that no backup contains, delete them, and compact.

    Return all keys and the revision from before the deletion.
    """
    kept.fill(project, "late", 100)
    before = kept.keys(project), kept.revision(project)
    project.etcdctl(NAMES[0], f"del --prefix {LATE}")
    project.etcdctl(NAMES[0], "put /after 1")
    compact(project)
    return before


def printed(said: str, task: str) -> list[str]:
    """Return the arguments of the last command for ``task`` in the output."""
    return shlex.split(re.findall(rf"inv ({task}(?: [^;\n]*)?)(?:;|$)", said, re.M)[-1])


def back_to(project: Project) -> str:
    return str(project.inv("status", "--json").json()["back_to"])


@pytest.mark.slow
def test_keys_deleted_before_a_recovery_can_be_restored(
    project: NewProject, hosts: Hosts
) -> None:
    """Only the WAL that `recover` set aside contains the keys."""
    new = project(ssh={"connect_timeout": 1})
    new.inv("deploy").ok()
    new.inv("backup").ok()
    keys, revision = delete_late_keys(new)
    record(hosts)
    promised = back_to(new)
    for name in NAMES[1:]:
        hosts.lab.off(name)
    new.inv("recover", "--yes").ok()
    new.config["members"] = members("etcd01")
    new.write()
    # A lost host may have made its first record a moment before the survivor did.
    # The records of compacted revisions are in times.compacted.
    records = "cd /var/lib/etcd/aside-* && cat times.compacted times"
    first_record = hosts.sh("etcd01", records, check=False).split()[0]
    assert back_to(new) in {promised, first_record.replace("Z", "+00:00")}
    unaided = new.inv("snapshot.changes", "--json").ok().json()
    assert unaided["changes"] == []
    (further,) = re.findall("--since=\\w+", new.inv("snapshot.changes").stderr)
    changes = new.inv("snapshot.changes", further, "--json").ok().json()["changes"]
    summaries = [(row["change"], row["prefix"], row["keys"]) for row in changes]
    assert ("deleted", LATE, 103) in summaries
    found = new.inv("snapshot.changes", further).ok().stdout
    assert f"--revision={revision}" in found
    new.inv(*printed(found, "restore-keys"), "--yes").ok()
    assert kept.keys(new) == keys | {"/after": "1"}
    new.inv(*printed(found, "restore"), "--yes").ok()
    assert kept.keys(new) == keys
    assert hosts.sh("etcd01", WORK_FILES) == ""


@pytest.mark.slow
@pytest.mark.parametrize("has_backup", [True, False])
def test_recover_loses_no_write_if_every_database_is_damaged(
    project: NewProject, hosts: Hosts, has_backup: bool
) -> None:
    """The test runs the command that `status` recommends."""
    new = project()
    new.inv("deploy").ok()
    kept.fill(new, "early")
    if has_backup:
        new.inv("backup").ok()
    before, revision = delete_late_keys(new)
    kept.fill(new, "last")
    keys = kept.keys(new)
    hosts.each("systemctl kill --signal=KILL etcd; systemctl stop etcd")
    hosts.each(DAMAGE_DATABASE)
    hosts.eventually(lambda: "inv recover" in new.inv("status").stderr)
    advice = printed(new.inv("status").stderr, "recover")

    found = new.inv("snapshot.changes", "--since=1h").ok().stdout
    assert f"--revision={revision}" in found
    plan = new.inv(*advice, "--dry-run").ok()
    assert f"{len(keys)} keys" in plan.stderr
    new.inv(*advice, "--yes").ok()
    for name in NAMES:
        assert kept.keys(new, name) == keys
    new.inv("restore", f"--revision={revision}", "--yes").ok()
    assert kept.keys(new) == before


@pytest.mark.slow
def test_damage_is_found_while_systemd_keeps_restarting_etcd(
    project: NewProject, hosts: Hosts
) -> None:
    """Most of the time, an etcd process exists and has not failed yet."""
    new = project().deployed()
    kept.fill(new, "early")
    keys = kept.keys(new)
    hosts.each("systemctl kill --signal=KILL etcd; systemctl stop etcd")
    hosts.each(START_SLOWLY + DAMAGE_DATABASE)
    restarts = "systemctl show -P NRestarts etcd"
    hosts.eventually(lambda: "0" not in hosts.each(restarts).values())

    for _ in range(3):
        advice = printed(new.inv("status").stderr, "recover")
        assert f"{len(keys)} keys" in new.inv(*advice, "--dry-run").ok().stderr


@pytest.mark.slow
def test_recover_includes_writes_that_only_damaged_members_have(
    project: NewProject, hosts: Hosts
) -> None:
    new = project().deployed()
    new.inv("backup").ok()
    kept.fill(new, "early")
    hosts.sh("etcd03", "systemctl stop etcd")
    hosts.eventually(lambda: new.etcdctl(NAMES[0], "put /a 1 || true") == "OK")
    kept.fill(new, "last")
    keys = kept.keys(new)
    hosts.each("systemctl kill --signal=KILL etcd; systemctl stop etcd", NAMES[:2])
    hosts.each(DAMAGE_DATABASE, NAMES[:2])
    damaged = "etcd01, etcd02: " + phrase("its data is damaged")
    hosts.eventually(lambda: damaged in new.inv("status").stderr)
    new.inv("recover", "--yes").ok()
    assert kept.keys(new, "etcd03") == keys


@pytest.mark.slow
def test_restore_to_a_revision_undoes_a_break_in(
    project: NewProject, hosts: Hosts
) -> None:
    """Users, permissions, passwords and leases return, and the database stays small."""
    new = project(cluster={"settings": {"quota-backend-bytes": alarms.QUOTA}})
    new.inv("deploy").ok()
    new.inv("auth-enable", "--yes").ok()
    new.inv("backup").ok()

    def etcdctl(words: str) -> str:
        return new.etcdctl(NAMES[0], words)

    def state() -> list[str]:
        asked = ("user list", "user get anna", "role get anna")
        return [etcdctl(words) for words in asked]

    for words in (
        "user add anna:old",
        "user add blog:old",
        "role add anna",
        "role grant-permission anna --prefix read /shop/",
        "user grant-role anna anna",
    ):
        etcdctl(words)
    lease = etcdctl("lease grant 86400").split()[1]
    etcdctl(f"put --lease={lease} /shop/session 1")
    revision = kept.revision(new)
    then = state()

    for words in (
        "user add mallory --no-password",
        "user grant-role mallory root",
        "user delete blog",
        "user passwd anna --interactive=false <<'END'\nnew\nEND",
        "role grant-permission anna --prefix readwrite /shop/",
        f"lease revoke {lease}",
    ):
        etcdctl(words)
    hosts.sh(NAMES[0], "head -c 1000000 /dev/zero | tr '\\0' x >/run/big")
    for _ in range(alarms.QUOTA // 1_000_000 + 4):  # Exceed the quota in total.
        etcdctl("put /big </run/big")
        compact(new)

    done = new.inv("restore", f"--revision={revision}", "--yes").ok()
    assert "mallory" in done.stderr
    assert state() == then
    assert etcdctl("--user=anna:old get /shop/session") == "/shop/session\n1"
    (session,) = json.loads(etcdctl("get /shop/session --write-out=json"))["kvs"]
    left = json.loads(etcdctl(f"lease timetolive {session['lease']:x} -w json"))
    assert left["ttl"] > 86_000
    assert kept.status(new)["dbSize"] < 1_000_000


@pytest.mark.slow
def test_restore_without_a_wal_warns_that_only_keys_are_rewound(
    project: NewProject, hosts: Hosts
) -> None:
    """The restore runs on new hosts, and also reinstalls the backup schedule."""
    new = project().deployed()
    new.inv("snapshot.schedule").ok()
    lease = new.etcdctl(NAMES[0], "lease grant 86400").split()[1]
    new.etcdctl(NAMES[0], f"put --lease={lease} /session 1")
    revision = kept.revision(new)
    new.etcdctl(NAMES[0], f"lease revoke {lease}")
    new.inv("backup").ok()
    hosts.bare()

    words = "restore", f"--revision={revision}"
    plan = new.inv(*words, "--dry-run").ok().stderr
    assert phrase("only the keys are reverted") in plan
    assert phrase("whose lease has since expired") in plan
    done = new.inv(*words, "--yes").ok()
    assert "inv upkeep.schedule" in done.stderr
    timers = hosts.each("systemctl is-active etcdops-backup.timer")
    assert set(timers.values()) == {"active"}
    newest = new.inv("snapshot.list", "--json").json()["backups"][0]
    assert newest["purpose"] == "backup"
    assert int(newest["cluster_id"], 16) == kept.cluster_id(new)
    hosts.eventually(lambda: "/session" not in kept.keys(new), 90)


@pytest.mark.slow
def test_deletion_is_found_in_an_idle_cluster_after_a_restart(
    project: NewProject, hosts: Hosts
) -> None:
    """The history is fully compacted, and --since predates the cluster."""
    new = project().deployed()
    new.inv("restore", new.inv("backup", "--json").json()["name"], "--yes").ok()
    keys, revision = delete_late_keys(new)
    new.inv("restart").ok()
    found = new.inv("snapshot.changes", "--since=2d", "--json").ok().json()
    assert found["revision_before"] == revision
    (by,) = found["changes"][1]["by"]
    assert (by["client"], by["member"]) == ("root", NAMES[0])
    new.inv("restore-keys", LATE, f"--revision={revision}", "--yes").ok()
    assert kept.keys(new) == keys | {"/after": "1"}


@pytest.mark.slow
def test_backup_from_before_a_rollback_is_used_only_by_name(
    project: NewProject, hosts: Hosts
) -> None:
    """After a rollback, the same revision numbers refer to different writes."""
    new = project().deployed()
    new.inv("stop", "--yes").ok()
    hosts.each(f"rm -rf /var/tmp/old; cp -a {DATA} /var/tmp/old")
    new.inv("start").ok()
    for number in range(12):
        new.etcdctl(NAMES[0], f"put /lost/{number} 1")
    lost = new.inv("backup", "--json").ok().json()["name"]
    new.inv("stop", "--yes").ok()
    hosts.each(f"rm -r {DATA}; mv /var/tmp/old {DATA}")
    new.inv("start").ok()
    keys, revision = delete_late_keys(new)

    found = new.inv("snapshot.changes", "--since=1", "--json").ok().json()
    assert found["revision_before"] == revision
    new.inv("restore", f"--revision={revision}", "--yes").ok()
    assert kept.keys(new) == keys
    new.inv("restore", lost, f"--revision={revision}", "--yes").ok()
    assert list(kept.keys(new)) == [f"/lost/{n}" for n in range(revision - 1)]
