"""What a task does when its directory and the store differ."""

import shutil
import sys

import pytest

from etcdops.errors import NeedsAttention, Refused, UsageError
from etcdops.pki import revocation
from etcdops.pki.ca import LeafRequest
from etcdops.recovery.project_dir import records
from etcdops.recovery.project_dir.directory import Origin
from etcdops.recovery.project_dir.policy import Sync
from etcdops.recovery.project_dir.sync import syncing
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.repository.unreadable_files import unreadable_reasons
from etcdops.tasks.config.get_set import set_value
from tests.support.builders import keystore
from tests.support.fakes.control_machines import Machines, change, push, refusal
from tests.support.recordings import snapshots

RECIPIENTS = "backup.age.recipients"


def test_fast_forward_keeps_the_previous_files(machines: Machines, capsys) -> None:
    before = machines.pki("second")
    machines.run("second").path.chmod(0o600)
    with machines.task("first") as run:
        (run.keystore.directory / "ca-key.pem").unlink()
        machines.write("first/config.yaml", f"{machines.text}  compress: true # why\n")
    run = machines.sync("second")
    assert "backup.compress, pki/*ca*.pem" in capsys.readouterr().err
    assert run.path.read_text().endswith("# why\n")
    assert run.path.stat().st_mode & 0o777 == 0o600
    (aside,) = machines.root.glob("second/.etcdops/replaced-*/pki")
    assert {name: (aside / name).read_bytes() for name in before} == before


def test_file_that_is_never_stored_is_kept_too(machines: Machines) -> None:
    machines.write("second/pki/notes", "-----BEGIN OPENSSH PRIVATE KEY-----")
    with machines.task("first"):
        machines.write("first/pki/notes", "theirs")
    machines.sync("second")
    (kept,) = machines.root.glob("second/.etcdops/replaced-*/pki/notes")
    assert "OPENSSH" in kept.read_text()


def test_dangling_link_is_not_stored_as_a_deletion(machines: Machines) -> None:
    key = machines.root / "first/pki/ca-key.pem"
    key.unlink()
    key.symlink_to("/not/mounted")
    machines.sync("first")
    assert len(machines.records) == 1
    change(machines, "second", "backup.compress", True)
    assert "could not merge" in refusal(machines, "first").message


def test_per_machine_settings_are_not_synced(machines: Machines) -> None:
    machines.set("second", "ssh.key", None)
    machines.set("second", "ssh.user", "bob")
    change(machines, "first", "ssh.key", "keys/other")
    change(machines, "first", "backup.compress", True)
    config = machines.sync("second").config
    assert (config.ssh.key, config.ssh.user, config.backup.compress) == (
        "",
        "bob",
        True,
    )


def test_dry_run_only_warns(machines: Machines, capsys) -> None:
    change(machines, "first", "backup.compress", True)
    run = machines.run("second")
    with syncing(run, Sync.DEFAULT, is_dry=True):
        assert not run.config.backup.compress
    assert "this plan may be outdated" in capsys.readouterr().err


def test_change_while_waiting_for_the_lock_is_refused(machines: Machines) -> None:
    with (
        pytest.raises(Refused, match="the hosts have changes"),
        machines.task("second") as run,
    ):
        change(machines, "first", "backup.compress", True)
        machines.deploy("first")
        machines.hosts.lock(run)
    assert machines.sync("second").config.backup.compress


@pytest.mark.parametrize("step", range(1, 6))
def test_killed_fast_forward_is_repeated(machines: Machines, step: int) -> None:
    with machines.task("first") as run:
        run.keystore.update(
            keystore.NOW, {"clients/a/client": LeafRequest("client", "a")}
        )
        machines.set("first", "backup.compress", True)
    files = len(machines.pki("second")) + 2  # these are set aside first
    keystore.killed(files + step, lambda: machines.sync("second"), "replace")
    assert machines.sync("second").config.backup.compress
    assert machines.pki("second") == machines.pki("first")


def test_interrupted_task_stores_its_changes(machines: Machines) -> None:
    with pytest.raises(KeyboardInterrupt), machines.task("first"):
        machines.write("first/pki/next/ca-key.pem", "new")
        raise KeyboardInterrupt
    machines.sync("second")
    assert "next/ca-key.pem" in machines.pki("second")


def test_changes_on_both_sides_are_merged(machines: Machines) -> None:
    machines.set("second", "backup.keep.last", 3)
    pki = machines.root / "second/pki"
    shutil.copytree(pki / "members/etcd02", pki / "revoked/etcd02")
    shutil.rmtree(pki / "members/etcd02")
    revocation.add(machines.root / "second/pki", [2], keystore.NOW, for_members=False)
    with machines.task("first") as run:
        machines.set("first", "backup.compress", True)
        revocation.add(run.keystore.directory, [1], keystore.NOW, for_members=False)
    machines.sync("second")
    run = machines.sync("first")
    assert (run.config.backup.keep.last, run.config.backup.compress) == (3, True)
    assert revocation.read(run.keystore.directory) == {1, 2}
    assert not (run.keystore.directory / "members/etcd02").exists()
    assert machines.pki("first") == machines.pki("second")


@pytest.mark.parametrize("keep", ["mine", "theirs"])
@pytest.mark.parametrize("revoker", ["first", "second"])
def test_revocation_covers_a_concurrent_renewal(
    machines: Machines, revoker: str, keep: str
) -> None:
    def issue(name: str) -> frozenset[int]:
        store = machines.run(name).keystore
        shop = store.directory / "clients/shop"
        if shop.exists():
            revocation.record_serials(shop)
            (shop / "client.pem").unlink()
        store.update(
            keystore.NOW, {"clients/shop/client": LeafRequest("client", "shop")}
        )
        return revocation.serials_in(shop)

    with machines.task("first"):
        original = issue("first")
    machines.sync("second")
    renewed = issue("second" if revoker == "first" else "first")
    pki = machines.root / revoker / "pki"
    revocation.add(pki, original, keystore.NOW, for_members=False)
    shutil.rmtree(pki / "clients/shop")
    push(machines.run("first"))
    run = machines.fetch("second", keep=keep)
    assert revocation.read(run.keystore.directory) == renewed > original


def test_copy_that_lost_a_race_is_not_dropped(machines: Machines) -> None:
    """`config` takes no lock, so two runs can store records with the same number."""
    change(machines, "first", "backup.keep.last", 3)
    hidden = machines.records[-1].rename(machines.root / machines.records[-1].name)
    change(machines, "second", "backup.compress", True)
    change(machines, "second", "backup.keep.daily", 2)
    hidden.rename(machines.root / "store/folder" / hidden.name)
    for name in ("first", "second"):
        backup = machines.sync(name).config.backup
        assert (backup.keep.last, backup.compress) == (3, True)


def test_config_that_0_2_0_kept_is_not_stored(machines: Machines) -> None:
    machines.set("second", "backup.compress", True)
    pki = machines.root / "second/pki"
    kept = records.digests({"": machines.run("second").path.read_bytes()})[""]
    Origin.read(pki).model_copy(update={"kept_config": kept, "version": {}}).write(pki)
    assert "backup.compress" in refusal(machines, "second").message
    assert not machines.fetch("second", keep="theirs").config.backup.compress
    assert machines.stored("second").warning is None


def test_copy_for_other_hosts_is_not_followed(machines: Machines) -> None:
    members = [{"name": "etcd01", "address": "192.0.2.7"}]
    machines.set("first", "members", members)
    machines.forge(machines.stored("first").directory.files, "age.txt")
    assert "append 192.0.2.1 192.0.2.2" in refusal(machines, "second").hint


def test_unreachable_store_only_warns(machines: Machines, capsys) -> None:
    (machines.root / "store").rename(machines.root / "unmounted")
    assert not machines.sync("second").sync.stale
    assert "could not compare" in capsys.readouterr().err
    assert not (machines.root / "store").exists()


def test_move_of_the_store_is_announced_in_the_old_one(machines: Machines) -> None:
    shutil.copytree(machines.root / "store", machines.root / "new-store")
    change(machines, "first", "backup.dir", "../new-store")
    assert "new-store --identity" in refusal(machines, "second").hint


def test_different_path_to_the_same_store_is_not_a_move(machines: Machines) -> None:
    (machines.root / "mount").symlink_to("store")
    change(machines, "first", "backup.dir", "../mount")
    assert machines.sync("second").config.backup.dir == "../store"


def test_forged_or_deleted_record_is_reported(machines: Machines) -> None:
    change(machines, "first", "backup.compress", True)
    machines.records[-1].write_text("damaged")
    assert "damaged or forged" in refusal(machines, "second").message
    machines.records[-1].unlink()
    assert "was deleted" in machines.stored("first").warning.message
    machines.forge({"config.yaml": machines.text.encode(), "pki/trusted/a.pem": b""})
    assert "may be forged" in machines.stored("second").warning.message
    assert "may be forged" in refusal(machines, "second").message


def test_rejecting_a_forged_copy_unblocks_everyone(machines, monkeypatch) -> None:
    machines.forge({"config.yaml": machines.text.encode(), "pki/trusted/a.pem": b""})
    with monkeypatch.context() as patch, pytest.raises(NeedsAttention):
        patch.setattr("sys.stdin.isatty", lambda: True)
        patch.setattr("builtins.input", lambda: "no")
        machines.fetch("first")
    machines.sync("first")
    assert not machines.sync("second").sync.stale
    assert "trusted/a.pem" not in machines.pki("second")


@pytest.mark.parametrize("name", ["second", "current", "new"])
def test_retired_key_is_not_trusted(machines: Machines, name: str) -> None:
    """``second`` has not seen the rotation yet, and ``new`` is an empty directory."""
    shutil.copy(machines.root / "age.txt", machines.root / "leaked.txt")
    change(machines, "first", RECIPIENTS, [machines.new_key("age.txt")])
    machines.copy("current")
    assert machines.fetch("before-the-forgery").config.backup.age
    files = {**machines.stored("first").directory.files, "pki/trusted/a.pem": b""}
    machines.forge(files, "leaked.txt")
    with pytest.raises(Refused, match="must be reviewed interactively"):
        machines.fetch(name)
    if name != "new":
        assert "may be forged" in refusal(machines, name).message


def test_retired_key_is_not_trusted_after_deleting_the_rotation(machines) -> None:
    shutil.copy(machines.root / "age.txt", machines.root / "leaked.txt")
    change(machines, "first", RECIPIENTS, [machines.new_key("age.txt")])
    machines.records[-1].unlink()
    machines.forge(machines.stored("second").directory.files, "leaked.txt")
    with pytest.raises(Refused, match="must be reviewed interactively"):
        machines.fetch("new")


def test_colleagues_with_their_own_keys_follow_each_other(machines: Machines) -> None:
    (ours,) = machines.run("first").config.backup.age.recipients
    theirs = machines.new_key("bob.txt")
    change(machines, "first", RECIPIENTS, [ours, theirs])
    machines.sync("second")
    change(machines, "second", "backup.age.identity", "../bob.txt")
    change(machines, "second", "backup.compress", True)
    assert machines.sync("first").config.backup.compress
    change(machines, "first", "backup.keep.last", 3)
    run = machines.sync("second")
    assert run.config.backup.keep.last == 3
    assert [*unreadable_reasons(Repository(run).catalog())] == []

    change(machines, "first", RECIPIENTS, [ours])
    assert "cannot be read" in refusal(machines, "second").message
    machines.forge({"config.yaml": machines.text.encode()}, "bob.txt")
    assert "may be forged" in refusal(machines, "first").message


def test_nothing_is_stored_for_a_removed_recipient(machines: Machines) -> None:
    change(machines, "first", RECIPIENTS, [machines.new_key("other.txt")])
    run = machines.sync("second", Sync.REPORTS_STALE)
    (manifest,) = machines.store.manifests()
    with pytest.raises(Refused, match="recipients has changed"):
        Repository(run).add(machines.root / "a.db", manifest, snapshots.no_progress)


def test_second_machine_does_not_stop_a_keyless_one(machines: Machines) -> None:
    """As in docs/security.md, a second machine has the identity and prunes."""
    change(machines, "first", "backup.age.identity", None)
    for keep in (3, 4):
        with machines.task("second", Sync.LOCAL):
            machines.set("second", "backup.keep.last", keep)
        with machines.task("first"):
            machines.write("first/pki/notes", str(keep))
        assert machines.stored("first").warning is None
    assert not machines.sync("second", Sync.LOCAL).sync.stale


@pytest.mark.parametrize("prefix", ["age1yubikey1", "age1pq1"])
def test_unsupported_recipient_is_not_reported_as_a_typo(machines, prefix) -> None:
    with pytest.raises(UsageError, match="are not supported"):
        machines.set("first", RECIPIENTS, [prefix + "q" * 59])


@pytest.mark.parametrize("key", ["backup.keep.last", "ssh.port"])
def test_missing_pyrage_is_reported_once(
    machines: Machines, monkeypatch: pytest.MonkeyPatch, capsys, key: str
) -> None:
    monkeypatch.setitem(sys.modules, "pyrage", None)
    run = machines.run("first")
    with syncing(run, Sync.LOCAL):
        set_value(run, key, "3", dry_run=False)
    warnings = capsys.readouterr().err
    assert warnings.count("package pyrage") == warnings.count("pip install") == 1
    assert warnings.count("not synced") == 1
