"""etcd in a container under Debian's Podman."""

from __future__ import annotations

import shutil
import tarfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from etcdops.tasks.lab.process import run
from tests.support.cluster.members import address
from tests.support.hosts import VERSION, Hosts, mirrors
from tests.support.scenarios import guide

HOST = "etcd04"  # deleted afterwards, along with its packages
URL = f"http://{address(HOST)}"
# The lab's hosts are containers themselves, so they cannot limit devices or processes.
START = f"""
mkdir -p /opt/data
podman --root=/opt/podman --runroot=/run/podman-test --tmpdir=/run/podman-tmp \\
    --storage-driver=vfs run --detach --privileged --pids-limit=0 --network=host \\
    --volume=/opt/data:/data --rootfs /opt/etcd-v*-linux-* \\
    /etcd --name={HOST} --data-dir=/data \\
    --listen-client-urls={URL}:2379,http://127.0.0.1:2379 --advertise-client-urls={URL}:2379 \\
    --listen-peer-urls={URL}:2380 --initial-advertise-peer-urls={URL}:2380 \\
    --initial-cluster={HOST}={URL}:2380
"""


def install_podman(hosts: Hosts, work: Path) -> None:
    """Install Podman from packages downloaded here, because the host is offline."""
    root = guide.root(hosts, HOST)
    status = shutil.copy(root / "var/lib/dpkg/status", work)
    (work / "partial").mkdir()
    options = [f"-oDir::State::status={status}", f"-oDir::Cache::archives={work}"]
    options += ["--yes", "--download-only", "--no-install-recommends"]
    with mirrors():
        run(["apt-get", *options, "install", "podman", "crun"], seconds=300)
    shutil.copytree(work, root / "root/packages")
    # On a busy machine, this exceeds the timeout of ``Hosts.sh``.
    install = "dpkg --install /root/packages/*.deb && touch /root/installed"
    hosts.sh(HOST, f"systemd-run --quiet --unit=test-dpkg sh -c '{install}'")
    hosts.eventually((root / "root/installed").exists, 300)


@contextmanager
def host_with_podman(hosts: Hosts, work: Path) -> Iterator[None]:
    """Provide ``HOST`` during the block, with everything that ``START`` needs."""
    with hosts.more(4):
        (work / "packages").mkdir()
        install_podman(hosts, work / "packages")
        with tarfile.open(hosts.archive(VERSION)) as archive:
            archive.extractall(work / "image")
        shutil.copytree(
            work / "image", guide.root(hosts, HOST) / "opt", dirs_exist_ok=True
        )
        yield
