"""Continuous backup: archiving the WAL, and restoring from the store alone."""

import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.builders.age_keys import age
from tests.support.clients.writer import Writer
from tests.support.cluster import kept
from tests.support.cluster.archiver import (
    CONTINUOUS,
    ArchiverProcess,
    deployed,
    everything,
    hinted,
    stored_files,
)
from tests.support.cluster.authentication import WORD
from tests.support.cluster.members import address
from tests.support.cluster.releases import archives
from tests.support.cluster.sftp_store import SFTP_FOLDER
from tests.support.hosts import NAMES, OLD, PATCH, Hosts, Project, members
from tests.support.phrases import phrase
from tests.support.projects import NewProject
from tests.support.scenarios.long_lived import LongLived
from tests.support.services.s3 import BUCKET, KEY, SECRET, S3Server

DATA = "/var/lib/etcd/default.etcd"
COPY = "/var/tmp/copy"
LOGIN = {
    "AWS_ACCESS_KEY_ID": KEY,
    "AWS_SECRET_ACCESS_KEY": SECRET,
    "AWS_EC2_METADATA_DISABLED": "true",
}
# 56 of these puts write 70 MB, which starts a new WAL segment. Each record is larger
# than one read. Zeros are used because they are fast to compress and send.
FILL_A_FILE = """put --command-timeout=50s /large <<END >/dev/null
$(head -c 900000 /dev/zero | base64 -w0)
END"""


LOST_WRITES = phrase("has lost writes that")


def reads_from(name: str) -> str:
    """Return the line with which the archiver reports its source."""
    return phrase(f"reading the WAL from {name}")


@pytest.mark.timeout(400)
def test_cluster_is_restored_from_the_bucket_alone(
    project: NewProject,
    hosts: Hosts,
    s3: S3Server,
    tmp_path: Path,
) -> None:
    """Only the bucket, the secret key and config.yaml are left."""
    backup = {
        "continuous": CONTINUOUS,
        "s3": {"bucket": BUCKET, "endpoint": s3.section().endpoint},
        "age": age(tmp_path).model_dump(),
    }
    old = project(backup=backup)
    old.env |= LOGIN
    old.inv("deploy").ok()
    old.inv("status").failed(5, phrase("no WAL for this cluster"))
    with ArchiverProcess(old, s3.bucket) as archiver:
        archiver.catches_up()
        kept.fill(old, "early")
        old.etcdctl("etcd01", "user add anna:a-password")
        early = archiver.catches_up()
        then = everything(old)
        old.etcdctl("etcd01", f"del --prefix {kept.PREFIX}early/")
        lease = old.etcdctl("etcd01", "lease grant 3000").split()[1]
        old.etcdctl("etcd01", f"put /leased a-secret-value --lease={lease}")
        old.etcdctl("etcd01", "user add berta:a-password")
        old.inv("compact", "--keep=0").ok()
        archiver.catches_up()
        (span,) = old.inv("status", "--json").ok().json()["stored_log"]
        assert span["from"] < early.isoformat() < span["to"]
        last = everything(old)
        hosts.bare()
    assert all(file.kind == "gz.age" for file in stored_files(s3.bucket))

    (tmp_path / "elsewhere").mkdir()
    new = Project(hosts, tmp_path / "elsewhere", backup=backup)
    new.env |= LOGIN
    assert phrase("recovery window of") in new.inv("snapshot.list").ok().stdout
    changes = new.inv("snapshot.changes", "--since=1h", "--json").ok().json()["changes"]
    assert ("deleted", 33) in [(one["change"], one["count"]) for one in changes]
    done = new.inv("restore", "latest", "--yes").ok()
    summary = done.stderr.partition(phrase("contains all writes up to"))[0]
    assert phrase("no member is responding") in summary
    assert everything(new) == last
    assert new.etcdctl("etcd01", "user list").split() == ["anna", "berta"]
    assert 3000 in [pair.get("lease") for pair in last]

    at = f"--at={early:%Y-%m-%dT%H:%M:%SZ}"
    hosts.each("rm -rf /var/lib/etcd/aside-*")
    new.inv("restore-keys", f"{kept.PREFIX}early/", at, "--yes").ok()
    assert len(kept.keys(new)) == len(then) + 1
    hosts.bare()
    new.inv("restore", at, "--yes").ok()
    assert everything(new) == then
    assert new.etcdctl("etcd01", "user list") == "anna"


@pytest.mark.fault
@pytest.mark.timeout(600)
def test_archive_survives_member_store_and_archiver_failures(
    long_lived: LongLived, hosts: Hosts, tmp_path: Path
) -> None:
    """The archive stays contiguous, and restores every write that it has caught up to.

    The archiver starts on a cluster whose first WAL file is gone. It then has to
    switch members twice, share the store with a second archiver, resume after being
    killed, and wait for a missing store.
    """
    notifications = tmp_path / "notifications"
    notifications.touch()
    old = long_lived()
    cluster = old.project
    cluster.config["backup"]["continuous"] = CONTINUOUS
    cluster.config["notify"] = {"command": f"cat >>{notifications}"}
    cluster.write()
    store = cluster.directory / "backups"
    with Writer(cluster, patience=1) as writer, ArchiverProcess(cluster) as archiver:
        archiver.says(reads_from("etcd01"))
        hosts.sh("etcd01", "systemctl stop etcd")
        archiver.says(reads_from("etcd02"))
        hosts.sh("etcd01", "systemctl start etcd")
        hosts.firewall("etcd02", "drop")
        try:
            archiver.says(reads_from("etcd03"))
        finally:
            hosts.firewall("etcd02", "")

        with ArchiverProcess(cluster) as second:
            second.says(reads_from(""))
            archiver.catches_up()
        archiver.end()
        writer.goes_on()
        archiver.start()
        archiver.catches_up()

        store.rename(tmp_path / "away")
        hosts.eventually(notifications.read_text, 120)
        assert phrase("the continuous backup") in notifications.read_text()
        writer.goes_on()
        (tmp_path / "away").rename(store)
        archiver.catches_up()
        written = set(writer.acknowledged)
        archiver.catches_up()
        assert len(cluster.inv("snapshot.list", "--json").json()["stored_log"]) == 1
        archiver.process.signal(signal.SIGINT)
        archiver.process.end().ok()
    stale = phrase("the newest archived WAL is")
    hosts.eventually(lambda: stale in cluster.inv("status").stderr, 90)
    assert stale in cluster.inv("doctor").failed(5).stdout

    hosts.bare()
    cluster.inv("restore", "latest", "--yes").ok()
    assert written <= set(kept.keys(cluster))
    old.assert_contents_survived()


@pytest.mark.slow
def test_archiver_does_not_keep_the_data_disk_busy(
    project: NewProject, hosts: Hosts
) -> None:
    cluster = deployed(project, members=members("etcd01"))
    hosts.change_disk("etcd01", "mount -t tmpfs -o mode=700 tmpfs /var/lib/etcd")
    with ArchiverProcess(cluster) as archiver:
        archiver.catches_up()
        # Keep the script on the host waiting for its next request.
        archiver.process.signal(signal.SIGSTOP)
        is_idle = "pgrep -x 'etcdctl|gzip' || echo idle"
        hosts.eventually(lambda: hosts.sh("etcd01", is_idle) == "idle")
        hosts.sh("etcd01", "systemctl stop etcd && umount /var/lib/etcd")


@pytest.mark.fault
@pytest.mark.timeout(600)
def test_archive_handles_uncommitted_writes_and_raft_snapshots(
    project: NewProject, hosts: Hosts
) -> None:
    """A new archiver tries etcd01 first, so every fault is placed in its WAL."""
    settings = {
        "election-timeout": 4000,  # an isolated leader accepts writes this long
        "snapshot-count": 10,
        "snapshot-catchup-entries": 30,
    }
    cluster = deployed(project, cluster={"settings": settings})
    cluster.inv("move-leader", "etcd01").ok()
    with ArchiverProcess(cluster) as archiver:
        archiver.catches_up()

    try:
        for name in NAMES[1:]:
            hosts.firewall(name, f"ip saddr {address('etcd01')} drop")
        cluster.etcdctl("etcd01", "put /never-committed 1 --command-timeout=2s; true")
        hosts.sh("etcd01", f"grep -q /never-committed {DATA}/member/wal/*.wal")
        put = "put /committed 1 --command-timeout=2s; true"
        hosts.eventually(lambda: cluster.etcdctl("etcd02", put) == "OK", 120)
    finally:
        for name in NAMES[1:]:
            hosts.firewall(name, "")
    hosts.eventually(lambda: cluster.inv("health").code == 0, 120)
    with ArchiverProcess(cluster) as archiver:
        early = archiver.catches_up()
        assert reads_from("etcd01") in archiver.process.complaints
    then = everything(cluster)
    assert list(kept.keys(cluster)) == ["/committed"]

    hosts.sh("etcd01", "systemctl stop etcd")
    for mark in range(15):
        kept.fill(cluster, f"missed{mark}", name="etcd02")
    hosts.sh("etcd01", "systemctl start etcd")
    hosts.eventually(lambda: cluster.inv("health").code == 0, 120)
    hosts.sh("etcd01", "journalctl -u etcd | grep -q 'applied incoming Raft snapshot'")
    with ArchiverProcess(cluster) as archiver:
        archiver.catches_up()
        assert reads_from("etcd02") in archiver.process.complaints
    assert len(cluster.inv("snapshot.list", "--json").ok().json()["stored_log"]) == 1

    cluster.inv("compact", "--keep=0").ok()
    cluster.inv("backup").ok()
    pruned = cluster.inv("snapshot.prune", "--keep=1").ok()
    assert phrase("WAL replay starts from it") in pruned.stdout
    hosts.bare()
    cluster.inv("restore", f"--at={early:%Y-%m-%dT%H:%M:%SZ}", "--yes").ok()
    assert everything(cluster) == then


@pytest.mark.fault
@pytest.mark.timeout(600)
def test_archive_gaps_and_damaged_files_are_reported(
    project: NewProject, hosts: Hosts
) -> None:
    """There is no archiver process: only upkeep archives the WAL."""
    cluster = deployed(project, cluster={"settings": {"snapshot-count": 10}})
    cluster.config["backup"]["continuous"] = {"keep": "7d", "every": "6h"}
    cluster.write()
    store = cluster.directory / "backups"

    def upkeep() -> str:
        return cluster.inv("upkeep").ok().stderr

    def spans() -> int:
        return len(cluster.inv("snapshot.list", "--json").ok().json()["stored_log"])

    def fill_a_file() -> None:
        for _ in range(56):
            cluster.etcdctl("etcd01", FILL_A_FILE)
        cluster.inv("compact", "--keep=0").ok()

    assert phrase("stored unencrypted") in upkeep()
    fill_a_file()
    upkeep()
    assert spans() == 1
    assert len(stored_files(store)) > 2
    cluster.inv("snapshot.schedule").ok()
    kept.fill(cluster, "a")
    upkeep()  # also collects a scheduled backup
    second = cluster.inv("snapshot.list", "--json").ok().json()["backups"][0]["name"]
    drill = cluster.inv("snapshot.verify", "latest", "--drill", "--json").ok().json()
    assert drill["drill"]["log"]["same_keys_as"] == second
    assert drill["drill"]["log"]["revision"] == kept.revision(cluster)

    fill_a_file()
    # Purge segments as etcd does on hosts that do not retain old WAL files.
    hosts.each(f"cd {DATA}/member; rm -rf old-wal; rm -f wal/000000000000000[01]-*")
    assert phrase("has a gap from") in upkeep()
    assert spans() == 2
    assert len(cluster.inv("status", "--json").ok().json()["stored_log"]) == 2

    kept.fill(cluster, "b")
    upkeep()
    reached = everything(cluster)
    kept.fill(cluster, "c")
    upkeep()
    damaged = store / stored_files(store)[-1].path
    damaged.write_bytes(damaged.read_bytes()[:-20])
    cluster.inv("snapshot.verify", "latest", "--drill").failed(3, damaged.name)
    hosts.bare()
    task = ("restore", "latest", "--yes")
    done = cluster.refuses(3, damaged.name, task=task, kind="stored-log-broken")
    cluster.inv(*hinted(done.stderr, "restore --revision"), "--yes").ok()
    assert everything(cluster) == reached


@pytest.mark.fault
@pytest.mark.timeout(600)
def test_archiver_detects_rollbacks_and_new_cluster_ids(
    project: NewProject, hosts: Hosts, tmp_path: Path
) -> None:
    notifications = tmp_path / "notifications"
    cluster = deployed(project, notify={"command": f"cat >>{notifications}"})
    with ArchiverProcess(cluster) as archiver:
        archiver.catches_up()
        cluster.inv("stop", "--yes").ok()
        hosts.each(f"rm -rf {COPY}; cp -a {DATA} {COPY}")
        cluster.inv("start").ok()
        kept.fill(cluster, "lost")
        lost_at = archiver.catches_up()
        before = everything(cluster)

        # Pause the archiver until the cluster has overtaken the archive. A cluster that
        # is still behind would be easy to detect.
        archiver.process.signal(signal.SIGSTOP)
        cluster.inv("stop", "--yes").ok()
        hosts.each(f"rm -rf {DATA} /var/lib/etcdops/times*; mv {COPY} {DATA}")
        cluster.inv("start").ok()
        for mark in "abcde":
            kept.fill(cluster, mark)
        archiver.process.signal(signal.SIGCONT)
        archiver.says(LOST_WRITES)
        hosts.eventually(
            lambda: notifications.exists() and LOST_WRITES in notifications.read_text(),
            120,
        )
        later = cluster.inv("backup", "--json").ok().json()["name"]
        cluster.inv("status").failed(5, LOST_WRITES)
        at = f"--at={lost_at:%Y-%m-%dT%H:%M:%SZ}"
        assert "a0" not in cluster.inv("get", kept.PREFIX, "--prefix", at).stdout
        done = cluster.inv("restore", "latest", "--yes").ok()
        assert phrase(f"{later} is newer, but was taken after") in done.stderr
        assert everything(cluster) == before
        assert "lost0" in cluster.inv("get", kept.PREFIX, "--prefix", at).ok().stdout

        hosts.each("systemctl stop etcd", NAMES[1:])
        hosts.each(f"rm -rf {DATA}", NAMES[1:])
        cluster.inv("recover", "--yes").ok()
        kept.fill(cluster, "recovered")
        archiver.catches_up()
        last = everything(cluster)

        # The operator starts over on the new hosts, instead of restoring.
        archiver.process.signal(signal.SIGSTOP)
        hosts.begun.remove(archiver.process)
        hosts.bare()
        cluster.inv("deploy", "--start-over").ok()
        archiver.process.signal(signal.SIGCONT)
        archiver.says(phrase("this cluster ") + phrase("is new"))
        cluster.inv("restore", "latest", "--yes").ok()
        assert everything(cluster) == last
        archiver.catches_up()
        cluster.inv("status").ok()


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_archiver_survives_an_upgrade_and_exits_when_disabled(
    project: NewProject, hosts: Hosts
) -> None:
    cluster = deployed(project, version=OLD, release=archives(hosts, OLD, PATCH))

    def newest_backup() -> str:
        backups = cluster.inv("snapshot.list", "--json").ok().json()["backups"]
        return str(backups[0]["etcd_version"])

    with ArchiverProcess(cluster) as archiver:
        archiver.catches_up()
        kept.fill(cluster, "before")
        cluster.inv("upgrade", f"--to={PATCH}", "--yes").ok()
        kept.fill(cluster, "after")
        hosts.eventually(lambda: newest_backup() == PATCH, 120)
        kept.fill(cluster, "last")
        archiver.catches_up()
        last = everything(cluster)
        drill = cluster.inv("snapshot.verify", "latest", "--drill", "--json").ok()
        assert drill.json()["drill"]["log"]["same_keys_as"]

        config = cluster.directory / "config.yaml"
        sections = json.loads(config.read_text())
        del sections["backup"]
        config.write_text("".join(f"{key}: {sections[key]}\n" for key in sections))
        assert "backup.continuous" in archiver.process.end().ok().stdout
    hosts.bare()
    cluster.inv("restore", "latest", "--yes").ok()
    assert everything(cluster) == last


@pytest.mark.slow
@pytest.mark.timeout(400)
def test_printed_commands_copy_backups_to_a_new_store(
    project: NewProject,
    s3: S3Server,
    sftp_folder: Path,
    tmp_path: Path,
) -> None:
    cluster = project(members=members("etcd01"), backup={"continuous": CONTINUOUS})
    cluster.env |= LOGIN
    path = f"{Path(sys.prefix, 'bin')}:{os.environ['PATH']}"  # for rclone
    shell = {**cluster.environment, **LOGIN, "PATH": path}
    cluster.inv("deploy").ok()
    with ArchiverProcess(cluster, cluster.directory / "backups") as archiver:
        archiver.catches_up()
        cluster.inv("put", "/a", "only in the WAL").ok()
        moment = f"--at={archiver.catches_up():%FT%TZ}"
    cluster.inv("put", "/a", "later").ok()

    sftp = f"{{host: {address('etcd03')}, path: {SFTP_FOLDER}}}"
    bucket = f"{{bucket: {BUCKET}, prefix: a, endpoint: '{s3.section().endpoint}'}}"
    moves = [
        (["backup.sftp", sftp], sftp_folder),
        (["backup.s3", bucket], s3.bucket / "a"),
        (["backup.sftp", sftp.replace("}", "/b}")], sftp_folder / "b"),
        (["backup", "{dir: it's new}"], cluster.directory / "it's new"),
        (["backup.dir", str(tmp_path / "nas")], tmp_path / "nas"),
    ]
    names = {file.name for file in cluster.directory.glob("backups/*.json")}
    for words, store in moves:
        said = cluster.inv("config", *words, "--yes").ok().stderr
        _, commands = said.split(phrase("to copy them there:") + "\n")
        subprocess.run(["sh", "-ec", commands], env=shell, check=True, timeout=60)
        names.add(cluster.inv("backup", "--json").ok().json()["name"] + ".json")
        assert {file.name for file in store.glob("*.json")} == names
    assert cluster.inv("get", "/a", moment).ok().stdout == "only in the WAL"


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_wal_of_3_4_with_passwords_is_archived_only_encrypted(
    project: NewProject, hosts: Hosts, sftp_folder: Path, tmp_path: Path
) -> None:
    sftp = {"host": address("etcd03"), "path": SFTP_FOLDER}
    cluster = project(
        version="3.4.23",
        tls=False,
        members=members("etcd01"),
        auth={"user": "root"},
        backup={"continuous": CONTINUOUS, "sftp": sftp, "compress": True},
    )
    cluster.env = {WORD: "a-password"}
    cluster.inv("deploy").ok()
    cluster.inv("auth-enable", "--yes").ok()
    with ArchiverProcess(cluster, sftp_folder) as archiver:
        archiver.says(phrase("writes passwords into"))
        assert stored_files(sftp_folder) == []
        cluster.config["backup"]["age"] = age(tmp_path).model_dump()
        cluster.write()
        archiver.catches_up()
        cluster.inv("put", "/before", "1").ok()
        hosts.sh("etcd01", "systemctl kill --signal=KILL etcd; systemctl restart etcd")
        hosts.eventually(lambda: cluster.inv("put", "/after", "2").code == 0)
        archiver.catches_up()
    hosts.bare()
    cluster.inv("restore", "latest", "--yes").ok()
    assert cluster.inv("get", "/after").ok().stdout == "2"
    assert "Error" in cluster.etcdctl("etcd01", "get /after 2>&1; true")
