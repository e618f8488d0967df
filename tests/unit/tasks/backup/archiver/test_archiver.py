"""Archiving members' WALs to the store, using the real host script."""

import json
import shutil
import threading
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from etcdops.config.settings import BackupSection
from etcdops.errors import HostsFailed, OpsError, Refused
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.restore_state import RestoreState
from etcdops.formats.etcd_files import wal
from etcdops.host_results import HostResults
from etcdops.recovery.store.archive.file_names import WalPosition, is_stopped
from etcdops.recovery.store.archive.segments import Segment
from etcdops.recovery.store.archive.wal_archive import (
    ArchiveReader,
    add_segment,
    archive_files,
)
from etcdops.recovery.store.local import LocalStore
from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.runs.run import Run
from etcdops.tasks.backup.archiver import archiver as archiver_module
from etcdops.tasks.backup.archiver import remote_wal, tail
from etcdops.tasks.backup.archiver.archiver import Archiver
from etcdops.tasks.backup.archiver.remote_wal import RemoteWal
from etcdops.tasks.backup.archiver.tail import WalDiverged
from tests.support.builders import cluster_state
from tests.support.builders.host_wals import (
    CLUSTER,
    WAL,
    commit,
    committed,
    put,
    snapshot,
    write,
)
from tests.support.fakes.clock import FakeClock
from tests.support.fakes.hosts import FakeHosts
from tests.support.recordings.snapshots import NOW, make, no_progress

DAMAGED = (wal.DAMAGED, put(3)[1])
ETCDCTL = """
case "$*" in *" get "*) cat /run/read ;; *hashkv*) cat /run/hash ;;
*"member list"*) cat /run/members ;;
*) cat /run/status ;; esac 2>/dev/null ||
    { echo 'Error: context deadline exceeded'; exit 1; }
"""


@dataclass
class Cluster:
    """Members with synthetic WALs, and a store whose archive starts after entry 1."""

    hosts: FakeHosts
    directory: Path
    store: LocalStore
    run: Run
    gaps: list[str] = field(default_factory=list)
    applied: int = 0

    def member(self, number: int, records, applied: int, term: int = 1, **other):
        host = self.hosts[f"etcd0{number}"]
        write(host, records, *other.get("file", ()))
        host.program("nice", 'shift 2; exec "$@"')
        host.program("etcdctl", ETCDCTL)
        header = {"cluster_id": other.get("id", CLUSTER), "revision": applied}
        status = {
            "header": header,
            "version": other.get("version", "3.6.16"),
            "raftTerm": term,
            "raftAppliedIndex": applied,
        }
        host.put("/run/read", json.dumps({"header": header}))
        host.put("/run/status", json.dumps([{"Status": status}]))
        members = [{"ID": id_} for id_ in range(other.get("members", 3))]
        host.put("/run/members", json.dumps({"members": members}))
        self.applied = applied

    def stop(self, number: int) -> None:
        self.hosts[f"etcd0{number}"].path("/run/read").unlink()

    def back_up(self, entry: int, **more) -> Manifest:
        source = self.directory / f"{entry}.db"
        known = {"cluster": self.run.config.cluster.name, "cluster_id": "c1"} | more
        backup = make(source, 10, entry=entry, revision=entry, **known)
        return self.store.add(source, backup, no_progress)

    def archiver(self) -> Archiver:
        return Archiver(self.run, self.store, self.gaps.append)

    def stored(self) -> list[tuple[int, int]]:
        """Return the index and term of each entry in the store."""
        log = self.log()
        entries = [(entry.index, entry.term) for entry in log.entries_from(1)]
        assert not log.errors
        return entries

    def log(self) -> ArchiveReader:
        config = self.run.config
        return ArchiveReader(config, self.store, archive_files(self.store), set())


@pytest.fixture
def cluster(
    fake_hosts: FakeHosts, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Cluster:
    backup = BackupSection.model_validate({"continuous": {"keep": "7d"}})
    config = cluster_state.config().model_copy(update={"backup": backup})
    store = LocalStore(tmp_path / "store")
    cluster = Cluster(fake_hosts, tmp_path, store, fake_hosts.run(config))
    cluster.back_up(1)
    add_segment(config, store, Segment("c1", WalPosition(1, NOW, 1), []))
    monkeypatch.setattr(tail, "RETRY_INTERVAL", 0)
    monkeypatch.setattr(archiver_module, "GAP_TIMEOUT", 0)
    monkeypatch.setattr(
        archiver_module, "query_members", lambda *_, **__: HostResults({})
    )
    monkeypatch.setattr(
        archiver_module.new_backup,
        "backup_without_pruning",
        lambda *_: cluster.back_up(cluster.applied),
    )
    return cluster


def of_term_1(first: int, last: int) -> list[tuple[int, int]]:
    return [(index, 1) for index in range(first, last + 1)]


def test_each_segment_contains_only_new_entries(cluster: Cluster) -> None:
    archiver = cluster.archiver()
    records = committed(1, 3)
    cluster.member(1, records, 3)
    archiver.copy()
    records += [put(4), put(5)]  # the WAL records commits with a delay
    cluster.member(1, records, 5)
    archiver.copy()
    (quiet,) = archiver.copy()
    assert (quiet.first, quiet.end.entry, quiet.end.revision) == (6, 5, 5)
    assert cluster.stored() == of_term_1(2, 5)


def test_uncommitted_entries_are_never_stored(cluster: Cluster) -> None:
    archiver = cluster.archiver()
    records = [*committed(1, 2), put(3), put(4)]
    cluster.member(1, records, 2)
    archiver.copy()
    assert cluster.stored() == [(2, 1)]
    # The member has applied the new leader's entry but has not written it yet.
    cluster.member(1, records, 3, term=2)
    with pytest.raises(HostsFailed):
        archiver.copy()
    cluster.member(1, [*records, put(3, 2)], 3, term=2)
    archiver.copy()
    assert cluster.stored() == [(2, 1), (3, 2)]


@pytest.mark.parametrize(
    "records",
    [
        [*committed(1, 2), put(3), snapshot(4), put(5, 2), commit(5)],
        [*committed(1, 2), DAMAGED, put(4, 2), put(5, 2), commit(5)],
    ],
    ids=["it has got a snapshot", "a damaged record"],
)
def test_archiver_switches_from_a_member_with_a_gap(cluster: Cluster, records) -> None:
    cluster.member(1, records, 5, term=2)
    whole = [*committed(1, 2), put(3, 2), put(4, 2), put(5, 2)]
    cluster.member(2, whole, 5, term=2)
    cluster.archiver().copy()
    assert cluster.stored() == [(2, 1), (3, 2), (4, 2), (5, 2)]
    assert cluster.gaps == []


def test_archiver_switches_from_a_failed_member(cluster: Cluster) -> None:
    archiver = cluster.archiver()
    cluster.member(1, committed(1, 2), 2)
    archiver.copy()
    cluster.stop(1)
    cluster.hosts["etcd02"].is_reachable = False
    cluster.member(3, committed(1, 4), 4)
    archiver.copy()
    assert cluster.stored() == of_term_1(2, 4)
    cluster.stop(3)
    with pytest.raises(HostsFailed) as failed:
        archiver.copy()
    assert "etcd03: etcd does not serve: Error: context deadline exceeded" in map(
        str, failed.value.reasons
    )


def test_archive_resumes_from_a_backup_if_an_entry_is_missing(cluster: Cluster) -> None:
    cluster.member(1, committed(1, 2), 2)
    cluster.archiver().copy()
    cluster.member(1, [snapshot(6), *committed(7, 8)], 8)
    archiver = cluster.archiver()
    archiver.copy()
    cluster.member(1, [snapshot(6), *committed(7, 8), put(9)], 9)
    archiver.copy()
    assert cluster.stored() == [(2, 1), (9, 1)]
    assert [backup.entry for backup in cluster.store.manifests()] == [8, 1]
    assert len(cluster.gaps) == 1


def test_archive_resumes_at_the_first_backup_after_a_gap(cluster: Cluster) -> None:
    """The members still have the entries between the two backups."""
    cluster.back_up(6)
    cluster.back_up(8)
    cluster.member(1, [snapshot(6), *committed(7, 9)], 9)
    cluster.archiver().copy()
    assert cluster.stored() == of_term_1(7, 9)
    assert len(cluster.store.manifests()) == 3


def test_gaps_cause_a_backup_only_once_per_interval(
    cluster: Cluster, clock: FakeClock
) -> None:
    archiver = cluster.archiver()

    def skip_to(entry: int) -> None:
        cluster.member(1, [snapshot(entry - 1), *committed(entry, entry)], entry)
        archiver.copy()

    skip_to(10)
    with pytest.raises(HostsFailed) as failed:
        skip_to(20)
    assert "entry 11 in its WAL is missing" in str(failed.value.reasons)
    cluster.back_up(20)
    archiver.copy()
    clock.sleep(archiver_module.GAP_BACKUP_INTERVAL)
    skip_to(30)
    assert [backup.entry for backup in cluster.store.manifests()] == [30, 20, 10, 1]
    assert len(cluster.gaps) == 3


def test_archiver_waits_for_a_member_that_may_fill_a_gap(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, clock: FakeClock
) -> None:
    monkeypatch.setattr(archiver_module, "GAP_TIMEOUT", 600)
    answers = partial(cluster.member, 2, committed(1, 8), 8)
    clock.on_sleep = lambda seconds: answers()
    cluster.member(1, [snapshot(6), *committed(7, 8)], 8)
    cluster.archiver().copy()
    assert cluster.stored() == of_term_1(2, 8)


def test_archiver_catches_up_in_segments_across_wal_files(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tail, "READ_SIZE", 32)  # less than a record
    monkeypatch.setattr(tail, "SEGMENT_SIZE", 30)
    cluster.member(1, committed(1, 4), 4)
    cluster.member(1, committed(5, 8), 8, file=(1, 5))
    *early, last = cluster.archiver().copy()
    assert cluster.stored() == of_term_1(2, 8)
    # Only the last segment includes every acknowledged write.
    assert early
    assert {(file.end.time, file.end.revision) for file in early} == {(NOW, 1)}
    assert last.end.revision == 8


def test_times_during_a_pause_come_from_the_host(cluster: Cluster) -> None:
    cluster.member(1, committed(1, 4), 4)
    host = cluster.hosts["etcd01"]
    host.put("/var/lib/etcdops/times.cluster", f"{CLUSTER}\n")
    host.put("/var/lib/etcdops/times.applied", "2026-11-22T21:00:00Z 3 3\n")
    cluster.archiver().copy()
    log = cluster.log()
    log.read_times_around(NOW)
    assert sorted((one.revision, one.entry) for one in log.times) == [(3, 3), (4, 4)]


def test_no_entry_is_lost_while_the_store_is_unmounted(cluster: Cluster) -> None:
    archiver = cluster.archiver()
    cluster.member(1, committed(1, 2), 2)
    archiver.copy()
    cluster.member(1, [*committed(1, 2), put(3)], 3)
    away = (cluster.directory / "store").rename(cluster.directory / "away")
    (cluster.directory / "store").mkdir()  # its disk was mounted there
    with pytest.raises(OpsError, match="contains no backups"):
        archiver.copy()
    away.rename(cluster.directory / "store")
    cluster.member(1, [*committed(1, 2), put(3), put(4)], 4)
    archiver.copy()
    assert cluster.stored() == of_term_1(2, 4)


def test_new_archiver_resumes_at_the_end_of_the_archive(cluster: Cluster) -> None:
    for last in (2, 4):
        cluster.member(1, committed(1, last), last)
        cluster.archiver().copy()
    assert cluster.stored() == of_term_1(2, 4)


@pytest.mark.parametrize("applied", [2, 4], ids=["behind", "gone on"])
@pytest.mark.parametrize("is_same_run", [True, False])
def test_archiving_stops_if_old_disks_return(
    cluster: Cluster, applied: int, is_same_run: bool
) -> None:
    archiver = cluster.archiver()
    cluster.member(1, committed(1, 3), 3)
    archiver.copy()
    records = [put(1), put(2), put(3, 2), commit(3), put(4, 2), commit(4)]
    cluster.member(1, records, applied, term=2)
    archiver = archiver if is_same_run else cluster.archiver()
    for one in (archiver, archiver, cluster.archiver()):
        with pytest.raises(WalDiverged, match="up to revision 3"):
            one.copy()
    assert is_stopped(cluster.log().files)
    assert cluster.stored() == of_term_1(2, 3)


def test_wal_from_before_a_restore_is_never_archived(cluster: Cluster) -> None:
    host = cluster.hosts["etcd01"]
    write(host, committed(1, 2), directory=f"{WAL}.new")
    old = [put(1), put(2, 7), put(3, 7), commit(3)]
    cluster.member(1, old, 2, file=(0, 0, WAL, 0xC0))
    with pytest.raises(HostsFailed) as failed:
        cluster.archiver().copy()
    assert "WAL belongs to a different cluster" in failed.value.reasons[0].message
    # The data is swapped while etcdctl waits for etcd.
    swap = f"[ ! -d {WAL}.new ] || {{ mv {WAL} {WAL}.old; mv {WAL}.new {WAL}; }}"
    host.program("etcdctl", f"{swap}\n{ETCDCTL}")
    cluster.archiver().copy()
    assert cluster.stored() == [(2, 1)]


def test_wal_of_3_4_is_archived_only_with_encryption(cluster: Cluster) -> None:
    cluster.member(1, committed(1, 2), 2, version="3.4.23")
    with pytest.raises(Refused, match="passwords"):
        cluster.archiver().copy()
    assert cluster.stored() == []


def test_an_empty_cluster_on_new_hosts_gets_no_backup(cluster: Cluster) -> None:
    cluster.back_up(50)
    cluster.member(1, committed(1, 2), 2, id=0xC2)
    with pytest.raises(Refused, match="this cluster is new"):
        cluster.archiver().copy()
    assert len(cluster.store.manifests()) == 2


def test_running_restore_is_reported_instead_of_a_new_cluster(cluster, monkeypatch):
    cluster.back_up(50)
    cluster.member(1, committed(1, 2), 2, id=0xC2)
    views = HostResults(
        {"etcd01": View(restore=RestoreState(running="restore by ann"))}
    )
    monkeypatch.setattr(archiver_module, "query_members", lambda *_, **__: views)
    with pytest.raises(Refused, match="restore by ann is in progress"):
        cluster.archiver().copy()


def test_auth_revision_counts_only_if_two_samples_agree() -> None:
    log = RemoteWal(SimpleNamespace(name="etcd01"))
    told = ["", "", "4", "4", "5", "5", "0", "0"]
    witnesses = [log._auth_witness(*look) for look in enumerate(told)]
    assert [*filter(None, witnesses)] == [(3, 4), (5, 5)]


def test_unresponsive_host_is_disconnected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(remote_wal, "SAMPLE_TIMEOUT", 0.01)
    disconnected = threading.Event()
    host = Mock(disconnect=disconnected.set)
    host.run_with_credentials = lambda *_, **__: disconnected.wait(10)
    with pytest.raises(OpsError, match="no answer within"):
        RemoteWal(host).sample()
    assert disconnected.is_set()


def test_segments_record_the_release_and_occasionally_a_hash(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    def copy(applied: int, hashed: int) -> None:
        cluster.member(1, [*map(put, range(1, applied + 1))], applied)
        answer = {"header": {"revision": hashed}, "hash": 77, "compact_revision": -1}
        cluster.hosts["etcd01"].put("/run/hash", json.dumps([{"HashKV": answer}]))
        archiver.copy()

    archiver = cluster.archiver()
    monkeypatch.setattr(tail, "HASH_TIME_FRACTION", 1)
    copy(3, hashed=4)  # a write arrived in between
    copy(3, hashed=3)  # a segment without entries
    monkeypatch.setattr(tail, "HASH_TIME_FRACTION", 1e-9)
    copy(5, hashed=5)
    copy(6, hashed=6)
    log = cluster.log()
    assert len(list(log.entries_from(1))) == 5
    hashes = [one for one in log.witnesses if (one.hash, one.compacted) == (77, 0)]
    assert {(one.revision, one.entry) for one in hashes} == {(4, 0), (3, 3), (5, 5)}
    assert log.releases == dict.fromkeys([4, 6, 7], "3.6.16")


def alone(monkeypatch: pytest.MonkeyPatch, **cluster_ids: int) -> None:
    """Make each of these hosts report that it is the only member of its cluster."""
    views = {
        name: cluster_state.view(
            "etcd01",
            status=cluster_state.status(name, leader=name, cluster_id=id_),
            members=(cluster_state.member(name),),
        )
        for name, id_ in cluster_ids.items()
    }

    def query_members(run: Run) -> HostResults[View]:
        return HostResults({name: views[name] for name in run.names if name in views})

    monkeypatch.setattr(archiver_module, "query_members", query_members)


def test_only_the_majority_is_archived_in_a_split_brain(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    archiver = cluster.archiver()
    cluster.member(1, committed(1, 2), 2)
    archiver.copy()
    alone(monkeypatch, etcd01=CLUSTER, etcd02=CLUSTER)
    for number in (1, 2):
        cluster.member(number, [*committed(1, 2), put(3, 2)], 3, term=2, members=1)
    with pytest.raises(HostsFailed) as failed:
        archiver.copy()
    assert "separate clusters" in failed.value.reasons[0].message
    cluster.member(3, [*committed(1, 2), put(3, 5)], 3, term=5, members=2)
    archiver.copy()
    assert cluster.stored() == [(2, 1), (3, 5)]


def test_a_lone_member_is_archived_until_another_has_its_cluster_id(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """This happens when a host of the old cluster returns after `inv recover`."""
    monkeypatch.setattr(archiver_module, "LISTING_INTERVAL", 0)
    archiver = cluster.archiver()
    cluster.member(1, committed(1, 2), 2, members=1)
    alone(monkeypatch, etcd01=CLUSTER, etcd02=0xC0)
    archiver.copy()
    assert cluster.stored() == [(2, 1)]
    alone(monkeypatch, etcd01=CLUSTER, etcd02=CLUSTER)
    with pytest.raises(HostsFailed):
        archiver.copy()


@pytest.fixture
def overtaken(cluster: Cluster) -> Archiver:
    """An archiver that failed after entry 2, while upkeep archived up to entry 4."""
    archiver = cluster.archiver()
    cluster.member(1, committed(1, 2), 2)
    archiver.copy()
    archiver.close()
    cluster.member(1, committed(1, 4), 4)
    cluster.archiver().copy()
    archiver.resume(cluster.run, cluster.store)
    return archiver


def test_entries_archived_by_upkeep_are_not_a_gap(
    cluster: Cluster, overtaken: Archiver
) -> None:
    cluster.member(1, [snapshot(4), *committed(5, 6)], 6)
    overtaken.copy()
    assert (cluster.stored(), cluster.gaps) == (of_term_1(2, 6), [])


def test_divergence_from_entries_archived_by_upkeep_is_detected(
    cluster: Cluster, overtaken: Archiver
) -> None:
    cluster.member(1, [*committed(1, 2), put(3, 2)], 3, term=2)
    with pytest.raises(WalDiverged, match="up to revision 4"):
        overtaken.copy()
    assert cluster.stored() == of_term_1(2, 4)


def lose_segments(cluster: Cluster, *lost: int) -> Archiver:
    """Archive entries 2 to 6, one per segment, and return the archiver.

    The segments that end with one of the ``lost`` entries are then deleted.
    """
    archiver = cluster.archiver()
    for last in range(2, 7):
        cluster.member(1, committed(1, last), last)
        archiver.copy()
    for file in archive_files(cluster.store):
        if file.end.entry in lost:
            cluster.store.delete(file.path)
    return archiver


@pytest.mark.parametrize("lost", [(3, 5), (5, 6), (1, 2, 3)])
def test_lost_segments_are_stored_again(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, lost
) -> None:
    monkeypatch.setattr(archiver_module, "LISTING_INTERVAL", 0)
    archiver = lose_segments(cluster, *lost)
    cluster.member(1, committed(1, 7), 7)
    archiver.copy()
    assert cluster.stored() == of_term_1(2, 7)


def test_gap_is_filled_from_another_member_but_retried_rarely(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(archiver_module, "LISTING_INTERVAL", 0)
    lose_segments(cluster, 3)
    cluster.member(1, [snapshot(5), *committed(6, 7)], 7)
    archiver = cluster.archiver()
    archiver.copy()
    cluster.member(2, committed(1, 7), 7)
    archiver.copy()
    assert cluster.stored() == [(2, 1), *of_term_1(4, 7)]
    cluster.archiver().copy()
    assert cluster.stored() == of_term_1(2, 7)


@pytest.mark.parametrize(
    ("minutes_old", "records", "backups", "first"),
    [
        (1, committed(1, 8), 1, 6),
        (90, committed(1, 8), 2, 9),
        (1, [snapshot(6), *committed(7, 8)], 2, 9),
    ],
    ids=["as after a restore", "it is old", "no member has the WAL after it"],
)
def test_new_archive_starts_at_the_newest_usable_backup(
    cluster: Cluster, minutes_old: int, records, backups: int, first: int
) -> None:
    shutil.rmtree(cluster.store.where)
    cluster.back_up(5, taken=datetime.now(UTC) - timedelta(minutes=minutes_old))
    cluster.member(1, records, 8)
    (segment,) = cluster.archiver().copy()
    assert (len(cluster.store.manifests()), segment.first) == (backups, first)
    assert cluster.gaps == []


def test_archive_does_not_start_at_a_backup_that_is_ahead(cluster: Cluster) -> None:
    """This happens when the members return to old disks."""
    shutil.rmtree(cluster.store.where)
    cluster.back_up(20, taken=datetime.now(UTC))
    cluster.member(1, committed(1, 8), 8)
    (segment,) = cluster.archiver().copy()
    assert segment.first == 9


@pytest.mark.parametrize(("entry", "is_published"), [(3, True), (5, False)])
def test_recovery_point_is_published_only_if_no_disputed_backup_is_needed(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, entry: int, is_published: bool
) -> None:
    """The archive has a gap after entry 3 unless the backup has that entry."""
    monkeypatch.setattr(RemoteWal, "record_recovery_point", publish := Mock())
    cluster.member(1, committed(1, 3), 3)
    cluster.archiver().copy()
    cluster.back_up(entry, disputed=True)
    cluster.member(1, [snapshot(entry), *committed(entry + 1, 7)], 7)
    archiver = cluster.archiver()
    for _ in range(2):
        archiver.record_recovery_point(archiver.copy()[-1])
    assert publish.call_count == 2 * is_published
