"""What `backup` leaves in the store, in a file and on a simulated cluster."""

import base64
import itertools
import json
import shutil
import stat
from datetime import UTC, datetime, timedelta

import pyrage
import pytest

from etcdops import host_scripts, paths
from etcdops.errors import (
    HostError,
    HostsFailed,
    Locked,
    OpsError,
    Unhealthy,
    UsageError,
)
from etcdops.formats.etcd.quorum_and_leader import cluster_id_of
from etcdops.formats.etcd.restore_state import RestoreState
from etcdops.formats.etcd_files.verify import RecordedMember
from etcdops.host_results import HostResults
from etcdops.recovery.repository import expire, new_backup
from etcdops.recovery.repository.last_seen import LastBackup
from etcdops.recovery.repository.repository import RESCUE_DIR, Repository
from etcdops.recovery.repository.timeline_switch import choose_timeline
from etcdops.recovery.snapshots import backups_on_hosts, read_trust
from etcdops.recovery.store.local import LocalStore
from etcdops.recovery.store.retention_settings import RetentionSettings
from etcdops.tasks.backup.backup import NotStored, backup
from etcdops.tasks.backup.collect import collect
from etcdops.tasks.backup.keep import keep, release
from etcdops.tasks.backup.prune import prune_one
from tests.support.builders.cluster_state import CLUSTER_ID
from tests.support.recordings.snapshots import content, manifest, no_progress, put

SNAPSHOT = content("3.6.16")
ID = f"{CLUSTER_ID:x}"


def manifest_of(etcd, hours_ago: float, id_: str = ID, **known):
    members = [
        RecordedMember(f"{member.id:x}", member.name, member.peer_urls)
        for member in etcd.members.values()
    ]
    taken = datetime.now(UTC).replace(microsecond=0) - timedelta(hours=hours_ago)
    fields = {"cluster": "etcd-cluster", "cluster_id": id_, "members": members}
    return manifest(SNAPSHOT, taken=taken, **fields, **known)


@pytest.fixture(autouse=True)
def _cluster(etcd, monkeypatch):
    """Deploy a cluster whose store keeps one backup."""
    ages = itertools.count(1, -0.1)

    def take_snapshot(run, views, path):
        put(path, SNAPSHOT)
        return manifest_of(etcd, next(ages), cluster_id_of(views))

    def read_files(machine, *files):
        encoded = {file: base64.b64encode(machine.files[file]) for file in files}
        return "".join(f"{file}\t{text.decode()}\n" for file, text in encoded.items())

    monkeypatch.setattr(new_backup, "snapshot_cluster", take_snapshot)
    etcd.deploy(tls=True)
    etcd.configure("backup", dir="store", keep={"last": 1})
    etcd.scripts[read_trust.READ_FILES.text] = read_files


def store(etcd, hours_ago: float, id_: str = ID, **known) -> str:
    source = put(etcd.path.with_name("snapshot"), SNAPSHOT)
    old = manifest_of(etcd, hours_ago, id_, **known)
    return Repository(etcd.run()).store.add(source, old, no_progress).name


def stored(etcd) -> list[str]:
    return [one.name for one in Repository(etcd.run()).manifests()]


def chosen(etcd) -> list[str]:
    return Repository(etcd.run(), ID).catalog().history.chosen


def test_new_backup_replaces_the_expired_one(etcd, capsys, monkeypatch):
    """The new one was just verified, so it is not read back."""
    old = store(etcd, 5)
    read = []
    monkeypatch.setattr(
        expire, "check_files", lambda _, files: read.extend(files) or {}
    )
    capsys.readouterr()
    backup(etcd.run(json=True))
    (new,) = Repository(etcd.run()).manifests()
    assert (new.name != old, read, len(new.trust.cas)) == (True, [], 2)
    where = str(etcd.path.with_name("store"))
    expected = {"store": where, "stored": True, "pruned": [old]}
    assert json.loads(capsys.readouterr().out).items() >= expected.items()


def test_nothing_is_deleted_during_a_corrupt_alarm(etcd):
    old = store(etcd, 5)
    etcd.alarm = "CORRUPT"
    backup(etcd.run())
    assert stored(etcd)[1:] == [old]


def test_other_timeline_is_replaced_only_with_its_flag(etcd):
    store(etcd, 5, "a")
    etcd.refuses(lambda: backup(etcd.run()), "timeline-not-chosen")
    assert (len(stored(etcd)), chosen(etcd)) == (1, ["a"])
    backup(etcd.run(), new_timeline=True)
    assert chosen(etcd) == [ID]


@pytest.mark.parametrize("is_restoring", [False, True])
def test_backup_for_a_repair_neither_chooses_its_timeline_nor_deletes(
    etcd, capsys, is_restoring
):
    old = [store(etcd, hours, "a") for hours in (5, 6)]
    choose_timeline(Repository(etcd.run()), "a")
    if is_restoring:
        etcd["etcd02"].restore = RestoreState(running="a restore")
    backup(etcd.run(), for_repair=True)
    assert (stored(etcd)[1:], chosen(etcd)) == (old, ["a"])
    assert ("--new-timeline" in capsys.readouterr().err) != is_restoring


def test_running_restore_blocks_only_a_backup_of_another_timeline(etcd):
    etcd["etcd02"].restore = RestoreState(running="a restore")
    other = store(etcd, 5, "a")
    with pytest.raises(Locked):
        backup(etcd.run())
    backup(etcd.run(), new_timeline=True)
    backup(etcd.run())
    assert stored(etcd)[1:] == [other]


@pytest.fixture
def mount_point(etcd):
    """The store's directory, which is empty because its disk is no longer mounted."""
    backup(etcd.run())
    directory = etcd.path.with_name("store")
    shutil.rmtree(directory)
    directory.mkdir()
    return directory


def test_store_without_the_last_backup_is_used_only_with_its_flag(etcd, mount_point):
    etcd.refuses(lambda: backup(etcd.run()), "other-store")
    assert not [*mount_point.iterdir()]
    backup(etcd.run(), new_store=True)
    assert len(stored(etcd)) == 1


@pytest.mark.parametrize("file", ["", "copy.db"])
def test_local_backup_leaves_an_empty_mount_point_empty(etcd, mount_point, file):
    target = etcd.path.parent / (file or RESCUE_DIR)
    with pytest.raises(NotStored, match="is no longer in") as caught:
        backup(etcd.run(), file and str(target), for_repair=not file)
    assert str(target) in caught.value.message
    assert not [*mount_point.iterdir()]


@pytest.mark.parametrize("new_store", [False, True])
def test_only_a_new_store_forgets_the_recovery_window(etcd, monkeypatch, new_store):
    forgotten = []
    monkeypatch.setattr(Repository, "forget_window", lambda _: forgotten.append(True))
    backup(etcd.run(), new_store=new_store)
    assert any(forgotten) == new_store


@pytest.mark.parametrize("file", ["", "copy.db"])
def test_result_names_every_place_that_has_the_backup(etcd, capsys, file):
    backup(etcd.run(), file)
    places = " and ".join(filter(None, [str(etcd.path.with_name("store")), file]))
    assert f"stored in {places};" in capsys.readouterr().out


def test_encrypted_copy_has_the_bytes_that_the_manifest_describes(etcd, tmp_path):
    key = pyrage.x25519.Identity.generate()
    etcd.configure("backup", age={"recipients": [str(key.to_public())]})
    backup(etcd.run(), str(tmp_path / "copy.db"))
    (file,) = (tmp_path / "store").glob("*.db.age")
    assert (tmp_path / "copy.db.age").read_bytes() == file.read_bytes()


def test_backup_succeeds_on_a_machine_with_an_unusable_identity(etcd, tmp_path):
    key = pyrage.x25519.Identity.generate()
    put(tmp_path / "age.txt", b"not a key")
    age = {"recipients": [str(key.to_public())], "identity": "age.txt"}
    etcd.configure("backup", age=age)
    backup(etcd.run())
    assert len(stored(etcd)) == 1


@pytest.mark.parametrize("name", ["copies", "copies.d/"])
def test_copies_get_their_own_names_in_a_private_directory(etcd, tmp_path, name):
    for hours in (1, 2):
        run = etcd.run()
        run.now = lambda hours=hours: datetime.now(UTC) + timedelta(hours=hours)
        backup(run, f"{tmp_path}/{name}")
    copies = [file.read_bytes() for file in (tmp_path / name).glob("etcd-cluster-*.db")]
    assert copies == [SNAPSHOT, SNAPSHOT]
    assert stat.S_IMODE((tmp_path / name).stat().st_mode) == 0o700


@pytest.mark.parametrize(
    ("name", "error"),
    [
        ("old.db", "already exists"),
        ("link.db", "already exists"),
        ("missing/new.db", "does not exist"),
        ("old.db/new", "old.db/new"),
        ("s3://bucket/new.db", "not a local file"),
    ],
)
def test_unusable_file_is_rejected_before_the_backup(etcd, tmp_path, name, error):
    old = put(tmp_path / "old.db", b"old")
    (tmp_path / "link.db").symlink_to("gone")
    with pytest.raises(OpsError, match=error):
        backup(etcd.run(), name)
    assert (old.read_bytes(), stored(etcd)) == (b"old", [])


@pytest.mark.parametrize(
    ("is_chosen", "disputed"), [(False, False), (True, False), (True, True)]
)
def test_only_a_backup_that_is_the_latest_is_a_recovery_point(
    etcd, monkeypatch, is_chosen, disputed
):
    take = new_backup.snapshot_cluster
    monkeypatch.setattr(
        new_backup,
        "snapshot_cluster",
        lambda *args: take(*args).model_copy(update={"disputed": disputed}),
    )

    def record(machine, event, time, *_):
        recorded[machine.facts.name, event] = int(time)

    recorded = {}
    etcd.scripts[host_scripts.RECORD_METRICS.text] = record
    etcd["etcd02"].files[paths.METRICS_TIMER] = b""
    store(etcd, 5, ID if is_chosen else "a")
    backup(etcd.run(), for_repair=True)
    time = Repository(etcd.run()).manifests()[0].taken.timestamp()
    events = ["backup", "recovery-point"] if is_chosen and not disputed else ["backup"]
    assert recorded == {("etcd02", event): time for event in events}


@pytest.fixture
def on_hosts(etcd, monkeypatch):
    """Two scheduled backups that only etcd02 has, the newer one first."""
    source = {"member": "etcd02", "member_id": f"{etcd['etcd02'].id:x}"}
    backups = [manifest_of(etcd, hours, **source) for hours in (2, 3)]
    by_host = HostResults({"etcd01": [], "etcd02": backups})

    def copy(run, name, wanted, work):
        if wanted not in by_host[name]:
            raise HostsFailed([HostError("it is missing", host=name)])
        return put(work / wanted.file, SNAPSHOT), None

    monkeypatch.setattr(backups_on_hosts, "copy", copy)
    monkeypatch.setattr(
        backups_on_hosts, "manifests_by_host", lambda run: run.fleet and by_host
    )
    return backups


def test_protecting_a_backup_on_a_host_copies_it_into_the_store(etcd, on_hosts):
    with pytest.raises(UsageError):
        keep(etcd.run(dry_run=True), manifest_of(etcd, 9).name)
    name = on_hosts[1].name
    keep(etcd.run(dry_run=True), name)
    assert not stored(etcd)
    keep(etcd.run(), name)
    backup(etcd.run())
    assert stored(etcd)[1:] == [name]


def test_disputed_backup_on_a_host_is_protected_too(etcd, on_hosts, monkeypatch):
    dispute = Unhealthy("it differs")
    monkeypatch.setattr("etcdops.tasks.backup.collect._dispute", lambda *_: dispute)
    keep(etcd.run(), on_hosts[1].name)
    assert Repository(etcd.run()).listing().protected == {on_hosts[1].name}


def test_stored_backup_is_protected_without_the_hosts(etcd, monkeypatch):
    name = store(etcd, 5)
    monkeypatch.delattr(backups_on_hosts, "manifests_by_host")
    keep(etcd.run(), name)
    with pytest.raises(UsageError):
        keep(etcd.run(), "misspelled")
    assert Repository(etcd.run()).listing().protected == {name}


def test_collected_backups_record_what_only_the_control_machine_knows(etcd, on_hosts):
    newer, older = on_hosts
    etcd["etcd01"].files[paths.CLIENT_CA] = etcd["etcd03"].files[paths.CLIENT_CA] = b""
    collect(etcd.run(), [("etcd02", one) for one in (newer, newer, older)])
    collected = Repository(etcd.run()).manifests()
    assert [one.name for one in collected] == [newer.name, older.name]
    for one in collected:
        assert one.entry
        assert one.retention == RetentionSettings.of(etcd.config)
        assert len(one.trust.cas) == 2


@pytest.mark.parametrize("has_other_failure", [False, True])
def test_collected_backup_of_a_member_with_different_data_is_disputed(
    etcd, on_hosts, has_other_failure
):
    etcd["etcd02"].data_hash = 2
    wanted = [("etcd02", on_hosts[0]), ("etcd01", on_hosts[1])]
    with pytest.raises(HostsFailed if has_other_failure else Unhealthy) as caught:
        collect(etcd.run(), wanted if has_other_failure else wanted[:1])
    dispute = caught.value.reasons[-1] if has_other_failure else caught.value
    assert "at revision 36" in dispute.message
    assert [one.disputed for one in Repository(etcd.run()).manifests()] == [True]


def test_latest_stands_for_the_newest_backup(etcd, capsys):
    store(etcd, 5)
    newest = store(etcd, 4)
    keep(etcd.run(dry_run=True), "latest")
    assert capsys.readouterr().out == f"{newest}  would be protected\n"
    keep(etcd.run(), "latest")
    assert etcd.path.with_name("store").joinpath(f"{newest}.keep").read_bytes() == b""
    run = etcd.run(yes=True)
    refusal = etcd.refuses(lambda: prune_one(run, "latest"), "backup-protected")
    assert refusal.message == f"cannot delete {newest}: it is protected"
    for _ in range(2):
        release(etcd.run(), "latest")
        assert not Repository(etcd.run()).listing().protected
    run = etcd.run(yes=True)
    refusal = etcd.refuses(lambda: prune_one(run, "latest"), "backup-needed")
    assert refusal.message.startswith(f"cannot delete {newest}: ")


def test_protection_that_the_store_does_not_list_is_an_error(etcd, monkeypatch):
    name = store(etcd, 5)
    monkeypatch.setattr(LocalStore, "put", lambda *_: None)
    with pytest.raises(OpsError, match="not protected"):
        keep(etcd.run(), name)


def test_no_backup_is_deleted_from_a_store_that_has_lost_files(etcd, mount_point):
    old, _ = store(etcd, 5), store(etcd, 4)
    run = etcd.run(yes=True)
    refusal = etcd.refuses(lambda: prune_one(run, old), "backup-needed")
    assert "is no longer in" in refusal.message
    assert old in stored(etcd)


def test_deleting_another_backup_keeps_the_record_of_the_last_one(etcd):
    """That record detects a store that is not mounted."""
    old = store(etcd, 5)
    etcd.configure("backup", keep={"last": 9})
    backup(etcd.run())
    last = LastBackup.read(etcd.config)
    store(etcd, 0)
    prune_one(etcd.run(yes=True), old)
    assert LastBackup.read(etcd.config) == last


@pytest.mark.parametrize(
    ("known", "may_return"),
    [
        ({"scheduled": True}, True),
        ({"scheduled": False, "hash": 1}, False),
        ({"scheduled": True, "digits": "1234"}, False),
        ({"scheduled": True, "purpose": "rescue"}, False),
    ],
)
def test_only_a_scheduled_backup_may_come_back_from_its_host(
    etcd, capsys, known, may_return
):
    old = store(etcd, 5, **known)
    store(etcd, 4)
    prune_one(etcd.run(yes=True), old)
    assert ("upkeep collects again" in capsys.readouterr().err) == may_return
