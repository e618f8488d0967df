"""The manual's steps for changing a member's disk."""

from collections.abc import Iterator

import pytest

from etcdops.paths import STATE_DIR
from tests.support.clients.writer import Writer
from tests.support.cluster import kept
from tests.support.cluster.findings import findings
from tests.support.hosts import NAMES, Hosts
from tests.support.procedures import code_blocks, filled_in, run_tasks
from tests.support.projects import NewProject

pytestmark = pytest.mark.slow

# The third host has a disk that the lab itself mounts at boot.
IN_MEMORY, ON_ROOT_DISK = CHANGED = NAMES[:2]
DEVICE = "/disks/data.img"
# The lab's hosts ignore /etc/fstab at boot while this link exists.
FSTAB_MASK = "/etc/systemd/system-generators/systemd-fstab-generator"
# A host is a container, so nothing else creates its loop device nodes at boot.
LOOP_DEVICES = "\n".join(
    ["c /dev/loop-control - - - - 10:237"]
    + [f"b /dev/loop{number} - - - - 7:{number}" for number in range(128)]
)
MAKE_LOOP_DEVICES = """[Unit]
DefaultDependencies=no
Before=var-lib-etcd.mount
[Service]
Type=oneshot
ExecStart=systemd-tmpfiles --create /disks/devices.conf
[Install]
WantedBy=local-fs.target"""


@pytest.fixture
def spare_disks(hosts: Hosts, disks: None) -> Iterator[None]:
    """An unmounted ``DEVICE`` on each changed host, which is usable after a reboot."""
    for name in CHANGED:
        hosts.put(name, "/disks/devices.conf", LOOP_DEVICES, 0o644)
        unit = "/etc/systemd/system/test-loop.service"
        hosts.put(name, unit, MAKE_LOOP_DEVICES, 0o644)
    hosts.each("systemctl enable test-loop; umount /disks/data", CHANGED)
    hosts.each(f"cp /etc/fstab /disks; rm {FSTAB_MASK}", CHANGED)
    yield
    hosts.each(f"cp /disks/fstab /etc; ln -s /dev/null {FSTAB_MASK}", CHANGED)


def test_documented_steps_change_the_disks_while_a_client_writes(
    project: NewProject, hosts: Hosts, spare_disks: None
) -> None:
    """One member starts with its data in memory, and one on the root file system."""
    stop, mount, replace = code_blocks("members.md", "Change a member's disk")
    hosts.sh(IN_MEMORY, f"mkdir {STATE_DIR} && mount -t tmpfs tmpfs {STATE_DIR}")
    ours = project()
    ours.inv("deploy").ok()
    kept.fill(ours, "before")
    before = kept.keys(ours)
    errors = dict(findings(ours.inv("doctor", "--json"), "room", "error"))
    assert "docs/members.md#change-a-members-disk" in errors[IN_MEMORY]

    with Writer(ours) as writer:
        for name in CHANGED:
            values = {"etcd02": name, "DEVICE": DEVICE}
            run_tasks(ours, filled_in(stop, values))
            if name == IN_MEMORY:
                hosts.sh(name, f"umount {STATE_DIR}")
            hosts.sh(name, f"set -e\n{filled_in(mount, values)}")
            run_tasks(ours, filled_in(replace, values), "--yes")
            writer.goes_on()
        ours.inv("restart").ok()
        for name in CHANGED:
            ours.inv("reboot", name).ok()
        writer.goes_on()

    assert not writer.lost()
    for name in NAMES:
        assert before.items() <= kept.keys(ours, name).items()
    sources = hosts.each(f"findmnt -n -o SOURCE {STATE_DIR}", CHANGED)
    assert all(source.startswith("/dev/loop") for source in sources.values())
    ours.healthy()
    assert ours.inv("deploy", "--json").ok().json()["changes"] == []
