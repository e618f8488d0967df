"""An emulated arm64 machine on the test hosts' network."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from etcdops.tasks.lab import network
from etcdops.tasks.lab.process import run
from tests.arm64 import debian
from tests.arm64.slow_project import SlowProject
from tests.support import emulator
from tests.support.hosts import Hosts, install

QEMU = ("qemu-system-aarch64", "-machine", "virt", "-cpu", "cortex-a72")
# Without address randomization, QEMU can reuse the code that it has translated.
KERNEL_FLAGS = "console=ttyAMA0 norandmaps"
PLUG_IN = f"ip tuntap add tap0 mode tap && ip link set tap0 master {network.BRIDGE} up"


@pytest.fixture
def key(hosts: Hosts, tmp_path: Path) -> Iterator[Path]:
    """Boot the emulated machine, and yield an SSH key for it and for the hosts."""
    install(["qemu-system-arm", *debian.TOOLS])
    with hosts.outside():
        machine = debian.machine()
    hosts.bare()
    for host in hosts.lab.status():
        host.authorize_key((machine / "id.pub").read_text().strip())
    run(["sh", "-c", PLUG_IN])
    try:
        with emulator.booted(QEMU, machine, KERNEL_FLAGS, tmp_path / "console"):
            yield machine / "id"
    finally:
        run(["ip", "link", "delete", "tap0"])


@pytest.fixture
def project(hosts: Hosts, key: Path, tmp_path: Path) -> SlowProject:
    """A project with etcd archives for both CPUs. The test sets its members."""
    with hosts.outside():
        arm64 = debian.etcd_archive()
    for archive in (arm64, hosts.archive(debian.ETCD)):
        (tmp_path / archive.name).symlink_to(archive)
    return SlowProject(
        hosts,
        tmp_path,
        version=debian.ETCD,
        cluster={"settings": {"heartbeat-interval": 2000, "election-timeout": 20000}},
        ssh={
            "user": "ops",
            "key": str(key),
            "host_keys": "accept-new",
            "known_hosts": "known_hosts",
            "connect_timeout": 120,
            "command_timeout": 900,
        },
        release={"archive": "etcd-v{version}-linux-{arch}.tar.gz"},
    )
