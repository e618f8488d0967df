"""Fixtures for the scenarios on real hosts."""

import subprocess
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.stores.faulty_s3 import faulty
from tests.support.cluster import kept
from tests.support.cluster.retire import add_service_that_wants_etcd
from tests.support.cluster.sftp_store import sftp_folder
from tests.support.hosts import NAMES, VERSION, Hosts, Project, install, members
from tests.support.local_etcd.random_requests import Etcd
from tests.support.local_etcd.recorded import Recorded, programs_of, sites_in
from tests.support.machines.control_machine import reader
from tests.support.parts_plugin import is_slow
from tests.support.projects import NewProject, five, ours, project
from tests.support.scenarios import guide, installations
from tests.support.scenarios.long_lived import LongLived, SavedCluster
from tests.support.services.notifications import Listener
from tests.support.services.s3 import credentials, s3

__all__ = [
    "credentials",
    "faulty",
    "five",
    "ours",
    "project",
    "reader",
    "s3",
    "sftp_folder",
]


# A host is a container, so its loop device nodes must be created by hand. Other
# workers take devices at any time, so the next free one cannot be predicted.
MOUNT = r"""
[ -e /dev/loop-control ] || mknod /dev/loop-control c 10 237
for number in $(seq 0 127); do
    [ -e /dev/loop$number ] || mknod /dev/loop$number b 7 $number
done
for disk in data log; do
    mkdir /disks/$disk
    mount -o loop /disks/$disk.img /disks/$disk
done
"""


@pytest.fixture(scope="session")
def _saved_clusters(
    hosts: Hosts, tmp_path_factory: pytest.TempPathFactory
) -> Callable[[str], SavedCluster]:
    saved: dict[str, SavedCluster] = {}

    def of_release(version: str) -> SavedCluster:
        hosts.lab.up(len(NAMES))  # an earlier test may have left a host off
        if version not in saved or not saved[version].is_kept():
            directory = tmp_path_factory.mktemp("long-lived")
            saved[version] = SavedCluster(hosts, directory, version)
        return saved[version]

    return of_release


@pytest.fixture
def long_lived(
    _saved_clusters: Callable[[str], SavedCluster], request: pytest.FixtureRequest
) -> LongLived:
    """Return a function that starts a cluster with a long history (long_lived.py).

    Call ``long_lived()``, or ``long_lived(version)`` for a different etcd release.
    """
    assert is_slow(request.node), "the cluster is slow to build; mark the test as slow"
    return lambda version=VERSION: _saved_clusters(version).start()


@pytest.fixture
def service_wants_etcd(project: NewProject, hosts: Hosts) -> None:
    """Enable a service that wants etcd, after ``project`` has reset the hosts."""
    add_service_that_wants_etcd(hosts)


@pytest.fixture
def safe(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a directory for the store and the key, outside the project."""
    return tmp_path_factory.mktemp("safe")


@pytest.fixture
def with_store(cluster: Project, hosts: Hosts, tmp_path: Path) -> Iterator[Project]:
    """The shared cluster, with its keys deleted and a new, empty store."""
    cluster.config["backup"] = {"dir": str(tmp_path / "store")}
    cluster.write()
    kept.wipe(cluster)
    yield cluster
    del cluster.config["backup"]
    cluster.write()
    hosts.each("rm -rf /var/lib/etcd/aside-* /var/backups/etcd")
    cluster.adopt()


@pytest.fixture
def in_hosts_file(hosts: Hosts) -> Iterator[None]:
    """Add the members' DNS names to /etc/hosts on each host.

    A host's own name resolves to 127.0.1.1, as is usual on Debian.
    """
    lines = {
        member["name"]: f"{member['address']} {member['name']}.example.lan"
        for member in members()
    }
    for name in NAMES:
        text = "\n".join(
            [
                f"127.0.1.1 {name}.example.lan",
                *(line for other, line in lines.items() if other != name),
            ]
        )
        hosts.sh(name, f"cp /etc/hosts /etc/hosts.old; echo '{text}' >>/etc/hosts")
    yield
    hosts.each("mv /etc/hosts.old /etc/hosts")


@pytest.fixture
def disks(hosts: Hosts) -> Iterator[None]:
    """Two empty disks on each host, mounted at /disks/data and /disks/log."""
    install(["e2fsprogs"])
    for name in NAMES:
        hosts.sh(name, "mkdir /disks; truncate -s 1500M /disks/data.img /disks/log.img")
        for disk in ("data", "log"):
            image = f"/proc/{hosts.pid(name)}/root/disks/{disk}.img"
            subprocess.run(["mkfs.ext4", "-q", image], check=True, timeout=60)
        hosts.sh(name, MOUNT)
    yield
    hosts.bare()
    hosts.each("umount /disks/data /disks/log; rm -r /disks")


@pytest.fixture
def live(
    version: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Recorded]:
    """A local etcd of the release given by the ``version`` parameter."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path.parent / "cache"))
    locator = sites_in(tmp_path, version)
    etcd = Etcd(programs_of(locator, version), tmp_path / "data")
    with etcd.running():
        yield Recorded(etcd, version, locator)


@pytest.fixture
def listener(hosts: Hosts) -> Iterator[Listener]:
    with Listener() as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture
def bare(hosts: Hosts) -> Iterator[Hosts]:
    """The hosts, from which an etcd that another tool installed is later removed."""
    yield hosts
    hosts.each(installations.CLEAN + guide.CLEAN)
    hosts.bare()
