"""A file that is in use is fetched again, unless someone decides to delete it."""

from __future__ import annotations

import shutil

import pytest

from etcdops.recovery.project_dir import lost_files
from etcdops.recovery.project_dir.policy import Sync
from etcdops.recovery.project_dir.records import decrypt
from tests.support.fakes.control_machines import Machines, change

KEY = "first/pki/ca-key.pem"


@pytest.mark.parametrize(
    "name",
    [
        "ca-key.pem",
        "ca.pem",
        "peer-ca-key.pem",
        "members",
        "clients/a/password",
        "clients",
    ],
)
def test_backup_fetches_what_is_missing(machines: Machines, capsys, name: str) -> None:
    with machines.task("first"):
        machines.write("first/pki/clients/a/password", "secret")
        machines.write("first/pki/clients/a/endpoints", "")
    before = machines.pki("first")
    shutil.move(machines.root / "first/pki" / name, machines.root / "trash")
    assert name in machines.stored("first").warning.message
    assert not machines.sync("first", Sync.REPORTS_STALE).sync.stale
    assert "fetched missing files again" in capsys.readouterr().err
    machines.sync("second")
    assert machines.pki("first") == machines.pki("second") == before


def test_renamed_key_is_fetched_again(machines: Machines) -> None:
    (machines.root / KEY).rename(machines.root / "first/pki/ca-key.bak.pem")
    for name in ("first", "second"):
        machines.sync(name, Sync.REPORTS_STALE)
        assert "ca-key.pem" in machines.pki(name)


def test_loss_during_an_outage_is_not_recorded(machines: Machines, capsys) -> None:
    (machines.root / KEY).unlink()
    with machines.store_down():
        machines.deploy("first")
    assert "could not fetch the missing pki/ca-key.pem" in capsys.readouterr().err
    machines.deploy("second")
    machines.fetch("first")
    assert (machines.root / KEY).exists()


@pytest.mark.parametrize("identity", [None, "../unplugged/age.txt"])
@pytest.mark.parametrize("name", ["peer-ca-key.pem", "members/etcd01/peer-key.pem"])
def test_machine_without_an_identity_keeps_storing(machines, capsys, identity, name):
    machines.set("first", "backup.age.identity", identity)
    (machines.root / "first/pki" / name).unlink()
    assert "inv backup" in machines.stored("first").warning.hint
    for text in ("one", "two"):
        machines.write("first/pki/notes", text)
        machines.sync("first", Sync.REPORTS_STALE)
        stored = machines.stored("second")
        files = decrypt(stored.copy, stored.directory.keys)
        assert files["pki/notes"] == text.encode() and f"pki/{name}" not in files
    assert capsys.readouterr().err.count(f"omit the missing pki/{name}") == 1
    assert machines.stored("first").warning is None


def test_lost_file_that_a_colleague_has_replaced_is_no_conflict(machines) -> None:
    with machines.task("second"):
        machines.write("second/pki/ca-key.pem", "new")
    (machines.root / KEY).unlink()
    machines.fetch("first", keep="mine")
    assert machines.pki("first")["ca-key.pem"] == b"new"


def test_key_can_be_taken_offline_and_put_back(machines: Machines) -> None:
    for _ in range(2):
        offline = (machines.root / KEY).rename(machines.root / "offline")
        machines.fetch("first", keep="mine")
        for name in ("first", "second"):
            machines.sync(name)
            assert "ca-key.pem" not in machines.pki(name)
        offline.rename(machines.root / KEY)
        for name in ("first", "second"):
            machines.sync(name)
            assert "ca-key.pem" in machines.pki(name)


def test_deciding_a_conflict_deletes_no_key(machines: Machines) -> None:
    machines.set("first", "backup.keep.last", 3)
    change(machines, "second", "backup.keep.last", 4)
    (machines.root / KEY).unlink()
    machines.fetch("first", keep="mine")
    assert (machines.root / KEY).exists()


@pytest.mark.parametrize(
    ("before", "now"),
    [
        ({"pki/trusted/ca.pem": "a"}, {}),
        ({"pki/retired-1/ca-key.pem": "a"}, {}),
        ({"pki/members/removed/peer-key.pem": "a"}, {}),
        ({"pki/clients/a/password": "a"}, {"pki/revoked/a-1/password": "a"}),
        ({"pki/next/ca-key.pem": "a", "pki/ca-key.pem": "b"}, {"pki/ca-key.pem": "a"}),
        ({"pki/ca.pem": "a", "pki/ca-key.pem": "b"}, {"pki/ca.pem": "c"}),
    ],
)
def test_file_that_is_no_longer_in_use_is_not_lost(before, now) -> None:
    assert not lost_files.find(before, now, ["etcd01"])


@pytest.mark.parametrize(
    ("lost", "now"),
    [
        (["pki/ca-key.pem"], {"pki/ca.pem": "ca", "pki/ca-key.bak": "lost"}),
        (["pki/ca-key.pem", "pki/ca.pem"], {}),
        (["pki/members/etcd01/peer.pem", "pki/next/ca.pem"], {"pki/ca.pem": "ca"}),
        (["pki/clients/a/password", "pki/clients/a/endpoints"], {"pki/ca.pem": "ca"}),
    ],
)
def test_lost_files_are_found_among_unneeded_ones(lost, now) -> None:
    unneeded = {f"pki/notes-{number}": "" for number in range(50)}
    revoked = {f"pki/clients/old-{number}/password": "old" for number in range(50)}
    before = {"pki/ca.pem": "ca"} | unneeded | revoked | dict.fromkeys(lost, "lost")
    now = now | {"pki/revoked/old/password": "old"}
    assert lost_files.find(before, now, ["etcd01"]) == {*lost}
