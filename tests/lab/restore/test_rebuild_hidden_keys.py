"""snapshot.rebuild when a lost page hides the oldest keys, and when nothing does."""

import shutil
import subprocess
from pathlib import Path

import pytest

from etcdops.formats.etcd_files.bbolt import Database
from etcdops.formats.etcd_files.protobuf import read_fields
from tests.support.cluster.releases import unpack
from tests.support.hosts import VERSION
from tests.support.local_etcd import dead_folder as dead
from tests.support.local_etcd.dead_folder import DATABASE, inv, keys_in, keys_of
from tests.support.local_etcd.random_requests import Etcd, coded
from tests.support.local_etcd.recorded import put
from tests.support.phrases import phrase

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

HIDING = phrase("a lost page may be hiding")


@pytest.fixture
def etcd(tmp_path: Path) -> Etcd:
    return Etcd(unpack(VERSION, tmp_path / "release"), tmp_path / "data")


def rebuild(etcd: Etcd, data: str, *flags: str) -> subprocess.CompletedProcess[str]:
    directory = etcd.data.parent
    (directory / "new.db").unlink(missing_ok=True)
    words = "snapshot.rebuild", data, "new.db", f"--etcd={etcd.programs}", *flags
    return inv(directory, *words)


def values_in(database: Path) -> dict[bytes, bytes]:
    with Database(database) as db:
        records = [read_fields(record)[1] for _, record in db.bucket(b"key")]
    return {record[1]: record[5] for record in records}


@pytest.mark.parametrize(
    ("keys", "updates"), [(1500, 70), (100, 11)], ids=["last branch", "last leaf"]
)
def test_hidden_keys_are_a_doubt_and_allow_damage_recovers_them(
    etcd: Etcd, tmp_path: Path, keys: int, updates: int
) -> None:
    dead.write_old_keys(etcd, keys, updates)
    truth = values_in(etcd.data / DATABASE)
    dead.copy_last_branch_over_root(etcd.data / DATABASE)
    shutil.copytree(etcd.data, tmp_path / "before-restart")
    with etcd.running():
        assert len(keys_of(etcd)[1]) < keys / 2

    for data in ("data", "before-restart"):
        done = rebuild(etcd, data)
        assert done.returncode == 5
        assert HIDING in done.stderr and "--allow-damage" in done.stderr
        assert len(keys_in(tmp_path / "new.db")[1]) < keys / 2
    assert rebuild(etcd, "before-restart", "--allow-damage").returncode == 0
    assert {**values_in(tmp_path / "new.db"), b"": b""} == {**truth, b"": b""}


@pytest.mark.parametrize("how", ["deleted", "revoked", "deleted before a restore"])
def test_database_without_its_oldest_keys_stays_confirmed(
    etcd: Etcd, tmp_path: Path, how: str
) -> None:
    with etcd.running():
        lease = etcd.ask("lease/grant", {"TTL": 3600})["ID"] if how == "revoked" else 0
        for first in range(0, 1500, 10):
            keys = (f"/old/{number:04}" for number in range(first, first + 10))
            puts = [{"request_put": put(key, key * 66, lease=lease)} for key in keys]
            assert etcd.ask("kv/txn", {"success": puts})["succeeded"]
    dead.restart_wal(etcd)
    with etcd.running():
        if lease:
            etcd.ask("lease/revoke", {"ID": lease})
        else:
            old = {"key": coded("/old/"), "range_end": coded("/old0")}
            etcd.ask("kv/deleterange", old)
        revision = etcd.ask("kv/put", put("/kept"))["header"]["revision"]
        etcd.ask("kv/compaction", {"revision": revision, "physical": True})
    if "restore" in how:
        dead.restart_wal(etcd)
    with etcd.running():
        for number in range(70):
            etcd.ask("kv/put", put(f"/busy/{number % 5}", str(number)))
        _, truth = keys_of(etcd)
    assert len(truth) == 6
    assert rebuild(etcd, "data").returncode == 0
    assert keys_in(tmp_path / "new.db")[1] == truth


def test_snapshot_file_is_confirmed_only_if_its_checksum_matches(
    etcd: Etcd, tmp_path: Path
) -> None:
    backup = tmp_path / "backup.db"
    with etcd.running():
        etcd.ask("kv/put", put("/a", "first value"))
        revision, earlier = keys_of(etcd)
        etcd.ask("kv/put", put("/a", "second value"))
        _, keys = keys_of(etcd)
        etcd.save(backup)
    content = backup.read_bytes()
    done = rebuild(etcd, "backup.db")
    assert (done.returncode, keys_in(tmp_path / "new.db")[1]) == (0, keys)
    assert "warning" not in done.stderr and phrase("(unconfirmed)") not in done.stdout
    done = rebuild(etcd, "backup.db", f"--revision={revision}")
    assert (done.returncode, keys_in(tmp_path / "new.db")[1]) == (0, earlier)
    assert backup.read_bytes() == content

    dead.replace_in(backup, b"second value", b"secund value")
    assert rebuild(etcd, "backup.db").returncode == 5
    assert rebuild(etcd, "backup.db", "--allow-damage").returncode == 0
