"""Recovery depends only on its source and its hosts.

Each test breaks something else, such as the store or the firewall, and then recovers
data.
"""

import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.stores.faulty_s3 import DENIED, FaultyS3, error, faulty_s3, only
from tests.support.cluster import kept
from tests.support.hosts import Hosts, Project, members
from tests.support.phrases import phrase
from tests.support.process import Done
from tests.support.projects import NewProject
from tests.support.services.s3 import KEY, SECRET, S3Server

NAMES = ("etcd01", "etcd02")
NOBODY = "127.0.0.1:1"
FAILING_UFW = """
mkdir -p /etc/ufw; echo ENABLED=yes >/etc/ufw/ufw.conf
printf '#!/bin/sh\\necho ERROR: problem running iptables >&2; exit 1' >/usr/local/sbin/ufw
chmod +x /usr/local/sbin/ufw
"""
FROM_THE_FUTURE = r"""#!/bin/bash
set -o pipefail
case $* in *"endpoint status"*) ;; *) exec /usr/local/bin/etcdctl "$@" ;; esac
/usr/local/bin/etcdctl "$@" | sed 's/"version":"3\.[0-9]*/"version":"3.99/'
"""


@dataclass
class Trouble:
    """Faults in secondary components; ``undo`` repairs this machine afterwards."""

    cluster: Project
    s3: S3Server
    undo: ExitStack

    @property
    def store(self) -> Path:
        return self.cluster.directory / "backups"

    def configure(self, **sections: object) -> None:
        self.cluster.config |= sections
        self.cluster.write()

    def mount(self, *options: str | Path) -> None:
        subprocess.run(["mount", *options, self.store], check=True)
        self.undo.callback(subprocess.run, ["umount", "-l", self.store], check=True)

    def store_away(self) -> None:
        sftp = {"host": "127.0.0.1", "port": 1, "path": "/backups"}
        self.configure(backup={"sftp": sftp})

    def store_full(self) -> None:
        self.mount("-t", "tmpfs", "-o", "size=1M", "tmpfs")
        shutil.copytree(self.cluster.directory / "copy", self.store, dirs_exist_ok=True)
        filler = self.store / "filler"
        filler.write_bytes(bytes(shutil.disk_usage(self.store).free))

    def store_read_only(self) -> None:
        self.mount("--bind", "-o", "ro", self.store)

    def store_denies_access(self) -> None:
        shutil.copytree(self.store, self.s3.bucket, dirs_exist_ok=True)
        self.use_bucket().faults = [only(r"\w+ .+", DENIED)]  # all but a listing

    def use_bucket(self) -> FaultyS3:
        server = self.undo.enter_context(faulty_s3(self.s3.port))
        self.cluster.env |= {
            "AWS_ACCESS_KEY_ID": KEY,
            "AWS_SECRET_ACCESS_KEY": SECRET,
        }
        self.configure(backup={"s3": server.section().model_dump(exclude_unset=True)})
        return server

    def firewall(self) -> None:
        hosts = self.cluster.hosts
        hosts.sh("etcd01", FAILING_UFW)
        self.undo.callback(hosts.sh, "etcd01", "rm /etc/ufw/ufw.conf")
        self.configure(firewall={"clients": ["198.18.40.0/24"]})

    def notifications(self) -> None:
        """Give the hosts a notification URL, then delete it on the control machine."""
        url = self.cluster.directory / "url"
        url.write_text(f"http://{NOBODY}/ping")
        self.configure(notify={"url": f"file:{url}"})
        self.cluster.inv("snapshot.schedule").ok()
        self.cluster.hosts.sh("etcd02", "rm /etc/systemd/system/etcdops-backup.timer")
        url.unlink()

    def download(self) -> None:
        self.cluster.env["XDG_CACHE_HOME"] = str(self.cluster.directory / "empty-cache")
        self.configure(release={"url": f"http://{NOBODY}/{{version}}-{{arch}}.tar.gz"})


@pytest.fixture
def trouble(project: NewProject, s3: S3Server) -> Iterator[Trouble]:
    cluster = project(members=members(*NAMES), ssh={"connect_timeout": 1})
    cluster.inv("deploy").ok()
    with ExitStack() as undo:
        yield Trouble(cluster, s3, undo)


def left_to_do(done: Done) -> str:
    return done.ok().stderr.partition("==> " + phrase("Left to do"))[2]


ON_THIS_MACHINE = phrase("exists only on this machine")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("side_matter", "after_reading", "after_restoring"),
    [
        ("store_away", phrase("the store cannot be used"), ON_THIS_MACHINE),
        ("store_full", "", ON_THIS_MACHINE),
        ("store_read_only", "", ON_THIS_MACHINE),
        ("store_denies_access", "Access Denied", ON_THIS_MACHINE),
        ("firewall", "", phrase("the firewall rules do not match")),
        ("notifications", "", "inv snapshot.schedule"),
        ("download", "", "release.url"),
    ],
    ids=["away", "full", "read-only", "denies", "firewall", "notify", "download"],
)
def test_every_recovery_task_works_despite_a_secondary_fault(
    trouble: Trouble,
    hosts: Hosts,
    side_matter: str,
    after_reading: str,
    after_restoring: str,
) -> None:
    """``after_reading`` and ``after_restoring`` are the expected follow-up items."""
    cluster = trouble.cluster
    cluster.etcdctl("etcd01", "put /balance 100")
    cluster.inv("backup").ok()
    (file,) = shutil.copytree(trouble.store, cluster.directory / "copy").glob("*.db")
    cluster.etcdctl("etcd01", "put /balance 80")
    revision = f"--revision={kept.revision(cluster)}"
    hosts.sh("etcd01", "systemctl start etcdops-times.service")
    then = hosts.sh("etcd01", "tail -n 1 /var/lib/etcdops/times").split()[0]
    hosts.eventually(lambda: hosts.sh("etcd01", "date -u +%FT%TZ") > then)
    for request in ("del /balance", "put /other 1"):
        cluster.etcdctl("etcd01", request)
    # Compact, so that only the WAL has the value.
    cluster.etcdctl("etcd01", f"compact --physical {kept.revision(cluster)}")
    getattr(trouble, side_matter)()

    value = cluster.inv("get", "/balance", f"--at={then}")
    assert value.ok().lines == ["80"]
    drill = cluster.inv("snapshot.verify", str(file), "--drill")
    assert phrase("a test restore on") in drill.ok().stdout
    keys = cluster.inv("restore-keys", "/balance", revision, "--yes")
    assert kept.keys(cluster) == {"/balance": "80", "/other": "1"}, keys
    for done in (value, drill, keys):
        assert after_reading in left_to_do(done)

    if side_matter in ("store_full", "store_read_only"):
        cluster.inv("restore", "latest", "--dry-run").ok()
    to_revision = cluster.inv("restore", revision, "--yes")
    assert after_restoring in left_to_do(to_revision)
    assert kept.keys(cluster) == {"/balance": "80"}
    if after_restoring == ON_THIS_MACHINE:
        (rescue,) = re.findall(r"\S+-rescue\.db", left_to_do(to_revision))
        cluster.inv("restore", rescue, "--yes").ok()
        assert kept.keys(cluster) == {"/balance": "80", "/other": "1"}

    before = kept.keys(cluster)
    hosts.lab.off("etcd02")
    recovered = cluster.inv("recover", "--yes")
    # The surviving host still has its timer, and no WAL needs to be replayed.
    if side_matter not in ("notifications", "download"):
        assert after_restoring in left_to_do(recovered)
    recovered.ok()
    assert kept.keys(cluster) == before, recovered


@pytest.mark.slow
def test_restore_works_when_the_only_local_disk_is_full(
    project: NewProject, tmp_path_factory: pytest.TempPathFactory
) -> None:
    """The store is in its default location, next to config.yaml."""
    cluster = project(members=members("etcd01"))
    cluster.inv("deploy").ok()
    cluster.etcdctl("etcd01", "put /balance 100")
    cluster.inv("backup").ok()
    cluster.etcdctl("etcd01", "put /balance 80")
    copy = tmp_path_factory.mktemp("copy") / "folder"
    shutil.copytree(cluster.directory, copy, symlinks=True)
    mount = ["mount", "-t", "tmpfs", "-o", "size=16M", "tmpfs", cluster.directory]
    subprocess.run(mount, check=True)
    try:
        shutil.copytree(copy, cluster.directory, symlinks=True, dirs_exist_ok=True)
        done = cluster.inv("restore", "latest", "--yes")
        assert phrase("has no rescue backup") in left_to_do(done)
        assert kept.keys(cluster) == {"/balance": "100"}
        assert "etcd01" in cluster.inv("snapshot.list", "--set-aside").ok().stdout
    finally:
        subprocess.run(["umount", "-l", cluster.directory], check=True)


@pytest.mark.slow
def test_denied_objects_fail_the_restore_instead_of_being_skipped(
    trouble: Trouble,
) -> None:
    """KMS denies access to individual objects.

    Once access is restored, the restore has every write, and the WAL archive continues
    from the backup that the restore took.
    """
    cluster = trouble.cluster
    server = trouble.use_bucket()
    cluster.config["backup"]["continuous"] = {"keep": "7d", "every": "6h"}
    cluster.write()
    for balance in (100, 80):
        cluster.etcdctl("etcd01", f"put /balance {balance}")
        cluster.inv("upkeep").ok()
    denial = error(403, "AccessDenied", "not authorized to perform: kms:Decrypt")
    for files in ("log/.*", r"test-.*\.db", r"test-.*\.json"):
        server.faults = [only(f"GET {files}", denial)]
        for task in ("restore latest --yes", "snapshot.verify latest --drill"):
            done = cluster.inv(*task.split()).failed(1)
            last = done.stderr.splitlines()[-1]
            assert "kms:Decrypt" in last and "GetObject" in last, done
            assert (
                "--revision" not in done.stderr and phrase("damaged") not in done.stderr
            )
    assert "GetObject" in cluster.inv("status").failed(5).stderr
    server.faults = []
    cluster.inv("status").ok()
    cluster.inv("restore", "latest", "--yes").ok()
    assert kept.keys(cluster) == {"/balance": "80"}

    backups = {*trouble.s3.bucket.glob("*.db")}
    cluster.etcdctl("etcd01", "put /balance 60")
    assert phrase("reading the WAL from") in cluster.inv("upkeep").ok().stderr
    assert {*trouble.s3.bucket.glob("*.db")} == backups
    stored = cluster.inv("restore", "latest", "--dry-run").ok().stderr
    assert phrase(f"with the WAL up to revision {kept.revision(cluster)}") in stored


@pytest.mark.slow
def test_drill_works_when_all_hosts_are_lost(project: NewProject, hosts: Hosts) -> None:
    """The test restore uses the backup's etcd release, not the configured one."""
    cluster = project(members=members("etcd01"), ssh={"connect_timeout": 1})
    cluster.inv("deploy").ok()
    cluster.etcdctl("etcd01", "put /balance 100")
    version = cluster.inv("backup", "--json").ok().json()["etcd_version"]
    hosts.lab.off("etcd01")
    with cluster.changed("cluster", version="3.5.16"):
        done = cluster.inv("snapshot.verify", "latest", "--drill", "--json").ok()
    assert phrase(f"etcd {version} on ") + phrase("this machine") in done.stderr
    assert done.json()["drill"]["hash_as_in_manifest"] is True


@pytest.mark.slow
def test_unsupported_newer_etcd_is_reported(project: NewProject, hosts: Hosts) -> None:
    """No such release exists, so a wrapper around etcdctl fakes the version."""
    cluster = project(members=members("etcd01"))
    cluster.inv("deploy").ok()
    hosts.put("etcd01", "/usr/local/sbin/etcdctl", FROM_THE_FUTURE)
    for task in ("backup", "status"):
        said = cluster.inv(task).stderr
        assert phrase("cannot restore backups of etcd ") + "3.99." in said


@pytest.mark.slow
def test_member_that_starts_during_the_inspection_may_keep_its_ports(project, hosts):
    """In a crash loop, each attempt briefly listens under a new PID."""
    ours = project(members=members("etcd01"))
    for task in ("deploy", "backup", "stop --yes"):
        ours.inv(*task.split()).ok()
    held = hosts.hold("etcd01", "sed", '[ "$3" = /proc/net/tcp ]')
    process = ours.start("restore", "latest", "--dry-run")
    held.reached()
    hosts.sh("etcd01", "systemctl start etcd")
    held.release()
    process.end().ok()
