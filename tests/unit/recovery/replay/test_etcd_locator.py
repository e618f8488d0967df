"""Which etcd release reads a data directory of the cluster."""

import tarfile
from pathlib import Path

import pytest

from etcdops.formats.etcd.releases import Archive
from etcdops.host_results import HostResults
from etcdops.recovery.replay import etcd_locator
from etcdops.recovery.replay.etcd_locator import ClusterEtcdLocator, EtcdLocator
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.runs.run import Run
from tests.support.builders.cluster_state import config

FIND = EtcdLocator.find  # before conftest.py replaces it


@pytest.mark.parametrize(
    ("wanted", "installed", "used"),
    [
        ("3.6.18", ["3.5.30", "3.6.2", "3.6.16"], "3.6.16"),
        ("3.5.37", ["3.5.9", "3.5.30", "3.6.16"], "3.5.30"),
        ("3.5.37", ["3.4.23", "3.6.16"], "3.5.37"),
    ],
)
def test_release_that_the_cluster_has_run_is_preferred(
    tmp_path: Path, monkeypatch, wanted: str, installed: list[str], used: str
) -> None:
    monkeypatch.setattr(EtcdLocator, "find", FIND)
    monkeypatch.setattr(etcd_locator, "local_binaries", lambda *_: tmp_path)
    run = Run(tmp_path / "config.yaml")
    run.config = config("3.6.16")
    locator = ClusterEtcdLocator(run, tmp_path)
    rows = "".join(f"release\t{version}\t/opt/etcd\n" for version in installed)
    locator._hosts = HostResults({"etcd01": Report(rows)})
    assert locator.find(wanted).version == used
    assert not run.left_to_do


@pytest.mark.parametrize(
    ("version", "is_accepted"), [("3.6.16", False), ("3.6.9", True)]
)
def test_pinned_digest_applies_only_to_the_configured_release(
    tmp_path: Path, version: str, is_accepted: bool
) -> None:
    path = tmp_path / f"{version}.tar.gz"
    with tarfile.open(path, "w:gz") as tar:
        for name in Archive(version, "amd64", path, "", 0).members:
            tar.addfile(tarfile.TarInfo(name))
    run = Run(tmp_path / "config.yaml")
    release = {"archive": f"{tmp_path}/{{version}}.tar.gz", "sha256": 64 * "a"}
    run.config = config("3.6.16", release=release)
    archive = EtcdLocator(run, tmp_path)._archive(version, "amd64")
    assert (archive and archive.path) == (path if is_accepted else None)
