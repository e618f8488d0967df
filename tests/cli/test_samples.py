"""The current tasks read data stored by earlier versions, without any host.

tests/compatibility/README.md describes the samples. The expected keys were read from
the running cluster with etcdctl.
"""

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from etcdops.config.load import load_config
from etcdops.pki.auth_record import AuthRecord
from etcdops.pki.layout import PkiDir
from etcdops.recovery.project_dir import records
from etcdops.recovery.project_dir.directory import Origin, ProjectDir
from etcdops.recovery.project_dir.git import FileHistory
from etcdops.recovery.project_dir.history import History
from etcdops.recovery.store.factory import open_store
from etcdops.recovery.store.manifest import Manifest
from tests.compatibility.desk import Desk, Inv, files_in, open_desk
from tests.compatibility.stored import each_sample, moments_of


@pytest.fixture
def desk(sample: Path, inv: Inv, tmp_path: Path) -> Iterator[Desk]:
    yield from open_desk(sample, inv, tmp_path)


@each_sample("store")
def test_every_moment_of_both_timelines_is_recoverable(
    desk: Desk, sample: Path
) -> None:
    moments = moments_of(sample)
    read = {name: desk.keys_at(moment["time"]) for name, moment in moments.items()}
    assert read == {name: moment["keys"] for name, moment in moments.items()}


@each_sample("store")
def test_the_whole_store_is_listed_and_verified(desk: Desk, sample: Path) -> None:
    listing = desk.inv("snapshot.list")
    names = {path.stem for path in desk.directory.glob("backups/*.json")}
    assert listing["damaged"] == []
    assert {backup["name"] for backup in listing["backups"] if backup["own"]} == names
    for backup in listing["backups"]:
        assert desk.inv("snapshot.verify", backup["name"])["sha256"] == backup["sha256"]
    for name, moment in moments_of(sample).items():
        time = moment["time"].replace("Z", "+00:00")
        spans = listing["stored_log"]
        assert any(span["from"] <= time <= span["to"] for span in spans), name


@each_sample("store")
def test_latest_backup_is_on_the_second_timeline(desk: Desk, sample: Path) -> None:
    moments = moments_of(sample)
    latest = desk.inv("snapshot.verify", "latest")["manifest"]
    assert latest["cluster_id"] == moments["last"]["cluster_id"]
    document = desk.inv("snapshot.changes", f"--since={moments['restored']['time']}")
    assert document["revision"] == moments["last"]["revision"]
    newest = document["changes"][0]
    assert (newest["change"], newest["prefix"]) == ("deleted", "/shop/c")


@each_sample("folder")
def test_init_restores_the_project_directory_from_the_store(
    desk: Desk, tmp_path: Path
) -> None:
    new = tmp_path / "laptop"
    new.mkdir()
    flags = f"--from={desk.directory}/backups", f"--identity={desk.directory}/age.txt"
    assert desk.run("init", *flags, cwd=new, config=new / "config.yaml").returncode == 0
    assert files_in(new / "pki") == files_in(desk.directory / "pki")


@each_sample("folder")
def test_stored_config_with_an_invisible_character_is_restored(
    desk: Desk, tmp_path: Path
) -> None:
    """Earlier releases ignored these characters, and so stored such files."""
    directory = ProjectDir(load_config(desk.directory / "config.yaml"))
    with open_store(directory.config) as store:
        history = History.read(directory, store)
        files = dict(records.decrypt(history.copies[0], directory.keys))
        clean = files["config.yaml"]
        files["config.yaml"] = clean.replace(
            b"name: prod", "name:\xa0pr\xadod".encode()
        )
        pasted = {
            "number": history.number + 1,
            "digest": records.digest_of(files),
            "encrypted": records.encrypt(files, directory.keys),
        }
        record = history.copies[0].record.model_copy(update=pasted)
        records.add_record(store, record, directory.keys)
    new = tmp_path / "laptop"
    new.mkdir()
    flags = f"--from={desk.directory}/backups", f"--identity={desk.directory}/age.txt"
    done = desk.run("init", *flags, cwd=new, config=new / "config.yaml")
    assert done.returncode == 0
    assert "NO-BREAK SPACE" in done.stderr
    assert load_config(new / "config.yaml").cluster.name == "prod"
    assert files_in(new / "pki") == files_in(desk.directory / "pki")


@each_sample("folder")
def test_stale_project_directory_is_detected(desk: Desk) -> None:
    shutil.rmtree(desk.directory / "pki")
    (desk.directory / "old").rename(desk.directory / "pki")
    warnings = str(desk.inv("status", code=4)["warnings"])
    assert "is missing the revocation of 1 certificate" in warnings
    assert "has an outdated password for patroni" in warnings


@each_sample("applications")
def test_stored_applications_are_listed(desk: Desk) -> None:
    clients = desk.inv("client.list", code=4)["clients"]
    assert [(one["name"], one["prefix"], one["renew"]) for one in clients] == [
        ("patroni", "/service/", ""),
        ("shop", "/shop/", ""),
    ]


@each_sample("records")
def test_the_times_in_a_manifest_are_read(desk: Desk, sample: Path) -> None:
    moment = moments_of(sample)["backed up"]
    assert desk.keys_at(moment["time"]) == moment["keys"]


@each_sample("records")
def test_status_reports_the_stored_upkeep_record(desk: Desk) -> None:
    record = json.loads((desk.directory / ".etcdops/upkeep-prod.json").read_text())
    ended = desk.inv("status", code=4)["upkeep"]["ended"]
    assert ended == record["ended"].replace("Z", "+00:00")


@each_sample("missing_writes")
def test_the_backup_with_the_missing_writes_is_kept(desk: Desk) -> None:
    older, _ = sorted(desk.directory.glob("backups/*.json"))
    done = desk.run("snapshot.prune", "--keep=1", config=desk.directory / "config.yaml")
    assert (
        f"{older.stem}  kept: it contains writes that the cluster has lost"
        in done.stdout
    )
    assert older.exists()


@each_sample("chosen")
def test_resolved_conflict_and_git_position_are_read(desk: Desk) -> None:
    origin = Origin.read(desk.directory / "pki")
    (entry,) = origin.chosen
    assert entry.endswith("cluster.settings.max-request-bytes")
    assert origin.git_position
    assert origin.git_position == FileHistory(desk.directory / "config.yaml").position


@each_sample("disputed")
def test_disputed_backup_does_not_displace_a_good_one(desk: Desk) -> None:
    good, _ = sorted(desk.directory.glob("backups/*.db"))
    desk.inv("config", "backup.keep", "{last: 1}")
    done = desk.run("snapshot.prune", config=desk.directory / "config.yaml")
    assert "no majority of members agreed" in done.stdout + done.stderr
    assert good.exists()


@each_sample("restored")
def test_protected_backup_is_not_pruned(desk: Desk) -> None:
    (marker,) = desk.directory.glob("backups/*.keep")
    done = desk.run("snapshot.prune", "--keep=1", config=desk.directory / "config.yaml")
    assert f"{marker.stem}  kept: it is protected" in done.stdout
    assert marker.with_suffix(".db").exists()


@each_sample("restored")
def test_records_of_a_restore_are_read(desk: Desk) -> None:
    assert AuthRecord.read(PkiDir(desk.directory / "pki")) == AuthRecord(enabled=True)
    (rescue,) = desk.directory.glob("backups/*-rescue.json")
    assert Manifest.load(rescue.read_bytes(), rescue.name).complete
