"""Which stored copies of the project directory are trusted, and what they change."""

import re
from pathlib import Path

import pyrage
import pytest

from etcdops import paths
from etcdops.config.settings import AgeSection
from etcdops.recovery.project_dir import records
from etcdops.recovery.project_dir.pki_metadata import PkiMetadata
from etcdops.recovery.store.age_keys import AgeKeys
from etcdops.recovery.store.local import LocalStore
from tests.support.cluster.directories import (
    HOST,
    elsewhere,
    gets_in,
    keep_files,
    run_all,
    stored_in,
)
from tests.support.fakes.control_machines import commit, git
from tests.support.hosts import members
from tests.support.phrases import phrase

pytestmark = pytest.mark.slow

QUOTA = "cluster.settings.quota-backend-bytes"
ACCEPT = {phrase("[yes/no]"): "yes"}


def init_from(safe):
    return "init", f"--from={safe}/store", f"--identity={safe}/age.txt"


def test_directory_is_stored_when_the_identity_is_elsewhere(project, hosts, safe):
    backup = stored_in(safe)
    del backup["age"]["identity"]
    control = project(members=members(HOST), backup=backup)
    run_all(control, "deploy", "backup")
    second = elsewhere(control, safe / "second")
    second.terminal(*init_from(safe), answers=ACCEPT).ok()
    run_all(second, "config backup.keep.last 5")

    run_all(control, "client.add shop /shop/", f"config {QUOTA} 3GiB")
    run_all(control, "deploy --yes", "backup")
    keep_files(control, "shop")

    hosts.bare()
    new = elsewhere(control, safe / "new")
    new.terminal(*init_from(safe), answers=ACCEPT).ok()
    run_all(new, "restore latest --yes")
    assert gets_in(new, "shop")
    assert (new.directory / "pki/clients/shop/client.pem").exists()
    assert str(3 << 30) in hosts.sh(HOST, "grep QUOTA /etc/etcd/etcd.conf")


def test_copy_sealed_with_a_retired_key_never_reaches_the_hosts(project, safe):
    control = project(members=members(HOST), backup=stored_in(safe))
    run_all(control, "deploy", "backup")
    identities = safe / "age.txt"
    (safe / "leaked.txt").write_text(identities.read_text())
    new = pyrage.x25519.Identity.generate()
    identities.write_text(f"{identities.read_text()}{new}\n")
    run_all(control, f"config backup.age.recipients [{new.to_public()}]")

    age = AgeSection(recipients=[str(new.to_public())], identity=f"{safe}/leaked.txt")
    keys = AgeKeys(age, Path)
    config = control.directory / "config.yaml"
    before = config.read_bytes()
    forged = {"config.yaml": before, "pki/trusted/other.pem": b""}
    record = records.ProjectRecord(
        cluster="test",
        number=9,
        facts=PkiMetadata(),
        encrypted=records.encrypt(forged, keys),
        recipients=tuple(keys.identity_public_keys),
    )
    records.add_record(LocalStore(safe / "store"), record, keys)

    control.refuses(3, phrase("may be forged"), kind="stale-directory")
    assert config.read_bytes() == before


def test_printed_commands_keep_either_side_of_a_conflict(project, hosts, safe):
    first = project(members=members(HOST), backup=stored_in(safe))
    run_all(first, f"config {QUOTA} 3GiB", "deploy", "backup")
    commit(first.directory)
    run_all(first, f"config {QUOTA} 4GiB")
    for side, size in (("theirs", 4), ("mine", 3)):
        git(safe, "clone", "-q", "--depth=1", first.directory.as_uri(), side)
        checkout = elsewhere(first, safe / side)
        done = checkout.inv(*init_from(safe), "--yes").failed(3, "3GiB", "4GiB")
        (command,) = re.findall(rf"inv (init [^;\n]*--keep={side})", done.stderr)
        run_all(checkout, command, "deploy")
        assert str(size << 30) in hosts.sh(HOST, "grep QUOTA /etc/etcd/etcd.conf")

    git(first.directory, "commit", "-qam", "larger")
    run_all(first, "deploy")
    git(first.directory, "checkout", "config.yaml")
    first.refuses(3, kind="stale-directory")
    first.terminal("deploy", answers={phrase("Keep?"): "mine"}).ok()
    assert str(4 << 30) in hosts.sh(HOST, "grep QUOTA /etc/etcd/etcd.conf")


def test_missing_notification_file_does_not_prevent_scheduled_backups(
    project, hosts, safe
):
    notify = {"url": f"file:{safe}/ping.txt"}
    control = project(members=members(HOST), backup=stored_in(safe), notify=notify)
    run_all(control, "deploy")
    done = control.inv("snapshot.schedule").ok()
    assert hosts.sh(HOST, "systemctl is-active etcdops-backup.timer") == "active"
    (safe / "ping.txt").write_text("http://127.0.0.1:9/ping")
    run_all(control, *re.findall("inv (snapshot.schedule)", done.stderr))
    assert "127.0.0.1:9/ping" in hosts.sh(HOST, f"cat {paths.NOTIFY}")
