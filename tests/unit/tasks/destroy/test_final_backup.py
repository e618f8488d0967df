"""What destroy backs up, and when it must abort."""

from contextlib import contextmanager
from dataclasses import replace
from datetime import timedelta
from itertools import count
from pathlib import Path
from types import SimpleNamespace

import pytest

from etcdops import paths
from etcdops.errors import ConnectionLost, HostError, HostsFailed, OpsError
from etcdops.formats.etcd.cluster_health import MIN_BUMPED_REVISION
from etcdops.formats.etcd_files.verify import RecordedMember
from etcdops.formats.etcd_files.wal import Position, Wal
from etcdops.recovery.data_dir.key_comparison import KeyComparison
from etcdops.recovery.lost_writes import rollback
from etcdops.recovery.repository import new_backup
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.store.local import LocalStore
from etcdops.remote.hosts.facts import HostFacts, views_of
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import CommandKilled
from etcdops.tasks.destroy import final_backup
from etcdops.tasks.destroy.final_backup import FinalBackup
from etcdops.tasks.restore import search, survivors
from etcdops.tasks.restore.old_cluster import OldCluster
from tests.support.builders.cluster_state import (
    CLUSTER_ID,
    NAMES,
    TOKEN,
    client_url,
    config,
    cut_short,
    identity,
    path,
    peer_url,
    serving,
    silent,
    status,
    three,
    view,
)
from tests.support.builders.wal_archives import at
from tests.support.fakes.fleet import FakeFleet
from tests.support.recordings import snapshots

pytestmark = pytest.mark.usefixtures("no_dependents")


class StoppedCluster:
    """Three stopped members and a directory store. Only the hosts are faked."""

    def __init__(self, root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.revisions = {}
        self.cluster_ids = dict.fromkeys(NAMES, f"{CLUSTER_ID:x}")
        self.facts: dict[str, HostFacts] = {}  # replaces the default facts
        self.failures: dict[str, HostError] = {}
        self.run = Run(root / "config.yaml")
        self.run.config = config()
        self.run._fleet = FakeFleet()
        self._root = root
        self._digits = count()  # each real snapshot has a name of its own
        monkeypatch.chdir(root)
        monkeypatch.setattr(survivors.host_steps, "step", lambda *_: None)
        monkeypatch.setattr(survivors, "_read_wal", self._read_wal)
        monkeypatch.setattr(survivors, "save_stopped_member", self._save)
        monkeypatch.setattr(
            survivors,
            "verify_snapshot",
            lambda path: SimpleNamespace(revision=self.revisions[path.stem]),
        )
        monkeypatch.setattr(search, "compare_keys", lambda *_: KeyComparison())
        monkeypatch.setattr(new_backup, "read_trust", self._read_trust)
        monkeypatch.setattr(final_backup, "open_backups", self._open_backups)

    @contextmanager
    def _open_backups(self, run: Run):
        repository = Repository(run)
        yield SimpleNamespace(work=self._root, repository=repository)

    def _read_trust(self, run, hosts) -> None:
        assert hosts

    def _read_wal(self, host, *_):
        index = self.revisions[host.name]
        return Wal(Position(term=2, index=index), 0, 0, 0, 0, 0, 0), 0

    def _save(self, host, cluster, programs, path, *_):
        if error := self.failures.get(host.name):
            error.host = host.name
            raise error
        manifest = snapshots.make(
            path,
            10,
            cluster=cluster,
            cluster_id=self.cluster_ids[host.name],
            member=host.name,
            revision=self.revisions[host.name],
            digits=f"{next(self._digits):04}",
        )
        return manifest, False

    def store(self, *revisions: int, deletes_data: bool = True) -> FinalBackup:
        """Take the final backup when only the first members have data.

        ``revisions`` has the revision of each of those members.
        """
        self.revisions = dict(zip(NAMES, revisions, strict=False))
        facts = three(
            lambda name: cut_short(
                name,
                identity=identity(name) | {"cluster_id": self.cluster_ids[name]},
                data="wal" if name in self.revisions else "",
            ),
            *self.facts.values(),
        )
        backup = FinalBackup(self.run, OldCluster(facts), deletes_data)
        backup.store_stopped()
        return backup

    @property
    def manifests(self):
        return sorted(
            Repository(self.run).manifests(), key=lambda backup: backup.revision
        )

    @property
    def stored(self) -> list[tuple[str, int]]:
        return sorted((backup.purpose, backup.revision) for backup in self.manifests)


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> StoppedCluster:
    return StoppedCluster(tmp_path, monkeypatch)


@pytest.mark.parametrize("revisions", [(9, 7, 8), (7, 9, 8), (8, 7, 9)])
def test_most_advanced_member_becomes_an_ordinary_backup(cluster, revisions) -> None:
    assert cluster.store(*revisions).restore_target == "latest"
    assert cluster.stored == [("backup", 9)]


def test_member_left_by_an_interrupted_run_does_not_become_latest(cluster) -> None:
    cluster.store(7, 9, 8)
    assert cluster.store(7).restore_target == "latest"
    assert cluster.stored == [("backup", 9), ("rescue", 7)]


@pytest.fixture(params=["failed", "killed"])
def script_failure(request) -> HostError:
    """An error from a host script that failed although the connection worked."""
    if request.param == "killed":
        return CommandKilled("killed by SIGKILL", "", hint="")
    return HostError("Input/output error")


def test_data_is_not_deleted_if_the_newest_member_is_unreadable(
    cluster, script_failure
) -> None:
    cluster.failures = {"etcd02": script_failure}
    with pytest.raises(OpsError, match="nothing was removed") as caught:
        cluster.store(7, 9, 8)
    assert script_failure.message in caught.value.message
    assert "omit --delete-data" in caught.value.hint
    assert cluster.stored == []


def test_unreadable_member_is_only_a_warning_if_the_data_is_kept(
    cluster, script_failure, capsys
) -> None:
    cluster.failures = {"etcd02": script_failure}
    cluster.store(7, 9, 8, deletes_data=False)
    assert (
        "warning: the final backup may be missing writes:"
        f" etcd02: {script_failure.message}; the data stays on the hosts"
    ) in capsys.readouterr().err
    assert cluster.stored == []


@pytest.mark.parametrize("deletes_data", [True, False])
def test_doubtful_copy_is_accepted_only_if_the_data_is_kept(
    cluster, monkeypatch, capsys, deletes_data: bool
) -> None:
    def save_newest(*args):
        return replace(survivors.save_newest(*args), warnings=("a page is lost",))

    monkeypatch.setattr(final_backup, "save_newest", save_newest)
    if deletes_data:
        with pytest.raises(OpsError, match=r"etcd02.* is damaged") as caught:
            cluster.store(7, 9, 8)
        assert caught.value.hint == final_backup.KEEP_DATA_HINT
    else:
        cluster.store(7, 9, 8, deletes_data=False)
        assert "may be missing writes" in capsys.readouterr().err
        assert cluster.stored == [("backup", 9)]


def test_lost_connection_aborts_even_if_the_data_is_kept(cluster) -> None:
    """Unlike a failed script, a lost connection may be fixed by a retry."""
    lost = ConnectionLost("the connection was lost")
    cluster.failures = {"etcd02": lost}
    with pytest.raises(HostsFailed) as caught:
        cluster.store(7, 9, 8, deletes_data=False)
    assert caught.value.failures == (lost,)


def test_data_at_the_stored_revision_becomes_an_ordinary_backup(cluster) -> None:
    cluster.store(9)
    assert cluster.store(9).restore_target == "latest"
    assert {*cluster.stored} == {("backup", 9)}


def test_data_from_a_different_timeline_does_not_become_latest(cluster) -> None:
    cluster.store(7)
    cluster.cluster_ids["etcd01"] = "d2"
    assert cluster.store(9).restore_target == cluster.manifests[-1].name
    assert cluster.stored == [("backup", 7), ("rescue", 9)]


@pytest.mark.parametrize(
    ("stale", "year", "stored"),
    [
        (["etcd03"], "2025", [("backup", 8), ("rescue", 9)]),
        (["etcd01"], "2026", [("backup", 9), ("rescue", 7)]),
        (["etcd01", "etcd02"], "2025", [("backup", 9), ("rescue", 8)]),
    ],
    ids=["older token", "minority", "majority with an older token"],
)
def test_hosts_that_missed_a_restore_are_saved_but_not_the_restore_target(
    cluster, stale: list[str], year: str, stored
) -> None:
    for name in stale:
        cluster.cluster_ids[name] = "d2"
        cluster.facts[name] = cut_short(
            name,
            identity=identity(name) | {"cluster_id": "d2"},
            conf={"ETCD_INITIAL_CLUSTER_TOKEN": TOKEN.replace("2026", year)},
        )
    assert cluster.store(7, 8, 9).restore_target == "latest"
    assert cluster.stored == stored


def test_each_member_of_a_split_brain_is_saved_as_a_rescue(cluster) -> None:
    for id_, name in enumerate(NAMES):
        alone = view(name, status=status(name, leader=name, cluster_id=id_))
        cluster.facts[name] = serving(name, view=alone)
    cluster.store(7, 9, 8)
    assert cluster.stored == [("rescue", 7), ("rescue", 8), ("rescue", 9)]


@pytest.mark.parametrize(
    ("damaged", "deletes_data", "stored"),
    [
        (NAMES[2:], True, [("backup", 8)]),
        (NAMES[1:], True, []),
        (NAMES[1:], False, [("backup", 7)]),
    ],
)
def test_data_is_not_deleted_if_most_members_are_damaged(
    cluster, damaged, deletes_data: bool, stored
) -> None:
    for name in damaged:
        cluster.facts[name] = cut_short(name, view=silent(failure="invalid database"))
    if stored:
        cluster.store(7, 8, 9, deletes_data=deletes_data)
    else:
        with pytest.raises(OpsError, match="etcd02, etcd03") as caught:
            cluster.store(7, 8, 9, deletes_data=deletes_data)
        assert "`inv recover`" in caught.value.hint
    assert cluster.stored == stored


@pytest.mark.parametrize(("tls", "scheduled"), [(True, False), (False, True)])
def test_manifest_describes_the_whole_cluster(cluster, tls, scheduled) -> None:
    cluster.run.config = config(tls=tls)
    timer = {paths.BACKUP_TIMER: path()} if scheduled else {}
    cluster.facts["etcd03"] = cut_short("etcd03", data="", paths=timer)
    cluster.store(7)
    (manifest,) = cluster.manifests
    scheme = "https" if tls else "http"
    assert manifest.scheduled is scheduled
    assert [*manifest.members] == [
        RecordedMember(
            id_,
            f"etcd0{number}",
            (peer_url(f"etcd0{number}", scheme),),
            (client_url(f"etcd0{number}", scheme),),
        )
        for number, id_ in enumerate(["1", "2", ""], 1)
    ]


def fail(*_) -> None:
    raise OpsError("the disk is full", hint="free some space")


def test_data_is_not_deleted_if_the_store_is_unwritable(cluster, monkeypatch) -> None:
    monkeypatch.setattr(Repository, "add", fail)
    with pytest.raises(OpsError, match="nothing was removed"):
        cluster.store(7)


def test_backup_stays_on_this_machine_if_the_store_is_unwritable(
    cluster, monkeypatch
) -> None:
    monkeypatch.setattr(Repository, "add", fail)
    assert Path(cluster.store(7, deletes_data=False).restore_target).is_file()
    monkeypatch.setattr(LocalStore, "add", fail)
    assert cluster.store(8, deletes_data=False).restore_target == "latest"


@pytest.fixture
def live(cluster, monkeypatch) -> FinalBackup:
    """The final backup of the same members while they run, at revision 8."""
    facts = three(serving)

    def query_members(run):
        assert run is cluster.run
        return views_of(facts)

    def snapshot_cluster(run, views, path):
        assert (run, views) == (cluster.run, views_of(facts))
        return snapshots.make(
            path, 10, cluster="etcd-cluster", cluster_id=f"{CLUSTER_ID:x}", revision=8
        )

    monkeypatch.setattr(final_backup, "query_members", query_members)
    monkeypatch.setattr(final_backup, "snapshot_cluster", snapshot_cluster)
    monkeypatch.setattr(new_backup, "warn_about_v2_keys", lambda run: None)
    monkeypatch.setattr(new_backup, "snapshot_cluster", snapshot_cluster)
    return FinalBackup(cluster.run, OldCluster(facts), deletes_data=True)


@pytest.mark.parametrize(
    ("reached", "stored"),
    [
        ((8, 8, 8), [8]),
        ((7, 7, 7), [8]),
        ((8, 9, 8), [8, 9]),
        ((8, None, 8), [8, 9]),
    ],
    ids=["no later write", "compacted", "one later write", "unknown revision"],
)
def test_stopped_members_are_saved_unless_the_live_backup_has_every_write(
    cluster, live: FinalBackup, monkeypatch, reached, stored
) -> None:
    marks = {
        name: revision and SimpleNamespace(revision=revision)
        for name, revision in zip(NAMES, reached, strict=True)
    }
    monkeypatch.setattr(rollback, "read_data_mark", lambda host: marks[host.name])
    cluster.revisions = dict.fromkeys(NAMES, 9)
    live.store_running()
    live.store_stopped()
    assert live.restore_target == "latest"
    assert cluster.stored == [("backup", revision) for revision in stored]


def test_running_cluster_on_a_different_timeline_does_not_become_latest(
    cluster, live: FinalBackup
) -> None:
    cluster.cluster_ids["etcd01"] = "d2"
    cluster.store(7)
    live.store_running()
    assert cluster.stored == [("backup", 7), ("rescue", 8)]
    assert live.restore_target == cluster.manifests[-1].name


@pytest.mark.parametrize("stored_id", [f"{CLUSTER_ID:x}", "d2"])
def test_unwritable_store_aborts_while_the_cluster_runs(
    cluster, live: FinalBackup, monkeypatch, stored_id: str
) -> None:
    cluster.cluster_ids["etcd01"] = stored_id
    cluster.store(7)
    monkeypatch.setattr(Repository, "add", fail)
    with pytest.raises(OpsError) as caught:
        live.store_running()
    assert "`inv stop`" in caught.value.hint


@pytest.mark.parametrize("is_running", [True, False])
def test_cluster_that_has_moved_is_recognized_by_its_id(
    cluster, live: FinalBackup, tmp_path: Path, is_running: bool
) -> None:
    """It was restored from timeline d2 at other addresses, and then moved back."""
    for id_, address, revision, hours_ago in (
        ("d2", "192.0.2.11", 5, 2),
        (f"{CLUSTER_ID:x}", "198.51.100.1", MIN_BUMPED_REVISION, 1),
    ):
        manifest = snapshots.make(
            tmp_path / "old.db",
            10,
            cluster="etcd-cluster",
            cluster_id=id_,
            members=at(address),
            revision=revision,
            age=timedelta(hours=hours_ago),
        )
        store = LocalStore(tmp_path / "backups")
        store.add(tmp_path / "old.db", manifest, snapshots.no_progress)
    if is_running:
        live.store_running()
    else:
        cluster.store(MIN_BUMPED_REVISION + 1)
    assert [purpose for purpose, _ in cluster.stored] == ["backup"] * 3


def test_member_without_data_needs_no_second_backup(cluster, live, monkeypatch) -> None:
    live.old = OldCluster(three(serving, serving(data="")))
    marks = dict.fromkeys(NAMES[::2], SimpleNamespace(revision=8))
    monkeypatch.setattr(rollback, "read_data_mark", lambda host: marks[host.name])
    live.store_running()
    live.store_stopped()
    assert cluster.stored == [("backup", 8)]


def test_running_cluster_whose_data_was_deleted_needs_no_second_backup(
    cluster, live: FinalBackup
) -> None:
    live.old = OldCluster(three(lambda name: serving(name, data="")))
    live.store_running()
    live.store_stopped()
    assert cluster.stored == [("backup", 8)]
