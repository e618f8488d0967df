"""An etcd that Debian's Podman runs."""

from __future__ import annotations

import shutil
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from etcdops.lab.process import run
from tests.hosts import VERSION, Hosts, Project, mirrors
from tests.lab import guide
from tests.lab.adoption import skeleton
from tests.lab.members import address

HOST = "etcd04"  # which is deleted afterwards, with its packages
URL = f"http://{address(HOST)}"
# The lab's hosts are containers: they can limit neither devices nor processes.
START = f"""
mkdir /opt/data
podman --root=/opt/podman --runroot=/run/podman-test --tmpdir=/run/podman-tmp \\
    --storage-driver=vfs run --detach --privileged --pids-limit=0 --network=host \\
    --volume=/opt/data:/data --rootfs /opt/etcd-v*-linux-* \\
    /etcd --name={HOST} --data-dir=/data \\
    --listen-client-urls={URL}:2379,http://127.0.0.1:2379 --advertise-client-urls={URL}:2379 \\
    --listen-peer-urls={URL}:2380 --initial-advertise-peer-urls={URL}:2380 \\
    --initial-cluster={HOST}={URL}:2380
"""


def install_podman(hosts: Hosts, work: Path) -> None:
    """The host has no way out, so this machine downloads what it lacks."""
    root = guide.root(hosts, HOST)
    status = shutil.copy(root / "var/lib/dpkg/status", work)
    (work / "partial").mkdir()
    options = [f"-oDir::State::status={status}", f"-oDir::Cache::archives={work}"]
    options += ["--yes", "--download-only", "--no-install-recommends"]
    with mirrors():
        run(["apt-get", *options, "install", "podman", "crun"], seconds=300)
    shutil.copytree(work, root / "root/packages")
    # on a busy machine it takes longer than a command of the tests may
    install = "dpkg --install /root/packages/*.deb && touch /root/installed"
    hosts.sh(HOST, f"systemd-run --quiet --unit=test-dpkg sh -c '{install}'")
    hosts.eventually((root / "root/installed").exists, 300)


@pytest.fixture
def in_podman(hosts: Hosts, tmp_path: Path) -> Iterator[Project]:
    with hosts.more(4):
        (tmp_path / "packages").mkdir()
        install_podman(hosts, tmp_path / "packages")
        with tarfile.open(hosts.archive(VERSION)) as archive:
            archive.extractall(tmp_path / "image")
        shutil.copytree(
            tmp_path / "image", guide.root(hosts, HOST) / "opt", dirs_exist_ok=True
        )
        hosts.sh(HOST, START)
        yield Project(hosts, tmp_path)


@pytest.mark.third_party
def test_podman_s_etcd(in_podman: Project, hosts: Hosts) -> None:
    ours = in_podman
    skeleton(ours)
    hosts.eventually(lambda: ours.inv("adopt", address(HOST), "--dry-run").code == 0)
    assert "Podman goes on to run it" in ours.inv("adopt", address(HOST)).ok().stdout
    ours.inv("status").ok()
    ours.inv("snapshot.schedule").ok()
    hosts.sh(HOST, "systemctl start etcdops-backup etcdops-times")
    ours.inv("put", "/a", "precious").ok()
    ours.inv("del", "/a").ok()
    ours.inv("compact", "--keep=0").ok()
    ours.inv("restore-keys", "/a", "--revision=2", "--yes").ok()
    assert ours.inv("get", "/a").ok().lines == ["precious"]
    # without an archive on this machine, the programs of the container do the drill
    config = ours.folder / "config.yaml"
    config.write_text(config.read_text().replace("archive: ", "archive: /none #"))
    ours.inv("backup").ok()
    assert f"on {HOST} works" in ours.inv("snapshot.verify", "--drill").ok().stdout
    ours.inv("restart").failed(3, "Podman runs this etcd")
