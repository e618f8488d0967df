"""snapshot.sizes: which keys take the space."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from etcdops.errors import OpsError
from etcdops.formats.etcd_files.read_keys import count_keys
from etcdops.remote.runs.run import Run
from etcdops.tasks.backup.sizes import Usage, sizes, usage
from tests.unit import snapshots


@pytest.mark.parametrize("name", snapshots.NAMES)
def test_groups_hold_all_keys(name: str, tmp_path: Path) -> None:
    path = snapshots.put(tmp_path / "a.db", snapshots.content(name))
    groups = usage(path, b"")
    assert sum(used.keys for used in groups.values()) == count_keys(path)
    assert all(
        used.revisions >= used.keys and used.size > 0 for used in groups.values()
    )
    for group, used in groups.items():
        inner = usage(path, group)
        assert sum(part.size for part in inner.values()) >= used.size
        assert all(key.startswith(group) for key in inner)


def show(folder: Path, capsys: Any, prefix: str = "") -> Any:
    run = Run(folder / "config.yaml", json=True)
    run.config = snapshots.config(folder)
    path = snapshots.put(folder / "a.db", snapshots.content("3.6.16"))
    sizes(run, str(path), prefix)
    return json.loads(capsys.readouterr().out)


def test_a_single_group_is_looked_into(tmp_path: Path, capsys: Any) -> None:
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


def test_the_only_key_may_look_like_a_folder(
    tmp_path: Path, capsys: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    groups = {b"/locks/": Usage(keys=1, revisions=1, size=10)}
    monkeypatch.setattr("etcdops.tasks.backup.sizes.usage", lambda path, start: groups)
    assert [group["prefix"] for group in show(tmp_path, capsys)["sizes"]] == ["/locks/"]


def test_prefix_without_keys_is_an_error(tmp_path: Path, capsys: Any) -> None:
    with pytest.raises(OpsError, match=r"a\.db has no key that begins with /none/"):
        show(tmp_path, capsys, "/none/")
