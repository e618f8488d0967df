"""Boot the Vagrantfile's machines, and manage them with the shipped config.yaml."""

import fcntl
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from dev import go_modules
from tests.support import hosts
from tests.support.namespaces import Namespaces, outside
from tests.vagrant.libvirt import Libvirt
from tests.vagrant.machines import Machines

# libvirt-daemon-system is omitted, because it would start a system-wide libvirtd.
PACKAGES = (
    "vagrant",
    "vagrant-libvirt",
    "libvirt-daemon",
    "libvirt-clients",
    "qemu-system-x86",
    "dnsmasq-base",
    "iptables",
)
# A killed session leaves this directory behind, and the next one removes it.
PLACE = Path("/var/lib/etcdops-vagrant-tests")


@pytest.fixture(scope="session")
def machines() -> Iterator[Machines]:
    """The running machines, which are destroyed at the end of the session."""
    with Path(f"{PLACE}.lock").open("a") as turn:
        fcntl.flock(turn, fcntl.LOCK_EX)
        shutil.rmtree(PLACE, ignore_errors=True)
        PLACE.mkdir(mode=0o700)
        try:
            yield from brought_up(PLACE)
        finally:
            shutil.rmtree(PLACE)


def brought_up(directory: Path) -> Iterator[Machines]:
    """Obtain packages, box and release, then boot in an isolated network."""
    hosts.install(PACKAGES)
    machines = Machines(directory)
    with outside():
        machines.inv("lab.box").ok()
        machines.take_release_from(
            go_modules.obtain_etcd(machines.config.cluster.version, print)
        )
    if machines.environment["ETCD_LAB_DRIVER"] == "qemu":
        machines.prepare_for_emulation()
    namespaces = Namespaces()
    try:
        libvirt = Libvirt(directory / "libvirt")
        try:
            try:
                machines.vagrant("up", "--provider=libvirt")
                yield machines
            finally:
                machines.vagrant("destroy", "--force")
                assert libvirt.domains() == []
        finally:
            libvirt.end()
    finally:
        namespaces.close()
