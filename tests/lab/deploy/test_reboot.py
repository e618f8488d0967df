"""Rolling reboots of real hosts."""

import contextlib
import signal
import socket
from pathlib import Path

import pytest

from tests.support.clients.writer import Writer
from tests.support.hosts import NAMES, Hosts, Project, members
from tests.support.phrases import phrase

BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
BOOT = "cat /proc/sys/kernel/random/boot_id"
NO_SSHD = "/etc/ssh/sshd_not_to_be_run"  # Debian's unit does not start while it exists


def accepts_ssh(address: str) -> bool:
    """Return whether the host accepts connections on the SSH port."""
    # The connection fails until the host has booted.
    with (
        contextlib.suppress(OSError),
        socket.create_connection((address, 22), timeout=1),
    ):
        return True
    return False


def test_killed_reboot_resumes_with_remaining_hosts_and_loses_no_write(
    cluster: Project, hosts: Hosts
) -> None:
    before = hosts.each(BOOT)
    command = "reboot", "--json", "--before=echo before >>/root/patched"
    hosts.each("rm -f /root/patched")

    own_id = BOOT_ID.read_text().strip()  # a host shows it early in its boot

    def rebooted() -> set[str]:
        # Do not run a command there: a shutdown suspends it, and nsenter with it.
        names = set()
        for name in NAMES:
            boot_id = Path(f"/proc/{hosts.pid(name)}/root{BOOT_ID}")
            with contextlib.suppress(OSError):
                if boot_id.read_text().strip() not in {before[name], own_id}:
                    names.add(name)
        return names

    with Writer(cluster) as writer:
        process = cluster.start(*command)
        hosts.eventually(rebooted)
        process.signal(signal.SIGKILL)
        process.end()
        first = rebooted()
        # The next run needs sshd, which starts last.
        hosts.eventually(
            lambda: all(accepts_ssh(member["address"]) for member in members())
        )
        done = cluster.inv(*command).ok()
    assert len(first) == 1
    assert sorted(done.json()["rebooted"]) == sorted({*NAMES} - first)
    assert phrase("an earlier run rebooted the other hosts") in done.stderr
    assert rebooted() == {*NAMES}
    assert set(hosts.each("cat /root/patched").values()) == {"before"}
    assert writer.lost() == {}
    assert (
        cluster.inv("reboot", "--if-needed")
        .ok()
        .lines[-1]
        .startswith(phrase("nothing to do"))
    )


@pytest.mark.slow
def test_sigterm_stops_waiting_for_an_unreachable_host(
    cluster: Project, hosts: Hosts
) -> None:
    def start_sshd(name: str) -> str:
        """Start sshd, or return '' while the host is booting."""
        start = f"rm -f {NO_SSHD} && systemctl start ssh.service && echo started"
        return hosts.sh(name, start, check=False) if hosts.pid(name) else ""

    before = hosts.each(BOOT)
    hosts.each(f"touch {NO_SSHD}")
    try:
        process = cluster.start("reboot")
        hosts.eventually(lambda: phrase("waiting: ") in process.complaints)
        process.signal(signal.SIGTERM)
        process.end(30).failed(130)
    finally:
        hosts.eventually(lambda: all(map(start_sshd, NAMES)))
    left = {name for name, boot in hosts.each(BOOT).items() if boot == before[name]}
    assert len(left) == 2
    assert set(cluster.inv("reboot", "--json").ok().json()["rebooted"]) == left
