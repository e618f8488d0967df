"""The cleanup of local records that a killed run left unfinished."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from etcdops.errors import OpsError
from etcdops.remote.runs import local_state


def test_only_unfinished_records_are_deleted(tmp_path: Path) -> None:
    directory = tmp_path / ".etcdops"
    directory.mkdir()
    kept = {"a.json", "a.json.new", ".a.json", ".a.pem.new"}
    for name in (*kept, ".a.json.new", ".b.json.new"):
        (directory / name).touch()
    local_state.delete_unfinished(Mock(resolve=tmp_path.joinpath))
    assert {path.name for path in directory.glob("*.*")} == kept


def test_cleanup_does_not_create_the_directory(tmp_path: Path) -> None:
    local_state.delete_unfinished(Mock(resolve=tmp_path.joinpath))
    assert not list(tmp_path.iterdir())


def test_nothing_is_deleted_without_the_lock(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / ".etcdops" / ".a.json.new"
    path.parent.mkdir()
    path.touch()
    locked = Mock(side_effect=OpsError("permission denied"))
    monkeypatch.setattr(local_state.atomic_file, "locked", locked)
    local_state.delete_unfinished(Mock(resolve=tmp_path.joinpath))
    locked.assert_called_once_with(path.parent)
    assert path.exists()
