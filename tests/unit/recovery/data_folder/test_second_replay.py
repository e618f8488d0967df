"""The replay that only checks the folder's own database."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from etcdops.formats.etcd_files.wal import Beginning
from etcdops.output import Reporter
from etcdops.recovery.data_folder import rebuild
from etcdops.recovery.data_folder.folder_wal import FolderWal
from etcdops.recovery.data_folder.source import FolderSource
from etcdops.recovery.data_folder.starts import OWN_DATABASE, ReplayStart
from etcdops.recovery.replay.sites import EtcdFailed
from tests.unit.recovery.data_folder.starts import start_at


@pytest.mark.parametrize(
    ("own_fails", "warning"),
    [
        (False, "no comparison with the first entry of the WAL: etcd has ended"),
        (True, "the folder's own database is not used: etcd has ended"),
    ],
)
def test_the_start_with_which_etcd_works_is_used(
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    own_fails: bool,
    warning: str,
) -> None:
    own = start_at(OWN_DATABASE, revision=5, entry=8)
    saved: Any = SimpleNamespace(info=own.snapshot.info)

    def replay(
        source: FolderSource, start: ReplayStart, wanted: int
    ) -> rebuild.Rebuilt:
        if start.is_own_database == own_fails:
            raise EtcdFailed("etcd has ended")
        return rebuild.Rebuilt(saved, start, 5)

    monkeypatch.setattr(rebuild, "_replay", replay)
    sites: Any = SimpleNamespace(run=SimpleNamespace(ui=Reporter()))
    wal = FolderWal([], Beginning(7, True, True), [range(1, 10)])
    source = FolderSource(Path("db"), wal, [own, ReplayStart(None)], sites)
    result = rebuild.rebuild(source, None)
    assert (result.start.is_own_database, result.same_from) == (not own_fails, None)
    assert warning in capsys.readouterr().err
