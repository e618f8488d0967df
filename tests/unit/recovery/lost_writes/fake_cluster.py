"""An in-memory cluster, for testing the checks for lost writes."""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops import host_scripts
from etcdops.errors import OpsError
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd_files.wal import WalBeginning
from etcdops.recovery.lost_writes import diverged_member
from etcdops.recovery.plan.member_wal import FOREVER, WALS, MemberWal, WalFile
from etcdops.recovery.repository import wal_reader
from etcdops.recovery.repository.repository import Repository
from etcdops.recovery.snapshots.take_snapshot import DATABASE_SIZE
from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.cluster import query_members
from etcdops.remote.hosts.probe import Probes
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import CommandResult, TimeoutPolicy
from tests.support.builders import host_wals
from tests.support.builders.cluster_state import CLUSTER_ID, NAMES, view
from tests.support.builders.host_wals import Record
from tests.support.builders.probes import asked
from tests.support.fakes.fleet import FakeFleet
from tests.support.recordings.snapshots import NOW, config


class FakeCluster:
    """Three healthy members at revision 41, until a test changes these attributes.

    Attributes:
        views: Each member's view, or its host's error.
        data: The cluster ID and revision in each member's database, or the error from
            reading it. By default, there is no database.
        backups: The backups in the store, or the error from listing them.
        fetch_errors: The error from fetching a WAL file, by host.
        reads: The host and timeout of each attempt to read a database.
    """

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.views: dict[str, View | OpsError] = {name: view(name) for name in NAMES}
        self.data: dict[str, tuple[int, int | str] | OpsError] = {}
        self.backups: list[Manifest] | OpsError = []
        self.fetch_errors: dict[str, OpsError] = {}
        self.reads: list[tuple[str, int]] = []
        self.warnings: list[str] = []
        self.run = Run(directory / "config.yaml", _fleet=FakeFleet(self._host))
        self.run.config = config(directory)
        self._wals: dict[str, list[MemberWal]] = {name: [] for name in NAMES}
        self._files: dict[tuple[str, str], Sequence[Sequence[Record]]] = {}
        monkeypatch.setattr(self.run.ui, "warn", self.warnings.append)
        monkeypatch.setattr(query_members, "query_member", self._query)
        monkeypatch.setattr(Repository, "manifests", lambda _: _result(self.backups))
        for module in (diverged_member, wal_reader):
            monkeypatch.setattr(module, "fetch_wal_file", self._fetch)

    def add_wal(
        self,
        name: str,
        *files: Sequence[Record],
        first: int = 0,
        cluster: int = CLUSTER_ID,
        aside: str = "",
    ) -> None:
        """Give a host a WAL whose files claim to start at the entry ``first``."""
        listing = tuple(WalFile(number, first, NOW) for number in range(len(files)))
        beginning = WalBeginning(cluster)
        self._files[name, aside] = files
        self._wals[name].append(
            MemberWal(aside, "", listing, beginning, NOW, FOREVER, None, None)
        )

    def _query(self, host: Any, queries: str, also: Probes) -> View:
        assert queries == "status" or {"health", "status"} <= set(queries.split())
        full = _result(self.views[host.name])
        known = {**full.probed, WALS: self._wals[host.name]}
        probed = {probe: known[probe] for probe in also if probe in known}
        return asked(replace(full, probed=probed), *also)

    def _host(self, name: str) -> SimpleNamespace:
        def read(script: object, limit: str, timeout: TimeoutPolicy) -> CommandResult:
            assert script == host_scripts.DATA_REVISION
            assert timeout == TimeoutPolicy(int(limit))
            self.reads.append((name, int(limit)))
            if name not in self.data:
                return CommandResult(0, "", "", 0)
            id_, revision = _result(self.data[name])
            return CommandResult(0, f"cluster\t{id_:x}\nrevision\t{revision}\n", "", 0)

        results = {DATABASE_SIZE: CommandResult(0, "0", "", 0)}
        return SimpleNamespace(
            name=name, run=results.__getitem__, run_with_credentials=read
        )

    def _fetch(
        self, ui: object, host: Any, wal: MemberWal, number: int, path: Path, **_: bool
    ) -> bool:
        assert ui is self.run.ui
        if error := self.fetch_errors.get(host.name):
            raise error
        files = self._files[host.name, wal.aside]
        target = SimpleNamespace(path=lambda _: path, program=lambda *_: None)
        host_wals.write(target, files[number], cluster=wal.beginning.cluster_id)
        return number + 1 < len(files)


def _result(value: Any) -> Any:
    if isinstance(value, OpsError):
        raise value
    return value
