"""Errors from restoring the base snapshot with etcdutl."""

from pathlib import Path

import pytest

from etcdops.recovery.data_dir import repeat_restore
from etcdops.recovery.replay.etcd_locator import EtcdFailed, ReplaySite
from tests.unit.recovery.data_dir.starts import start_at


@pytest.mark.parametrize(
    ("script", "why"),
    [
        ("echo first >&2; echo no space >&2; exit 1", "no space"),
        ("exit 3", "exit status 3"),
        ("exec sleep 60", "timed out after 1 s"),
    ],
)
def test_etcdutl_failure_is_reported_with_its_cause(
    tmp_path: Path, monkeypatch, script: str, why: str
) -> None:
    if "sleep" in script:
        monkeypatch.setattr(repeat_restore, "START_TIMEOUT", 1)
    tool = tmp_path / "etcdutl"
    tool.write_text(f"#!/bin/sh\n{script}\n")
    tool.chmod(0o755)
    site = ReplaySite("3.6.16", str(tmp_path), str(tmp_path))
    snapshot = start_at("a.db", revision=5, entry=8).snapshot
    with pytest.raises(EtcdFailed, match=f"could not restore a.db: {why}$"):
        repeat_restore.restore_again(site, snapshot, "restored.db", bump=0)
