"""A store on a file system that rejects chmod, as many SMB and WebDAV mounts do."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.builders.age_keys import age
from tests.support.cluster import kept
from tests.support.cluster.archiver import CONTINUOUS, ArchiverProcess
from tests.support.hosts import Hosts, install, members
from tests.support.projects import NewProject

pytestmark = pytest.mark.slow


@pytest.fixture
def share(hosts: Hosts, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """A mount point in the hosts' private mount namespace."""
    if not Path("/dev/fuse").exists():
        pytest.skip("needs FUSE")
    install(["bindfs"])
    disk, mount = (tmp_path_factory.mktemp(name) for name in ("disk", "share"))
    subprocess.run(["bindfs", "--chmod-deny", disk, mount], check=True, timeout=30)
    try:
        with pytest.raises(PermissionError):
            mount.chmod(0o700)
        yield mount
    finally:
        subprocess.run(["umount", "--lazy", mount], check=True, timeout=30)


@pytest.mark.timeout(600)
@pytest.mark.parametrize("is_encrypted", [False, True])
def test_share_that_rejects_chmod_works_as_a_store(
    project: NewProject, share: Path, tmp_path: Path, is_encrypted: bool
) -> None:
    """Without encryption, the workspace is on the share too.

    With it, the store also has copies of the project directory.
    """
    store = share / "nas/etcd"
    backup = {"dir": str(store), "continuous": CONTINUOUS}
    if is_encrypted:
        keys = {"recipients": age(tmp_path).recipients, "identity": "identity.txt"}
        backup |= {"age": keys, "include_folder": True}
    ours = project(members=members("etcd01"), backup=backup)
    ours.inv("deploy").ok()
    ours.inv("backup").ok()
    with ArchiverProcess(ours, store) as archiver:
        kept.fill(ours, "archived")
        archiver.catches_up()
        ours.inv("status").ok()
    written = kept.keys(ours)
    for directory in ("log", "timelines", *(["folder"] if is_encrypted else [])):
        assert any((store / directory).iterdir()), directory

    ours.inv("destroy", "--yes", "--delete-data").ok()
    ours.inv("restore", "latest", "--yes").ok()
    assert kept.keys(ours) == written

    ours.inv("backup", f"{share}/").ok()
    ours.inv("snapshot.verify", f"--to={share}/verified.db").ok()
    assert len([*share.glob("*.db*")]) == 2

    del ours.config["backup"]["continuous"]  # the WAL archive would retain backups
    ours.write()
    kept.fill(ours, "later")
    ours.inv("backup").ok()
    before = len([*store.glob("*.json")])
    ours.inv("snapshot.prune", "--keep=1").ok()
    assert 0 < len([*store.glob("*.json")]) < before


def test_pki_directory_is_refused_on_such_a_share(
    project: NewProject, share: Path
) -> None:
    ours = project(pki={"dir": str(share / "pki")})
    ours.inv("gen-ca").failed(1, "Operation not permitted")
    assert not any(share.iterdir())
