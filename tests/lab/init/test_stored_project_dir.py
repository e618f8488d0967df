"""The store restores the project directory, and outdated copies are detected."""

import json
import re
import shlex
import shutil
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from etcdops import paths
from etcdops.formats.etcd.releases import LATEST_PATCHES
from tests.support.cluster.archiver import (
    CONTINUOUS,
    ArchiverProcess,
    everything,
    hinted,
)
from tests.support.cluster.directories import (
    HOST,
    LONG,
    elsewhere,
    gets_in,
    keep_files,
    run_all,
    stored_in,
    way_back,
)
from tests.support.cluster.members import address
from tests.support.cluster.releases import archives
from tests.support.hosts import BARE, VERSION, Hosts, Project, members
from tests.support.phrases import phrase
from tests.support.projects import NewProject
from tests.support.services.postgres import Postgres

NEWER = LATEST_PATCHES["3.6"]
LOCKED_OUT = phrase("is locked out")
CERTIFICATES = f"sha256sum {paths.SERVER} {paths.PEER} {paths.CLIENT}"


def test_init_and_restore_recover_from_a_total_loss(
    project: NewProject, safe: Path
) -> None:
    lost = project(members=members(HOST), backup=stored_in(safe))
    run_all(lost, "deploy", "backup", "client.add shop --prefix=/shop/")
    keep_files(lost, "shop")
    lost.inv("snapshot.schedule").ok()
    with (lost.directory / "config.yaml").open("a") as file:
        file.write("\n# by hand\n")
    assert phrase("older than this directory") in lost.inv("status").ok().stderr
    lost.inv("deploy").ok()
    assert phrase("older than this directory") not in lost.inv("status").ok().stderr
    command = way_back(lost)
    text = (lost.directory / "config.yaml").read_text()
    lost.hosts.bare()
    shutil.rmtree(lost.directory)

    new = elsewhere(lost, safe / "laptop")
    assert "inv restore latest" in new.inv(*command).ok().stdout
    assert (new.directory / "config.yaml").read_text() == text
    new.inv("restore", "latest", "--yes").ok()
    assert gets_in(new, "shop")
    assert new.hosts.sh(HOST, "systemctl is-active etcdops-backup.timer") == "active"
    assert new.inv("status", "--json").ok().json()["warnings"] == []


@pytest.mark.slow
def test_stale_directory_warns_and_keeps_newer_credentials(
    project: NewProject, safe: Path
) -> None:
    """The store has no copy of the project directory, and no age key is configured."""
    new = project(members=members(HOST), backup={"dir": f"{safe}/store"})
    run_all(
        new,
        "deploy",
        "client.add patroni",
        "client.add laptop --prefix=/laptop/ --unenforced",
    )
    keep_files(new, "laptop")
    old = elsewhere(new, safe / "old", copied=True)

    run_all(new, "rotate-certs", "client.add shop --prefix=/shop/ --unenforced")
    keep_files(new, "shop")
    rotated = new.hosts.sh(HOST, CERTIFICATES)
    for _ in range(2):  # The first run records the serial numbers.
        done = old.inv("deploy").ok()
        assert phrase("nothing to do") in done.stdout
        assert phrase("they are newer than those in") in done.stderr
    assert new.hosts.sh(HOST, CERTIFICATES) == rotated
    assert old.inv("client.list", "--json").ok().json()["other_users"] == ["shop"]
    old.inv("client.revoke", "shop", "--yes").failed(2, phrase("etcd has a user"))

    before = new.inv("backup", "--json").ok().json()["name"]
    run_all(new, "client.renew patroni --password", "client.revoke laptop --yes")
    run_all(new, "auth-enable --yes", "backup")
    password = (new.directory / "pki/clients/patroni/password").read_text().strip()
    log_in = f"--user=patroni:{password} put /service/a 1"
    assert phrase("outdated password for") + " patroni" in old.inv("status").stderr
    assert phrase("is out of date:") in old.inv("client.renew", "patroni").ok().stderr
    new.hosts.bare()
    done = old.inv("restore", "latest", "--yes").ok()
    assert (
        phrase("is out of date:") in done.stderr
        and "client.add laptop" not in done.stderr
    )
    assert old.etcdctl(HOST, log_in) == "OK"
    assert "laptop " + phrase("is revoked, so") in old.inv("client.renew").ok().stderr
    old.refuses(3, task=("client.renew", "laptop"), kind="client-revoked")
    assert gets_in(old, "shop")

    # This backup has a user for laptop, so only the revocation blocks it.
    old.inv("restore", before, "--yes").failed(5, f"patroni {LOCKED_OUT}")
    assert gets_in(old, "shop") and not gets_in(old, "laptop")


@pytest.mark.slow
def test_two_directories_keep_each_others_certificates(
    project: NewProject, safe: Path
) -> None:
    """Only `rotate-certs` replaces the certificates that the other directory issued.

    Then one directory adds an application without a password, and the other restores.
    """
    first = project(members=members(HOST), backup={"dir": f"{safe}/store"})
    run_all(first, "deploy", "auth-enable --yes")
    second = elsewhere(first, safe / "second", copied=True)
    seen = {first.hosts.sh(HOST, CERTIFICATES)}
    for rotating, other in ((first, second), (first, second), (second, first)):
        rotating.inv("rotate-certs").ok()
        rotated = first.hosts.sh(HOST, CERTIFICATES)
        assert rotated not in seen
        seen.add(rotated)
        other.inv("deploy").ok()
        assert first.hosts.sh(HOST, CERTIFICATES) == rotated

    run_all(first, "backup", "client.add shop --prefix=/shop/")
    keep_files(first, "shop")
    first.hosts.bare()
    done = second.inv("restore", "latest", "--yes").failed(5, f"shop {LOCKED_OUT}")
    assert not gets_in(second, "shop")
    (command,) = re.findall("inv (client.add shop .*)", done.stderr)
    run_all(second, command.replace("PREFIX", "/shop/"))
    assert gets_in(second, "shop")


@pytest.mark.slow
def test_restore_from_a_directory_with_old_cas_reports_a_lockout(
    project: NewProject, safe: Path
) -> None:
    new = project(members=members(HOST), backup=stored_in(safe))
    run_all(new, "deploy", "client.add shop --prefix=/shop/", "put /a 1", "backup")
    old = elsewhere(new, safe / "old", copied=True)
    run_all(new, "config notify.command date")  # not merged without a terminal
    run_all(new, "rotate-ca --yes", "client.renew")
    keep_files(new, "shop")
    new.hosts.bare()
    done = old.inv("restore", "latest", "--yes").failed(5, phrase("are locked out"))
    assert old.inv("get", "/a").ok().stdout == "1"
    assert not gets_in(old, "shop")

    run_all(
        old,
        shlex.join(hinted(done.stderr, "init")),
        "destroy --yes",
        "restore latest --yes",
    )
    assert gets_in(old, "shop")


@pytest.mark.slow
def test_directory_for_other_hosts_is_stored_only_after_a_restore(
    project: NewProject, safe: Path
) -> None:
    """Also covers a Patroni user that is newer than the backup and the directory."""
    new = project(members=members(HOST), backup=stored_in(safe))
    run_all(new, "deploy", "auth-enable --yes", "put /a 1", "backup")
    old = elsewhere(new, safe / "old", copied=True)
    run_all(new, "config notify.command date")  # not merged without a terminal
    new.inv("client.add", "patroni").ok()
    records = {*safe.glob("store/folder/*")}
    other = elsewhere(new, safe / "other")
    other.inv(*way_back(new), address("etcd02")).ok()
    other.inv("config", "backup.compress", "true").ok()
    assert {*safe.glob("store/folder/*")} == records

    new.hosts.bare()
    old.inv("restore", "latest", "--yes").failed(5, f"patroni {LOCKED_OUT}")
    new.hosts.bare()
    other.inv("restore", "latest", "--yes", "--as-it-is").ok()
    assert {*safe.glob("store/folder/*")} > records
    assert other.inv("status", "--json").ok().json()["warnings"] == []


@pytest.fixture
def textfiles(hosts: Hosts) -> Iterator[str]:
    hosts.sh(HOST, "mkdir -p /var/textfiles/a /var/textfiles/b")
    yield "/var/textfiles"
    hosts.sh(HOST, "rm -r /var/textfiles")


@pytest.mark.slow
def test_dry_run_in_a_clone_shows_every_change_to_a_host(
    project: NewProject, hosts: Hosts, safe: Path, textfiles: str
) -> None:
    """test_blocklists_and_rate_limits.py covers changes to the firewall."""
    new = project(
        members=members(HOST),
        monitoring={"textfiles": f"{textfiles}/a"},
        release=archives(hosts, VERSION, NEWER),
    )
    run_all(new, "deploy", "snapshot.schedule", "export-metrics")
    run_all(new, "client.add shop --prefix=/shop/", "client.revoke shop --yes")
    clone = elsewhere(new, safe / "clone")
    original = (new.directory / "config.yaml").read_text()

    def plan(key: str = "", value: str = "", where: Project = clone) -> str:
        (where.directory / "config.yaml").write_text(original)
        if key:
            where.inv("config", key, value).ok()
        document = where.inv("deploy", "--dry-run", "--json").ok().json()
        assert ("not_compared" in document) == (where is clone)
        return "\n".join(document["plan"])

    assert plan() == ""
    assert plan("notify.url", "env:NOT_SET") != ""  # The unit has no OnFailure yet.
    for key, value, path in [
        ("cluster.client_port", "12379", paths.CONF),
        ("cluster.listen", "[0.0.0.0]", paths.CONF),
        ("cluster.settings.snapshot-count", "777", paths.CONF),
        ("cluster.unit.Service.MemoryMax", "3G", paths.UNIT),
        ("backup.old_wal_percent", "7", paths.TIMES),
        ("backup.schedule.every", "1h", paths.BACKUP_TIMER),
        ("backup.schedule.at", "02:31", paths.BACKUP_TIMER),
        ("backup.schedule.keep", "3", paths.BACKUP_SERVICE),
        ("backup.schedule.dir", "/var/backups/other", paths.BACKUP_SERVICE),
        ("notify.url", "http://127.0.0.1:9/ping", paths.NOTIFY),
        ("notify.command", "logger done", paths.NOTIFY),
        ("monitoring.textfiles", f"{textfiles}/b", paths.METRICS_SERVICE),
    ]:
        assert path in plan(key, value), key
    assert f"-> {NEWER}" in plan("cluster.version", NEWER)
    # `deploy` refuses these changes and names the task that makes them.
    for key, value, way in [
        ("cluster.name", "other", "cluster.name"),
        ("cluster.tls", "false", "inv disable-tls"),
        ("cluster.peer_port", "12380", "inv move-member"),
        ("cluster.data_dir", "/srv/etcd", "config.md#move-the-data"),
        ("cluster.wal_dir", "/srv/wal", "config.md#move-the-data"),
        ("members", json.dumps(members(HOST, "etcd02")), "inv add-member"),
    ]:
        (clone.directory / "config.yaml").write_text(original)
        clone.inv("config", key, value).ok()
        clone.inv("deploy", "--dry-run", "--json").failed(3, way)
    assert not (clone.directory / "pki").exists()
    assert paths.SERVER in plan("pki.names", "[lb.example]", new)

    (new.directory / "pki/ca-key.pem").chmod(0o644)  # as after a checkout
    assert plan(where=new) == ""
    run_all(new, "config backup.schedule.every 1h", "config notify.command date")
    new.as_planned("deploy")
    timer = "systemctl show -P TimersCalendar etcdops-backup.timer"
    assert "*-*-* *:" in new.hosts.sh(HOST, timer)
    assert new.inv("deploy", "--dry-run").ok().lines == [phrase("nothing to do")]
    assert phrase(f"remove {paths.NOTIFY}") in plan()


@pytest.mark.slow
def test_restore_reinstalls_the_metrics_export(
    project: NewProject, safe: Path, textfiles: str
) -> None:
    lost = project(
        members=members(HOST),
        backup=stored_in(safe),
        monitoring={"textfiles": f"{textfiles}/a"},
    )
    run_all(lost, "deploy", "backup", "export-metrics")
    command = way_back(lost)
    lost.hosts.bare()
    lost.hosts.sh(HOST, f"rm -f {textfiles}/a/*")
    new = elsewhere(lost, safe / "laptop")
    run_all(new, shlex.join(command), "restore latest --yes")
    assert new.hosts.sh(HOST, "systemctl is-active etcdops-metrics.timer") == "active"
    assert "etcdops_" in new.hosts.sh(HOST, f"cat {textfiles}/a/*.prom")


@pytest.mark.third_party
@pytest.mark.timeout(1200)
def test_patroni_reconnects_with_its_existing_files_after_a_restore(
    project: NewProject, hosts: Hosts, safe: Path
) -> None:
    """All changes are made after the last backup."""
    with hosts.more(5):
        hosts.each(BARE, ["etcd04", "etcd05"])
        lost = project(backup=stored_in(safe, continuous=CONTINUOUS))
        run_all(lost, "deploy", "backup")
        with ArchiverProcess(lost, safe / "store") as archiver:
            archiver.catches_up()
            backups = {*safe.glob("store/*.json")}
            run_all(
                lost,
                "client.add patroni",
                "client.add laptop --prefix=/laptop/ --unenforced",
                "auth-enable --yes",
                "client.renew patroni --password",
                "rotate-ca --yes",
                "client.renew",
            )
            keep_files(lost, "laptop")
            assert gets_in(lost, "laptop")
            # The user is recreated, so only the revocation blocks the old certificate.
            run_all(lost, "client.revoke laptop --yes")
            run_all(lost, "client.add laptop --prefix=/laptop/")
            postgres = Postgres(lost, "etcd04", "etcd05")
            postgres.install()
            postgres.update_patroni()
            postgres.start()
            postgres.let_replica_lag()
            lost.inv("put", "/last", "write").ok()
            archiver.catches_up()
            command = way_back(lost)
        written = of_others(lost)
        assert {*safe.glob("store/*.json")} == backups
        since = time.time_ns()
        hosts.each(BARE)
        shutil.rmtree(lost.directory)
        hosts.eventually(postgres.is_read_only, 90)

        new = elsewhere(lost, safe / "laptop")
        new.inv(*command).ok()
        done = new.start("restore", "latest", "--yes").end(LONG).ok()
        print(done.stderr, done.stdout)
        assert postgres.type_what_is_left(done.stderr)[-1] == "resume"
        postgres.has_lost_nothing(since, failed_writes=True)
        assert of_others(new) == written
        assert not gets_in(new, "laptop")
        keep_files(new, "laptop")
        assert gets_in(new, "laptop")


def of_others(project: Project) -> dict[object, object]:
    """Return the base64-encoded keys and values that do not belong to Patroni."""
    pairs = {pair["key"]: pair.get("value") for pair in everything(project)}
    return {key: pairs[key] for key in pairs if not str(key).startswith("L3NlcnZpY2Uv")}
