"""Carrying out a plan from a real folder store."""

from __future__ import annotations

from pathlib import Path

import pytest

from etcdops.errors import HostError, exit_code
from etcdops.recovery.execution.restored_snapshot import latest_in_store
from etcdops.recovery.repository.find import open_backups
from etcdops.recovery.snapshots.stored import Latest
from etcdops.recovery.store.folder import FolderStore
from tests.stores.conftest import age
from tests.stores.made_up_archive import Archive


def test_an_outage_of_the_store_is_no_reason_to_take_an_older_backup(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    archive = Archive(tmp_path, {"age": age(tmp_path).model_dump()})
    archive.back_up(2)
    newest = archive.back_up(1)
    read = FolderStore.read

    def fail_for_the_newest(store: FolderStore, name: str):
        if name == newest.file:
            raise HostError("no answer within 10 s")
        return read(store, name)

    monkeypatch.setattr(FolderStore, "read", fail_for_the_newest)
    with open_backups(archive.run) as backups, pytest.raises(HostError) as failure:
        latest_in_store(backups, Latest())
    assert exit_code(failure.value) == 4
