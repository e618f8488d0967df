"""etcd in a container under Debian's Podman."""

import shutil
import tarfile
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

from etcdops.tasks.lab.process import run
from tests.support.cluster.members import address
from tests.support.hosts import NAMES, VERSION, Hosts, mirrors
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


def install_podman(hosts: Hosts, work: Path, names: Sequence[str]) -> None:
    """Install Podman from packages downloaded here, because the hosts are offline."""
    roots = {name: guide.root(hosts, name) for name in names}
    status = shutil.copy(roots[names[0]] / "var/lib/dpkg/status", work)
    (work / "partial").mkdir()
    options = [f"-oDir::State::status={status}", f"-oDir::Cache::archives={work}"]
    options += ["--yes", "--download-only", "--no-install-recommends"]
    with mirrors():
        run(["apt-get", *options, "install", "podman", "crun"], seconds=300)
    # On a busy machine, this exceeds the timeout of ``Hosts.sh``.
    install = "dpkg --install /root/packages/*.deb && touch /root/installed"
    for name, root in roots.items():
        shutil.copytree(work, root / "root/packages")
        hosts.sh(name, f"systemd-run --quiet --unit=test-dpkg sh -c '{install}'")
    for root in roots.values():
        hosts.eventually((root / "root/installed").exists, 300)


@contextmanager
def hosts_with_podman(hosts: Hosts, work: Path, count: int) -> Iterator[list[str]]:
    """Add ``count`` hosts with Podman during the block, and yield their names.

    Each has etcd's release in /opt, for use as a container's root file system.
    """
    with hosts.more(len(NAMES) + count, kinds=["plain"]) as members:
        names = [member["name"] for member in members[len(NAMES) :]]
        (work / "packages").mkdir()
        install_podman(hosts, work / "packages", names)
        with tarfile.open(hosts.archive(VERSION)) as archive:
            archive.extractall(work / "image")
        for name in names:
            shutil.copytree(
                work / "image", guide.root(hosts, name) / "opt", dirs_exist_ok=True
            )
        yield names


def host_with_podman(hosts: Hosts, work: Path) -> AbstractContextManager[list[str]]:
    """Provide ``HOST`` during the block, with everything that ``START`` needs."""
    return hosts_with_podman(hosts, work, 1)
