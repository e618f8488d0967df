"""A file that is in use is fetched again, unless someone decides to delete it."""

import errno
import shutil
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from etcdops.recovery.project_dir import lost_files
from etcdops.recovery.project_dir.policy import Sync
from etcdops.recovery.project_dir.records import decrypt
from tests.support.fakes.control_machines import Machines, change

KEY = "first/pki/ca-key.pem"
DAMAGED = {
    "empty": b"",
    "truncated": b"AGE-SECRET-KEY-1QQQ",
    "binary": bytes(range(255, -1, -1)),
    "with a passphrase": b"age-encryption.org/v1\n",
}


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


@contextmanager
def unreadable(identity: Path, how: str) -> Iterator[None]:
    content = identity.read_bytes()
    read_bytes = Path.read_bytes

    def deny(path: Path) -> bytes:  # a file mode would not stop root
        if path.name == identity.name:
            raise PermissionError(errno.EACCES, "Permission denied")
        return read_bytes(path)

    with pytest.MonkeyPatch.context() as patch:
        if how == "missing":
            identity.unlink()
        elif how == "denied":
            patch.setattr(Path, "read_bytes", deny)
        elif how == "without pyrage":
            patch.setitem(sys.modules, "pyrage", None)
        else:
            identity.write_bytes(DAMAGED[how])
        yield
    identity.write_bytes(content)


@pytest.mark.parametrize("how", ["missing", "denied", "without pyrage", *DAMAGED])
@pytest.mark.parametrize("task", ["backup", "deploy"])
def test_unreadable_identity_does_not_turn_a_loss_into_a_deletion(
    machines: Machines, capsys, how: str, task: str
) -> None:
    before = machines.pki("first")
    (machines.root / KEY).unlink()
    with unreadable(machines.root / "age.txt", how):
        for _ in range(2):
            if task == "backup":
                machines.sync("first", Sync.REPORTS_STALE)
            else:
                machines.deploy("first")
        warnings = capsys.readouterr().err
        assert "omit the missing" not in warnings
        if how != "without pyrage":
            assert "could not fetch the missing pki/ca-key.pem" in warnings
            assert "missing pki/ca-key.pem" in machines.stored("first").warning.message
    for name in ("second", "first", "second"):
        machines.deploy(name)
    machines.fetch("third", yes=True)
    for name in ("first", "second", "third"):
        assert machines.pki(name) == before


@pytest.mark.parametrize("name", ["peer-ca-key.pem", "members/etcd01/peer-key.pem"])
def test_machine_without_an_identity_keeps_storing(machines, capsys, name):
    machines.set("first", "backup.age.identity", None)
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


def test_key_goes_offline_once_an_absent_identity_is_unset(machines, capsys):
    machines.set("first", "backup.age.identity", "/media/safe/age.txt")
    (machines.root / KEY).unlink()
    machines.sync("first", Sync.REPORTS_STALE)
    assert "or unset backup.age.identity" in capsys.readouterr().err
    machines.set("first", "backup.age.identity", None)
    machines.sync("first", Sync.REPORTS_STALE)
    stored = machines.stored("second")
    assert "pki/ca-key.pem" not in decrypt(stored.copy, stored.directory.keys)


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
