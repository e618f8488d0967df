"""snapshot.sizes: which keys take up the space."""

import json
from pathlib import Path
from typing import Any

import pytest

from etcdops.errors import OpsError
from etcdops.formats.etcd_files.read_keys import count_keys
from etcdops.remote.runs.run import Run
from etcdops.tasks.backup.sizes import sizes
from tests.support.builders import synthetic_snapshots
from tests.support.recordings import snapshots


def show(directory: Path, capsys: Any, prefix: str = "", name: str = "3.6.16") -> Any:
    path = snapshots.put(directory / "a.db", snapshots.content(name))
    sizes(Run(directory / "none", json=True), str(path), prefix)
    printed = capsys.readouterr().out
    assert printed == json.dumps(json.loads(printed), indent=2) + "\n"
    return json.loads(printed)


@pytest.mark.parametrize("name", snapshots.NAMES)
def test_groups_hold_all_keys(name: str, tmp_path: Path, capsys: Any) -> None:
    groups = show(tmp_path, capsys, name=name)["sizes"]
    assert sum(group["keys"] for group in groups) == count_keys(tmp_path / "a.db")
    assert all(group["revisions"] >= group["keys"] for group in groups)
    first = groups[0]
    inner = show(tmp_path, capsys, first["prefix"], name)["sizes"]
    assert sum(part["size"] for part in inner) >= first["size"] > 0
    assert all(part["prefix"].startswith(first["prefix"]) for part in inner)


def test_single_group_is_expanded(tmp_path: Path, capsys: Any) -> None:
    assert [
        (group["prefix"], group["keys"], group["revisions"])
        for group in show(tmp_path, capsys)["sizes"]
    ] == [
        ("/registry/", 19, 22),
        ("/after", 1, 1),
    ]
    inner = show(tmp_path, capsys, "/r")["sizes"]
    assert [
        (group["prefix"], group["keys"], group["revisions"]) for group in inner[:3]
    ] == [
        ("/registry/pods/default/pod-30", 1, 2),
        ("/registry/pods/default/pod-29", 0, 2),
        ("/registry/pods/default/pod-02", 1, 1),
    ]
    assert len(inner) == 20


def test_only_key_may_end_with_a_slash(tmp_path: Path, capsys: Any) -> None:
    path = snapshots.put(
        tmp_path / "a.db", synthetic_snapshots.snapshot({b"/locks/": b"1"})
    )
    sizes(Run(tmp_path / "none"), str(path), "")
    assert capsys.readouterr().out.split()[-1] == "/locks/"


def test_prefix_without_keys_is_an_error(tmp_path: Path, capsys: Any) -> None:
    with pytest.raises(OpsError, match=r"a\.db has no key that starts with /none/"):
        show(tmp_path, capsys, "/none/")
