"""The replay that only checks the folder's own database."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops.output import Reporter
from etcdops.recovery.data_folder import rebuild
from etcdops.recovery.data_folder.folder_wal import FolderWal
from etcdops.recovery.data_folder.source import FolderSource
from etcdops.recovery.data_folder.starts import OWN_DATABASE, ReplayStart
from etcdops.recovery.replay.sites import EtcdFailed
from etcdops.recovery.snapshots.snapshot import Snapshot


def test_a_check_that_cannot_run_does_not_refuse_a_sound_database(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    info: Any = SimpleNamespace(revision=5)
    own = ReplayStart(Snapshot(OWN_DATABASE, Path("db"), info, None), 8)
    saved: Any = SimpleNamespace(info=info)

    def replay(
        source: FolderSource, start: ReplayStart, wanted: int
    ) -> rebuild.Rebuilt:
        if start != own:
            raise EtcdFailed("etcd 3.4 cannot be downloaded")
        return rebuild.Rebuilt(saved, start, 5)

    monkeypatch.setattr(rebuild, "_replay", replay)
    sites: Any = SimpleNamespace(run=SimpleNamespace(ui=Reporter()))
    wal = FolderWal([], stretches=[range(1, 10)])
    source = FolderSource(Path("db"), wal, [own, ReplayStart(None)], sites)
    result = rebuild.rebuild(source, None)
    assert (result.start, result.same_from) == (own, None)
    assert "no comparison with the first entry of the WAL" in capsys.readouterr().err
