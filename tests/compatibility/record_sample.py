"""Record the data that a commit stores.

Run `python -m tests.compatibility.record_sample KIND COMMIT` as root, from the root of
the checkout. It runs the code of COMMIT on real hosts, and saves the resulting files in
samples/KIND-COMMIT/. README.md describes each kind.
"""

import json
import re
import shutil
import subprocess
import sys
import tempfile
import time
from dataclasses import replace
from pathlib import Path
from typing import Any

import pyrage

from etcdops.paths import ROOT
from tests.compatibility.record import FOLDER, config, hosts_of_desk
from tests.compatibility.stored import (
    ON_HOSTS,
    SAMPLES,
    furnish,
    keep,
    keep_host,
    keep_project,
)
from tests.support.clients.application import FILES
from tests.support.cluster import kept
from tests.support.cluster.alarms import FLIP, UNLIKE
from tests.support.cluster.archiver import ArchiverProcess
from tests.support.cluster.members import address
from tests.support.fakes.control_machines import git
from tests.support.hosts import VERSION, Project
from tests.support.launcher import CLOCK
from tests.support.process import Launcher
from tests.support.scenarios.installations import files_in
from tests.support.scenarios.layouts import OWN_NAMES, PLAIN
from tests.support.services import podman

HOST = "etcd01"
DATA = "/var/lib/etcd/default.etcd"
HOUR = 3600  # seconds
# Shift the host's clock, because only files from a completed hour are bundled.
SHIFTED_DATE = """#!/bin/sh
case " $* " in *" -d "*) exec /usr/bin/date "$@" ;; esac
exec /usr/bin/date -d '{ahead} seconds' "$@"
"""
# 1.5 MB that xz compresses to almost nothing.
LARGE_PUT = "put /large <<END\n$(head -c 1500000 /dev/zero | tr '\\0' x)\nEND"


def store(project: Project, sample: Path) -> None:
    """Record two timelines with their WAL. The second forks from within the first."""
    moments: dict[str, Any] = {}
    settings = FOLDER / "config.yaml"
    store = FOLDER / "backups"
    # Start five minutes past the hour.
    begin = 300 - int(time.time()) % HOUR - 4 * HOUR

    def note(name: str, archiver: ArchiverProcess, *commands: str) -> None:
        for command in commands:
            project.etcdctl(HOST, command)
        moments[name] = live_state(project, f"{archiver.catches_up():%FT%TZ}")

    def has_bundles(number: int) -> None:
        project.hosts.eventually(lambda: len([*store.glob("log/*.tar")]) == number)

    shift_clocks(project, begin)
    project.inv("deploy").ok()
    project.etcdctl(HOST, "put /shop/name helios")
    append(settings, "  continuous: {keep: 7d, every: 1s}")
    with ArchiverProcess(project) as archiver:
        archiver.catches_up()
        note("plain", archiver, "put /shop/a 1", "put /shop/b 2")

    encrypt_backups()
    append(settings, "  compress: true")
    with ArchiverProcess(project) as archiver:
        lease = project.etcdctl(HOST, "lease grant 30000").split()[1]
        kept.fill(project, "first", count=5)
        note("encrypted", archiver, f"put /shop/lock me --lease={lease}", "del /shop/a")

    shift_clocks(project, begin + HOUR)
    with ArchiverProcess(project) as archiver:
        has_bundles(1)
        project.etcdctl(HOST, "put /shop/b 3")
        project.inv("compact", "--keep=0").ok()
        project.inv("backup").ok()
        note("fork", archiver, "put /shop/name selene", "user add anna:a-password")
        note("abandoned", archiver, "del --prefix /kept/", "put /shop/abandoned yes")

    project.inv("restore", f"--at={moments['fork']['time']}", "--yes").ok()
    with ArchiverProcess(project) as archiver:
        archiver.catches_up()
        note("restored", archiver, "put /shop/c 4", "del /shop/b")

    shift_clocks(project, begin + 2 * HOUR)
    with ArchiverProcess(project) as archiver:
        has_bundles(2)
        project.etcdctl(HOST, "put /shop/c 5")
        project.inv("compact", "--keep=0").ok()
        project.inv("backup").ok()
        kept.fill(project, "second", count=5)
        note("last", archiver, "put /shop/name eos", "del /shop/c")
    write_moments(sample, moments)


def applications(project: Project, sample: Path) -> None:
    """Record one application with a certificate and one with a password."""
    project.inv("deploy").ok()
    project.inv("auth-enable", "--yes").ok()
    project.inv("client.add", "shop", "--prefix=/shop/", "--for=env").ok()
    project.inv("client.add", "patroni").ok()
    stop_and_keep(project, sample)


def records(project: Project, sample: Path) -> None:
    """Record a revoked certificate, revision times and an upkeep run."""
    project.inv("deploy").ok()
    project.inv("client.add", "shop", "--prefix=/shop/", "--for=env").ok()
    for name in (*FILES, "etcd.env"):
        text = (FOLDER / "pki/clients/shop" / name).read_text()
        project.hosts.put(HOST, f"/etc/shop/{name}", text, 0o600)
    project.inv("client.revoke", "shop", "--yes").ok()
    project.inv("snapshot.schedule").ok()
    moments = {"backed up": recorded_put(project, "helios")}
    recorded_put(project, "selene")
    project.inv("backup").ok()
    project.inv("upkeep").ok()
    moments["on the host"] = recorded_put(project, "eos")
    recorded_put(project, "nyx")
    write_moments(sample, moments)
    stop_and_keep(project, sample, "/etc/shop")


def folder(project: Project, sample: Path) -> None:
    """Record a store that includes the project directory.

    After the backup, a password is changed and a certificate is revoked. old/ is a copy
    of pki/ from before these changes.
    """
    encrypt_backups()
    append(FOLDER / "config.yaml", "  include_folder: true")
    project.inv("deploy").ok()
    project.inv("auth-enable", "--yes").ok()
    project.inv("client.add", "patroni").ok()
    for name in ("shop", "laptop"):
        project.inv("client.add", name, f"--prefix=/{name}/", "--for=env").ok()
    project.inv("put", "/shop/name", "helios").ok()
    project.inv("backup").ok()
    shutil.copytree(FOLDER / "pki", FOLDER / "old")
    project.inv("snapshot.schedule").ok()
    project.inv("client.renew", "patroni", "--password").ok()
    project.inv("client.revoke", "laptop", "--yes").ok()
    project.inv("rotate-certs").ok()


def kept_config(project: Project, sample: Path) -> None:
    """Record a fetch into a directory that has a different config.yaml, and no pki/."""
    settings = FOLDER / "config.yaml"
    encrypt_backups()
    append(settings, "  include_folder: true")
    project.inv("deploy").ok()
    project.inv("backup").ok()
    shutil.rmtree(FOLDER / "pki")
    settings.write_text(settings.read_text().replace("2097152", "4000000"))
    project.inv("init", f"--from={FOLDER}/backups", f"--identity={FOLDER}/age.txt").ok()


def prometheus(project: Project, sample: Path) -> None:
    """Record a certificate for Prometheus."""
    project.inv("deploy").ok()
    project.inv("monitoring").ok()


def literal_path(project: Project, sample: Path) -> None:
    """Record a store whose path looks like it has a variable."""
    settings = FOLDER / "config.yaml"
    settings.write_text(settings.read_text().replace(": backups", ": $HOME/backups"))
    project.inv("deploy").ok()
    project.inv("backup").ok()


def received(project: Project, sample: Path) -> None:
    """Record a host that has received a newer version than the copy in old/ has."""
    encrypt_backups()
    append(FOLDER / "config.yaml", "  include_folder: true")
    project.inv("deploy").ok()
    project.inv("backup").ok()
    shutil.copytree(FOLDER / "pki", FOLDER / "old/pki")
    shutil.copy(FOLDER / "config.yaml", FOLDER / "old")
    project.inv("config", "cluster.settings.snapshot-count", "5000").ok()
    project.inv("deploy", "--yes").ok()
    stop_and_keep(project, sample)


def pending(project: Project, sample: Path) -> None:
    """Record a stopped member with a bad unit, and a service that stopped with it."""
    settings = FOLDER / "config.yaml"
    encrypt_backups()
    append(settings, "  include_folder: true")
    project.inv("config", "backup.keep.monthly", "12").ok()
    project.inv("deploy").ok()
    project.inv("backup").ok()
    unit = "/etc/systemd/system/test-shop.service"
    text = "[Unit]\nRequires=etcd.service\n[Service]\nExecStart=/bin/sleep 900"
    project.hosts.put(HOST, unit, text, 0o644)
    project.hosts.sh(HOST, "systemctl start test-shop")
    draft = settings.read_text().replace("131072", "131072, ExecStartPre: /bin/false")
    settings.write_text(draft)
    project.inv("configure").ok()
    project.inv("stop", "--yes").ok()
    stop_and_keep(project, sample, f"{unit} /var/lib/etcdops-dependents")


def adopted(project: Project, sample: Path) -> None:
    """Record a hand-built cluster that was taken over, and then restored."""
    remove_members()
    replace(PLAIN, version=VERSION).build(project.hosts, [HOST])
    project.inv("adopt", address(HOST)).ok()
    for task in ("deploy", "put /shop/name helios", "backup", "restore latest --yes"):
        project.inv(*task.split()).ok()
    project.inv("backup").ok()
    project.hosts.sh(HOST, "rm -r /etc/etcd/adopted/usr")  # the old binaries are large
    stop_and_keep(project, sample)


def inherited(project: Project, sample: Path) -> None:
    """Record a takeover whose old CA and binaries are where etcdops puts its own."""
    remove_members()
    release = f"/opt/etcd/{VERSION}"
    tls = files_in("/etc/etcd/ssl", OWN_NAMES)
    project.hosts.sh(HOST, "rm -rf /opt/etcd")
    installation = replace(PLAIN, version=VERSION, programs=release, tls=tls)
    installation.build(project.hosts, [HOST])
    project.inv("adopt", address(HOST)).ok()
    project.inv("deploy", "--yes").ok()
    old_binaries = f"{release}/before-etcdops"
    large = f"find {old_binaries} /etc/etcd/adopted -type f -size +1M"
    project.hosts.sh(HOST, f"{large} -exec truncate --size=0 {{}} +")
    stop_and_keep(project, sample, old_binaries)


def chosen(project: Project, sample: Path) -> None:
    """Record a draft that has won a conflict, in a config.yaml that Git tracks."""
    settings = FOLDER / "config.yaml"
    encrypt_backups()
    append(settings, "  include_folder: true")
    project.inv("deploy").ok()
    project.inv("backup").ok()
    text = settings.read_text()
    shutil.copytree(FOLDER / "pki", FOLDER / "old")
    project.inv("config", "cluster.settings.max-request-bytes", "3000000").ok()
    project.inv("deploy", "--yes").ok()

    # Continue as a colleague who has missed that change.
    shutil.rmtree(FOLDER / "pki")
    (FOLDER / "old").rename(FOLDER / "pki")
    settings.write_text(text.replace("2097152", "4000000"))
    for command in ("init --template=", "add config.yaml", "commit --message=Draft"):
        git(FOLDER, *command.split())
    flags = f"--from={FOLDER}/backups", f"--identity={FOLDER}/age.txt"
    project.inv("init", *flags, "--keep=mine").ok()


def disputed(project: Project, sample: Path) -> None:
    """Record a good backup, followed by one of two members with different data.

    Only 0.5.0 notices a flipped byte during a backup.
    """
    (FOLDER / "config.yaml").write_text(config(HOST, "etcd02"))
    for name, value in UNLIKE.items():
        project.inv("config", f"cluster.settings.{name}", value).ok()
    for task in ("deploy", "put /shop/name the-truth-and", "backup"):
        project.inv(*task.split()).ok()
    project.hosts.sh("etcd02", FLIP)
    project.inv("backup").ok()


def restored(project: Project, sample: Path) -> None:
    """Record two restores of a protected backup that predates authentication.

    The second cannot store its rescue backup, so only the hosts have the value eos.
    """
    settings = FOLDER / "config.yaml"
    settings.write_text(config())
    for task in ("deploy", "put /shop/name helios", "backup", "client.add shop /shop/"):
        project.inv(*task.split()).ok()
    (backup,) = FOLDER.glob("backups/*.db")
    project.inv("snapshot.keep", backup.stem).ok()
    project.inv("put", "/shop/name", "selene").ok()
    project.inv("restore", backup.stem, "--yes").ok()
    project.inv("put", "/shop/name", "eos").ok()

    no_store = "sftp: {host: 127.0.0.1, port: 1, path: /b}"
    settings.write_text(config().replace("dir: backups", no_store))
    obstacle = FOLDER / ".etcdops/rescues"
    obstacle.touch()
    project.inv("restore", str(backup), "--yes").ok()
    obstacle.unlink()
    settings.write_text(config())
    project.hosts.each("systemctl stop 'etcdops-*' etcd")
    keep(project.hosts, project, sample)


def kept_log(project: Project, sample: Path) -> None:
    """Record a value that exists only in a kept WAL file that etcd has deleted."""
    for name, value in (("max-wals", "1"), ("snapshot-count", "10")):
        project.inv("config", f"cluster.settings.{name}", value).ok()
    project.inv("deploy").ok()
    project.inv("backup").ok()
    write_moments(sample, {"compacted": recorded_put(project, "helios")})
    recorded_put(project, "selene")
    for command in [LARGE_PUT] * 44 + ["put /large small"] * 25:
        project.etcdctl(HOST, command)
    project.inv("compact", "--keep=0").ok()
    project.etcdctl(HOST, "defrag")
    only_kept = f"find {DATA}/member/old-wal -name '*.wal' -links 1"
    project.hosts.eventually(lambda: project.hosts.sh(HOST, only_kept), 120)
    recorded_put(project, "eos")
    stop_and_keep(project, sample)


def missing_writes(project: Project, sample: Path) -> None:
    """Record a rollback to an old disk, which later writes hide.

    Only the stored record still shows that writes are missing.
    """
    stop = "systemctl stop etcd"
    start = "systemctl start etcd"
    project.inv("deploy").ok()
    project.hosts.sh(HOST, f"{stop}; cp -a {DATA} /root/old; {start}")
    project.inv("put", "/shop/name", "helios").ok()
    project.inv("backup").ok()
    old_disk = f"rm -rf {DATA} /var/lib/etcdops/times*; mv /root/old {DATA}"
    project.hosts.sh(HOST, f"{stop}; {old_disk}; {start}")
    project.inv("status").failed(5, "writes are missing")
    kept.fill(project, "later")
    project.inv("backup").ok()
    stop_and_keep(project, sample)


def container(project: Project, sample: Path) -> None:
    """Record an adopted etcd that runs in Podman, with scheduled backups."""
    hosts = project.hosts
    remove_members()
    adopt = ("adopt", address(podman.HOST))
    with (
        tempfile.TemporaryDirectory() as work,
        podman.host_with_podman(hosts, Path(work)),
    ):
        hosts.sh(podman.HOST, podman.START)
        hosts.eventually(lambda: project.inv(*adopt, "--dry-run").code == 0)
        project.inv(*adopt).ok()
        project.inv("put", "/shop/name", "helios").ok()
        project.inv("snapshot.schedule").ok()
        hosts.sh(podman.HOST, "kill $(pidof etcd)")
        hosts.eventually(lambda: not hosts.sh(podman.HOST, "pidof etcd", check=False))
        keep_host(hosts, podman.HOST, sample, f"{ON_HOSTS} /opt/data")


def remove_members() -> None:
    """Remove the sections of config.yaml that adopt writes."""
    settings = FOLDER / "config.yaml"
    settings.write_text(re.sub(r"(?s)\A.*?\n(?=ssh:)", "", settings.read_text()))


def encrypt_backups() -> None:
    key = pyrage.x25519.Identity.generate()
    (FOLDER / "age.txt").write_text(f"{key}\n")
    age = f"  age: {{recipients: [{key.to_public()}], identity: age.txt}}"
    append(FOLDER / "config.yaml", age)


def append(path: Path, line: str) -> None:
    path.write_text(f"{path.read_text()}{line}\n")


def shift_clocks(project: Project, ahead: int) -> None:
    project.env[CLOCK] = str(ahead)
    project.hosts.put(HOST, "/usr/local/sbin/date", SHIFTED_DATE.format(ahead=ahead))


def live_state(project: Project, when: str) -> dict[str, Any]:
    """Return the state of the running cluster, as read by etcdctl."""
    return {
        "time": when,
        "cluster_id": f"{kept.cluster_id(project):x}",
        "revision": kept.revision(project),
        "keys": kept.keys(project),
    }


def recorded_put(project: Project, value: str) -> dict[str, Any]:
    """Write a key, have the host record the time, and wait for that second to pass."""
    hosts = project.hosts
    project.etcdctl(HOST, f"put /shop/name {value}")
    hosts.sh(HOST, "systemctl reset-failed; systemctl start etcdops-times.service")
    when, _ = hosts.sh(HOST, "tail -n 1 /var/lib/etcdops/times").split()
    hosts.eventually(lambda: hosts.sh(HOST, "date -u +%FT%TZ") > when)
    return live_state(project, when)


def write_moments(sample: Path, moments: dict[str, Any]) -> None:
    (sample / "moments.json").write_text(json.dumps(moments, indent=1) + "\n")


def stop_and_keep(project: Project, sample: Path, more: str = "") -> None:
    project.hosts.sh(HOST, "systemctl stop 'etcdops-*' etcd")
    keep_host(project.hosts, HOST, sample, f"{ON_HOSTS} {more}")


KINDS = {
    record.__name__: record
    for record in (
        store,
        folder,
        kept_config,
        prometheus,
        literal_path,
        received,
        pending,
        adopted,
        inherited,
        chosen,
        disputed,
        restored,
        applications,
        records,
        kept_log,
        missing_writes,
        container,
    )
}


def main(kind: str, commit: str) -> None:
    record = KINDS[kind]
    code = subprocess.check_output(["git", "-C", ROOT, "archive", commit])
    sample = SAMPLES / f"{kind}-{commit}"
    sample.mkdir(parents=True, exist_ok=True)
    with hosts_of_desk() as hosts:
        checkout = FOLDER.with_name("etcdops")
        checkout.mkdir()
        subprocess.run(["tar", "-xC", checkout], input=code, check=True)
        hosts.launcher.close()
        hosts.launcher = Launcher(checkout / "tests")
        project = Project(hosts, FOLDER)
        project.env["SUDO_USER"] = "alice"
        (FOLDER / "config.yaml").write_text(config(HOST))
        furnish(project)
        record(project, sample)
        keep_project(project, sample)


if __name__ == "__main__":
    main(*sys.argv[1:])
