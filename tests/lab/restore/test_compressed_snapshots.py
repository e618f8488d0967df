"""Snapshots compressed by other tools can be restored into a real cluster."""

import gzip
import zipfile
from pathlib import Path

from tests.support.cluster import kept
from tests.support.projects import NewProject


def test_zip_and_gzip_snapshots_are_restored(
    project: NewProject, tmp_path: Path
) -> None:
    ours = project()
    ours.inv("deploy").ok()
    kept.fill(ours, "before")
    keys = kept.keys(ours)
    ours.inv("backup", str(tmp_path / "a.db")).ok()
    snapshot = (tmp_path / "a.db").read_bytes()
    with zipfile.ZipFile(tmp_path / "rke.zip", "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("/backup/2026-12-26T04:00:00Z_etcd", snapshot)
        archive.writestr("/etc/kubernetes/2026-12-26T04:00:00Z_etcd.rkestate", "{}")
    (tmp_path / "db.gz").write_bytes(gzip.compress(snapshot[:-32]))
    for words in (
        ["restore-keys", "/", f"--snapshot={tmp_path}/db.gz", "--raw"],
        ["restore", f"{tmp_path}/rke.zip"],
    ):
        kept.wipe(ours)
        ours.inv(*words, "--yes").ok()
        assert kept.keys(ours) == keys
