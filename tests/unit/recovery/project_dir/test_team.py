"""Directories that race, lag behind a key rotation or a move, or still run 0.2.0."""

import json
import shutil
import subprocess
import sys
from dataclasses import replace
from unittest.mock import Mock

import pytest

from etcdops import paths
from etcdops.errors import Refused
from etcdops.pki import revocation
from etcdops.recovery.project_dir import records
from etcdops.recovery.project_dir.policy import Sync
from etcdops.recovery.store.age_keys import AgeKeys
from etcdops.tasks.init import adapt_config
from etcdops.tasks.init.fetch import fetch_directory
from tests.support.builders import keystore
from tests.support.fakes.control_machines import Machines, change, push, refusal

RECIPIENTS = "backup.age.recipients"


def store_as_0_2_0(machines: Machines, name: str, number: int) -> None:
    """Store a directory without the fields that later releases write."""
    directory = machines.stored(name).directory
    keys = directory.keys
    record = records.ProjectRecord(
        cluster="test",
        number=number,
        facts=directory.facts,
        digest=records.digest_of(directory.files),
        encrypted=records.encrypt(directory.files, keys),
    )
    origin = {
        "path": records.add_record(machines.store, record, keys).path,
        "number": number,
        "files": records.digests(directory.files),
    }
    machines.write(f"{name}/pki/stored.json", json.dumps(origin))


def test_stale_directory_does_not_reinstate_a_retired_key(machines: Machines) -> None:
    """The stale directory still stores public facts, sealed with both keys."""
    shutil.copy(machines.root / "age.txt", machines.root / "leaked.txt")
    change(machines, "first", RECIPIENTS, [machines.new_key("age.txt")])
    revocation.add(machines.root / "second/pki", [1], keystore.NOW, for_members=False)
    push(machines.run("second"))
    assert len(machines.records) == 3
    machines.forge(
        machines.stored("first").directory.files | {"pki/a": b""}, "leaked.txt"
    )
    assert "may be forged" in refusal(machines, "first").message
    with pytest.raises(Refused, match="must be reviewed interactively"):
        machines.fetch("new")


def test_removed_key_is_not_trusted_before_the_removal_is_stored(machines) -> None:
    (ours,) = machines.run("first").config.backup.age.recipients
    change(machines, "first", RECIPIENTS, [ours, machines.new_key("bob.txt")])
    machines.set("first", RECIPIENTS, [ours])
    machines.forge(machines.stored("first").directory.files | {"pki/a": b""}, "bob.txt")
    with pytest.raises(Refused, match="must be reviewed interactively"):
        machines.fetch("first", yes=True)


def test_key_that_is_not_a_recipient_authenticates_nothing(machines: Machines) -> None:
    machines.new_key("stranger.txt")
    files = machines.stored("first").directory.files | {"pki/a": b""}
    machines.forge(files, "stranger.txt")
    assert "may be forged" in refusal(machines, "first").message
    with pytest.raises(Refused, match="must be reviewed interactively"):
        machines.fetch("new")


def test_recipient_that_0_2_0_removed_gets_no_backups(machines: Machines) -> None:
    machines.set("first", RECIPIENTS, [machines.new_key("age.txt")])
    store_as_0_2_0(machines, "first", 2)
    machines.set("first", "notify.command", "date")  # not accepted unattended
    store_as_0_2_0(machines, "first", 3)
    assert machines.sync("second", Sync.REPORTS_STALE).sync.has_removed_recipient


@pytest.mark.parametrize("digits", ["00000000", "ffffffff"])
def test_simultaneous_copies_are_merged(machines, monkeypatch, digits: str) -> None:
    """``digits`` determine which of the two copies is listed as the newer one."""
    add_record, stored = records.add_record, records._stored

    def with_digits(record, line: bytes) -> records.StoredRecord:
        result = stored(record, line)
        if "backup.compress" in (record.version or ()) and record.number == 2:
            return replace(result, path=f"folder/test-000002-{digits}.jsonl")
        return result

    def add_after_the_colleague(store, record, keys: AgeKeys) -> records.StoredRecord:
        monkeypatch.setattr(records, "add_record", add_record)
        change(machines, "second", "backup.compress", True)
        return add_record(store, record, keys)

    monkeypatch.setattr(records, "_stored", with_digits)
    monkeypatch.setattr(records, "add_record", add_after_the_colleague)
    change(machines, "first", "backup.keep.last", 3)
    backup = machines.fetch("new").config.backup
    assert (backup.keep.last, backup.compress) == (3, True)


def test_copy_from_0_2_0_with_the_same_number_is_not_a_successor(machines) -> None:
    machines.set("first", "backup.keep.last", 3)
    machines.set("second", "backup.compress", True)
    for name in ("first", "second"):
        store_as_0_2_0(machines, name, 2)
    for name in ("first", "second"):
        machines.sync(name, Sync.NEVER_BLOCKED)
    assert machines.run("first").config.backup.keep.last == 3
    assert machines.run("second").config.backup.compress


def test_copies_of_0_2_0_are_followed(machines: Machines) -> None:
    for number in (2, 3):
        machines.set("first", "backup.keep.last", number)
        store_as_0_2_0(machines, "first", number)
    change(machines, "second", "backup.compress", True)
    backup = machines.sync("first").config.backup
    assert (backup.keep.last, backup.compress) == (3, True)


def move_store(machines: Machines, name: str) -> None:
    shutil.copytree(machines.root / "store", machines.root / "new-store")
    change(machines, name, "backup.dir", "../new-store")


def test_directory_of_0_2_0_announces_a_move(machines: Machines) -> None:
    store_as_0_2_0(machines, "first", 2)
    move_store(machines, "first")
    assert "has moved" in refusal(machines, "second").message


def test_move_that_cannot_be_announced_is_reported(machines: Machines, capsys) -> None:
    with machines.task("first"):
        (machines.root / "store").rename(machines.root / "new-store")
        machines.write("store", "not a directory")
        machines.set("first", "backup.dir", "../new-store")
    assert "other directories" in capsys.readouterr().err


def test_notice_that_was_copied_to_the_new_store_is_ignored(machines) -> None:
    move_store(machines, "first")
    shutil.copytree(
        machines.root / "store", machines.root / "new-store", dirs_exist_ok=True
    )
    assert not machines.sync("first").sync.stale


def test_store_can_move_back(machines: Machines) -> None:
    move_store(machines, "first")
    change(machines, "first", "backup.dir", "../store")
    change(machines, "first", "backup.compress", True)
    assert machines.fetch("second", yes=True).config.backup.compress


def test_jump_host_is_a_per_machine_setting(machines: Machines) -> None:
    change(machines, "first", "ssh.gateway", "alice@bastion")
    assert machines.sync("second").config.ssh.gateway == ""


@pytest.mark.parametrize(
    ("key", "old", "new"),
    [
        ("release.archive", "etcd.tar.gz", None),
        ("cluster.unit.Service.BindReadOnlyPaths", "/a", "/a:/opt/etcd/current/etcd"),
        ("cluster.unit.Service.RootDirectory", "/a", "/b"),
    ],
)
def test_unattended_run_accepts_no_changed_executable(machines, key, old, new) -> None:
    change(machines, "first", key, old)
    machines.copy("server")
    change(machines, "first", key, new)
    assert "does not accept new commands" in refusal(machines, "server").message


def test_clone_without_pki_creates_no_new_cas(machines: Machines, capsys) -> None:
    machines.write("clone/config.yaml", machines.text)
    for policy in (Sync.DEFAULT, Sync.DEPLOYS | Sync.NEW_CAS):
        with pytest.raises(Refused, match="has no CAs"):
            machines.sync("clone", policy)
    for policy in (Sync.LOCAL, Sync.REPORTS_STALE):
        assert not machines.sync("clone", policy).sync.stale
    machines.sync("clone", Sync.NEVER_BLOCKED)
    assert "init --from=" in capsys.readouterr().err
    machines.fetch("clone")
    assert not machines.sync("clone").sync.stale


@pytest.mark.parametrize("update", [Machines.sync, Machines.fetch])
def test_deleted_ca_key_is_kept_and_reported(machines, capsys, update) -> None:
    key = machines.pki("second")["ca-key.pem"]
    with machines.task("first") as run:
        (run.keystore.directory / "ca-key.pem").unlink()
    update(machines, "second")
    assert "ca-key.pem" not in machines.pki("second")
    (kept,) = machines.root.glob("second/**/replaced-*/pki/ca-key.pem")
    assert kept.read_bytes() == key
    assert f"has no pki/ca-key.pem; yours is kept in {kept}" in capsys.readouterr().err


def test_config_of_a_later_release_is_not_blamed_on_the_keys(machines) -> None:
    text = f"{machines.text}new_section: true\n"
    files = machines.stored("first").directory.files | {"config.yaml": text.encode()}
    machines.forge(files, "age.txt")
    assert "upgrade etcdops" in refusal(machines, "second").hint


def test_task_runs_with_standard_input_closed(machines: Machines) -> None:
    """Some schedulers start their jobs with stdin closed."""
    config = machines.root / "first/config.yaml"
    main = "from etcdops.cli import main; main()"
    program = [sys.executable, "-c", main, "-f", config]
    subprocess.run(
        ["sh", "-c", '"$@" config backup.compress true <&-', "sh", *program],
        cwd=paths.PROJECT,
        check=True,
        timeout=120,
    )
    assert machines.sync("second").config.backup.compress


@pytest.mark.parametrize("options", [{}, {"ask": True}])
def test_fetch_prompts_for_an_alias_only_on_request(machines, monkeypatch, options):
    find_aliases = Mock(return_value={})
    monkeypatch.setattr(adapt_config, "find_aliases", find_aliases)
    identity = str(machines.root / "age.txt")
    run = machines.run("second")
    source = fetch_directory(run, machines.store.where, identity, "", "", **options)
    assert source.is_update and find_aliases.call_args.kwargs == {"ask": bool(options)}
