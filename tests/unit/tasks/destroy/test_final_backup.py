"""What destroy backs up from stopped members, and when it must abort."""

from __future__ import annotations

from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest

from etcdops.errors import ConnectionLost, HostError, HostsFailed, OpsError
from etcdops.formats.etcd_files.wal import Position, Wal
from etcdops.recovery.repository import new_backup
from etcdops.recovery.repository.repository import open_repository
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import CommandKilled
from etcdops.tasks.destroy import final_backup
from etcdops.tasks.destroy.final_backup import FinalBackup
from etcdops.tasks.restore import recover
from etcdops.tasks.restore.old_cluster import OldCluster
from tests.unit import snapshots
from tests.unit.build import CLUSTER_ID, NAMES, config, cut_short, identity, three
from tests.unit.fleet import FakeFleet


class StoppedCluster:
    """Three stopped members and a directory store. Only the hosts are faked."""

    def __init__(self, root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.revisions = {}
        self.failures: dict[str, HostError] = {}
        self.run = Run(root / "config.yaml")
        self.run.config = config()
        self.run._fleet = FakeFleet()
        self._root = root
        self._monkeypatch = monkeypatch
        monkeypatch.chdir(root)
        monkeypatch.setattr(recover.host_steps, "step", lambda *_: None)
        monkeypatch.setattr(recover, "_read_wal", self._read_wal)
        monkeypatch.setattr(recover, "save_stopped_member", self._save)
        monkeypatch.setattr(
            recover,
            "verify_snapshot",
            lambda path: SimpleNamespace(revision=self.revisions[path.stem]),
        )
        monkeypatch.setattr(new_backup, "read_trust", lambda *_: None)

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
            cluster_id=f"{CLUSTER_ID:x}",
            member=host.name,
            revision=self.revisions[host.name],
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
                identity=identity(name),
                data="wal" if name in self.revisions else "",
            )
        )
        backup = FinalBackup(self.run, OldCluster(facts), deletes_data)
        with open_repository(self.run) as repository:
            backups = SimpleNamespace(work=self._root, repository=repository)
            self._monkeypatch.setattr(
                final_backup, "open_backups", lambda run: nullcontext(backups)
            )
            backup.store_stopped()
        return backup

    @property
    def stored(self) -> list[tuple[str, int]]:
        with open_repository(self.run) as repository:
            manifests = repository.manifests()
        return sorted((manifest.purpose, manifest.revision) for manifest in manifests)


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


def test_lost_connection_aborts_even_if_the_data_is_kept(cluster) -> None:
    """Unlike a failed script, a lost connection may be fixed by a retry."""
    lost = ConnectionLost("the connection was lost")
    cluster.failures = {"etcd02": lost}
    with pytest.raises(HostsFailed) as caught:
        cluster.store(7, 9, 8, deletes_data=False)
    assert caught.value.failures == (lost,)
