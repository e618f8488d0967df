"""Unpacking a release into the cache on the control machine."""

import os
import tarfile
from pathlib import Path

import pytest

from etcdops import atomic_file
from etcdops.formats.etcd.releases import Archive, archive_root_dir
from etcdops.remote.hosts import local_binaries

VERSION = "3.6.16"
BINARIES = {"etcd", "etcdctl", "etcdutl"}


@pytest.fixture
def archive(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Archive:
    script = tmp_path / "script"
    script.write_text(f"#!/bin/sh\necho etcd Version: {VERSION}\n")
    archive = Archive(VERSION, "amd64", tmp_path / "etcd.tar.gz", "", 0)
    with tarfile.open(archive.path, "w:gz") as tar:
        for name in archive.members:
            tar.add(script, name)
    monkeypatch.setattr(local_binaries, "_local_architecture", lambda: "amd64")
    return archive


def test_binaries_are_synced_before_they_are_renamed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, archive: Archive
) -> None:
    """Otherwise a power cut can leave an empty etcdutl next to an etcd that runs."""
    synced = set()
    rename = Path.replace

    def rename_if_synced(path: Path, target: Path) -> None:
        assert path.stat().st_ino in synced
        rename(path, target)

    monkeypatch.setattr(
        atomic_file, "_sync", lambda fd: synced.add(os.fstat(fd).st_ino)
    )
    monkeypatch.setattr(Path, "replace", rename_if_synced)
    assert local_binaries.local_binaries(tmp_path, VERSION, lambda *_: archive)


@pytest.mark.parametrize("renames", range(1, len(BINARIES)))
def test_interrupted_unpacking_is_repeated(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, archive: Archive, renames: int
) -> None:
    """The cache counts as complete if etcd runs, so etcd must arrive last."""
    directory = tmp_path / "programs" / archive_root_dir(VERSION, "amd64")
    rename = Path.replace

    def rename_until_interrupted(path: Path, target: Path) -> None:
        rename(path, target)
        if len(list(directory.glob("etcd*"))) == renames:
            raise KeyboardInterrupt

    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(Path, "replace", rename_until_interrupted)
        local_binaries.local_binaries(tmp_path, VERSION, lambda *_: archive)
    local_binaries.local_binaries(tmp_path, VERSION, lambda *_: archive)
    assert {path.name for path in directory.glob("etcd*")} == BINARIES
