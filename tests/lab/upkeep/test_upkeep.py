"""`upkeep` runs each job when it is due, and the next run has nothing to do."""

from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from etcdops import paths
from etcdops.config.load import load_config
from etcdops.pki.keystore import Keystore
from etcdops.pki.layout import MEMBERS
from etcdops.tasks.clients import certificate
from etcdops.tasks.clients.application import Application
from tests.chaos import leftovers
from tests.support.builders.keystore import make_leaves
from tests.support.clients.writer import Writer
from tests.support.cluster import kept
from tests.support.cluster.alarms import fill
from tests.support.cluster.certificates import old_authorities
from tests.support.cluster.members import address
from tests.support.cluster.restarts import PROCESS
from tests.support.cluster.scheduled_backups import DIR, START
from tests.support.cluster.sftp_store import SFTP_FOLDER
from tests.support.hosts import NAMES, Hosts, Project, members
from tests.support.phrases import phrase
from tests.support.projects import NewProject

QUOTA = 40 << 20  # bytes
TWO_HOURS = {"leaf_lifetime": "2h"}


def done(project: Project, *words: str) -> list[str]:
    """Run `upkeep` and return the names of its jobs.

    Every job must succeed, and a second run must have nothing to do.
    """
    results: list[dict[str, Any]] = (
        project.inv("upkeep", "--json", *words).ok().json()["jobs"]
    )
    assert {row["result"] for row in results} <= {"done"}
    assert project.inv("upkeep", "--json").ok().json()["jobs"] == []
    return [row["job"] for row in results]


def test_upkeep_collects_a_members_backup_into_the_store(
    project: NewProject, hosts: Hosts
) -> None:
    # The shared cluster is unsuitable, because due jobs depend on its whole history.
    cluster = project().deployed()
    cluster.inv("snapshot.schedule").ok()
    try:
        planned = cluster.inv("upkeep", "--dry-run", "--json").ok().json()["plan"]
        processes = hosts.each(PROCESS)
        with Writer(cluster) as writer:
            jobs = done(cluster)
        said = hosts.each(
            "journalctl --unit=etcdops-backup.service --output=cat --lines=20"
        )
        assert {"collect", "drill"} <= set(jobs), said
        assert [line.partition(" ")[0] for line in planned] == jobs
        assert (writer.failures, writer.lost()) == ([], {})
        assert hosts.each(PROCESS) == processes
        assert cluster.inv("upkeep").ok().lines == [phrase("nothing to do")]
        (on_hosts,) = {
            file
            for text in hosts.each(f"cd {DIR}; ls *.json; true").values()
            for file in text.split()
        }
        assert on_hosts in {
            f"{row['name']}.json"
            for row in cluster.inv("snapshot.list", "--json").json()["backups"]
        }
    finally:
        cluster.inv("snapshot.unschedule").ok()
        hosts.each(f"rm -rf {DIR}")


@pytest.mark.slow
def test_second_upkeep_waits_while_the_first_collects(
    project: NewProject, hosts: Hosts, sftp_folder: Path
) -> None:
    sftp = {"host": address("etcd03"), "path": SFTP_FOLDER}
    cluster = project(members=members("etcd01"), backup={"sftp": sftp})
    cluster.inv("deploy").ok()
    cluster.inv("snapshot.schedule").ok()
    held = hosts.hold("etcd01", "dd")
    first = cluster.start("upkeep", "--json")
    held.reached()
    second = cluster.start("upkeep", "--json")
    hosts.eventually(lambda: phrase("another upkeep is running") in second.complaints)
    cluster.inv("compact", "--keep=0").ok()  # neither run holds the cluster lock
    held.release()

    assert "collect" in [row["job"] for row in first.end().ok().json()["jobs"]]
    assert second.end().ok().json()["jobs"] == []
    (stored,) = sftp_folder.glob("*.db*")
    cluster.inv("snapshot.verify", stored.stem).ok()


def backdate_certificates(project: Project, age: timedelta) -> None:
    """Reissue the certificates in pki.dir and on the hosts as of ``age`` ago."""
    pki = project.directory / "pki"
    for path in [*pki.rglob("*.pem")]:
        if path.stem.removesuffix("-key") in {"server", "peer", "client"}:
            path.unlink()
    config = load_config(project.directory / "config.yaml")
    keystore = Keystore(pki, config.pki)
    issued = datetime.now(UTC) - age
    make_leaves(keystore, config.members, issued)
    certificate.issue(keystore, Application(name="shop", prefix="/shop/"), issued)
    for name in NAMES:
        directory = pki / MEMBERS / name
        for role, path in (("server", paths.SERVER), ("peer", paths.PEER)):
            # On a host, a certificate and its key share one file.
            pem = (directory / f"{role}.pem").read_text()
            pem += (directory / f"{role}-key.pem").read_text()
            write = f"printf %s '{pem}' >{path}; sha256sum {path} >>{paths.WRITTEN}"
            project.hosts.sh(name, write)


@pytest.mark.slow
def test_short_lived_certificates_are_renewed_at_half_their_lifetime(
    project: NewProject, hosts: Hosts
) -> None:
    new = project(pki=TWO_HOURS)
    pki = new.directory / "pki"
    old_authorities(pki)
    new.inv("deploy").ok()
    new.inv("client.add", "shop", "--prefix=/shop/", "--unenforced").ok()
    new.inv("backup").ok()
    assert done(new) == ["drill"]
    backdate_certificates(new, timedelta(hours=1))
    before = {path: path.read_bytes() for path in pki.rglob("*.pem")}
    processes = hosts.each(PROCESS)
    with Writer(new, fresh=True) as writer:
        results = new.inv("upkeep", "--json").failed(5, "clients").json()["jobs"]
        assert [(row["job"], row["result"]) for row in results] == [
            ("certificates", "done"),
            ("clients", "failed"),
        ]
        new.inv("client.renew", "shop").ok()
        assert done(new) == []
        writer.goes_on()
    assert (writer.failures, writer.lost()) == ([], {})
    assert hosts.each(PROCESS) == processes
    same = {path.name for path, data in before.items() if path.read_bytes() == data}
    assert same == {"ca.pem", "ca-key.pem", "peer-ca.pem", "peer-ca-key.pem"}
    new.inv("status").ok()


@pytest.mark.slow
def test_upkeep_reclaims_space_before_the_quota_is_full(
    project: NewProject, hosts: Hosts
) -> None:
    new = project()
    new.config["cluster"]["settings"] = {"quota-backend-bytes": QUOTA}
    new.write()
    new.inv("deploy").ok()
    assert "drill" in done(new)
    with Writer(new) as writer:
        assert fill(hosts, "/same", count=88, size=400_000) == 88
        assert done(new) == ["space"]
        assert fill(hosts, "/same", count=84, size=400_000) == 84
        new.inv("compact", "--keep=0").ok()
        assert done(new) == ["defrag"]
    assert (writer.failures, writer.lost()) == ([], {})
    assert {
        name for name in NAMES if kept.status(new, name)["dbSize"] > QUOTA / 4
    } == set()
    new.healthy()


@pytest.mark.slow
def test_collected_backup_survives_the_loss_of_its_host(
    project: NewProject, hosts: Hosts
) -> None:
    new = project()
    new.inv("deploy").ok()
    new.inv("put", "/kept", "value").ok()
    new.inv("snapshot.schedule").ok()
    assert "collect" in done(new)
    (lost,) = [name for name, files in hosts.each(f"ls {DIR}").items() if files]
    hosts.sh(
        lost,
        f"systemctl kill -s KILL etcd; systemctl stop etcd; rm -rf {DIR}/*"
        " /var/lib/etcd/default.etcd",
    )
    hosts.lab.off(lost)
    try:
        said = new.inv("upkeep", "--json").failed(5, lost)
        assert said.json()["healthy"] is False
    finally:
        hosts.lab.on(lost)
    verified = new.inv("snapshot.verify", "latest", "--json").ok().json()
    assert (verified["manifest"]["member"], verified["keys"]) == (lost, 1)


@pytest.mark.slow
def test_set_aside_data_is_deleted_after_the_configured_time(
    project: NewProject, hosts: Hosts
) -> None:
    new = project()
    new.inv("deploy").ok()
    new.inv("backup").ok()
    new.inv("restore", "latest", "--yes").ok()
    done(new)
    hosts.each("touch -d -31days /var/lib/etcd/aside-*")
    assert done(new) == []
    new.config["upkeep"] = {"delete_old_data": "30d"}
    new.write()
    assert done(new) == ["old-data"]
    assert set(hosts.each("ls /var/lib/etcd | grep aside; true").values()) == {""}


@pytest.mark.slow
def test_sixty_runs_disturb_no_writer_and_leave_no_files(
    project: NewProject, hosts: Hosts
) -> None:
    """Simulate an hour of runs, while members take backups and the history grows."""
    new = project(backup={"dir": "store", "keep": {"last": 3}})
    leftovers.temporary(new)
    new.inv("deploy").ok()
    new.inv("snapshot.schedule").ok()
    jobs = []
    with Writer(new) as writer:
        for number in range(60):
            if number % 10 == 0:
                hosts.each(START)
                fill(hosts, f"/filled/{number}", count=5, size=400_000)
            jobs += [
                row["job"] for row in new.inv("upkeep", "--json").ok().json()["jobs"]
            ]
        writer.goes_on()
    assert (writer.failures, writer.lost()) == ([], {})
    assert jobs.count("collect") == 6
    assert jobs.count("drill") == 1
    assert len(new.inv("snapshot.list", "--json").ok().json()["backups"]) == 3
    new.inv("snapshot.unschedule").ok()
    hosts.each(f"rm -rf {DIR}")
    assert leftovers.left(new, NAMES) == []
