"""Temporary faults of a single host."""

from collections.abc import Callable
from dataclasses import dataclass

from tests.chaos.walk import DATA, Walk
from tests.support.cluster.members import FIVE, address

ROOM = 900  # size of the small disk in MiB


@dataclass(frozen=True)
class Fault:
    """A fault of one host, with functions that cause and clear it.

    Attributes:
        silent: Whether the host is unreachable over SSH.
        down: Whether its member is certainly unable to commit.
    """

    name: str
    happen: Callable[[Walk, str], None]
    pass_: Callable[[Walk, str], None]
    silent: bool = False
    down: bool = True


def power_off(walk: Walk, name: str) -> None:
    walk.hosts.lab.off(name)


def power_on(walk: Walk, name: str) -> None:
    walk.hosts.lab.on(name)


def cut(walk: Walk, name: str) -> None:
    walk.hosts.lab.cut(name)


def heal(walk: Walk, name: str) -> None:
    walk.hosts.lab.heal(name)


def freeze(walk: Walk, name: str) -> None:
    walk.hosts.sh(name, "systemctl kill --signal=STOP etcd")


def go_on(walk: Walk, name: str) -> None:
    walk.hosts.sh(name, "systemctl kill --signal=CONT etcd")


def kill(walk: Walk, name: str) -> None:
    walk.hosts.sh(name, "systemctl kill --signal=KILL etcd")


def nothing(walk: Walk, name: str) -> None:
    """Do nothing, because the fault clears by itself."""


def fill(walk: Walk, name: str) -> None:
    """Move the member's data to a separate disk, and fill that disk almost entirely."""
    walk.hosts.sh(name, f"rm -rf {DATA}/aside-*")
    walk.hosts.change_disk(
        name, f"mount -t tmpfs -o size={ROOM}M,mode=700 tmpfs {DATA}"
    )
    walk.hosts.sh(
        name, f"cat /dev/zero >{DATA}/filler 2>/dev/null; truncate -s -2M {DATA}/filler"
    )


def empty(walk: Walk, name: str) -> None:
    walk.hosts.sh(name, f"rm {DATA}/filler")
    # The archiver may be in the middle of a read.
    walk.hosts.change_disk(name, f"umount --lazy {DATA}")


def mute(walk: Walk, name: str) -> None:
    """Drop the host's packets to the other hosts. SSH to it still works."""
    walk.hosts.sh(
        name,
        "; ".join(
            f"ip route add unreachable {address(other)}"
            for other in FIVE
            if other != name
        ),
    )


def unmute(walk: Walk, name: str) -> None:
    walk.hosts.sh(
        name,
        "; ".join(
            f"ip route del unreachable {address(other)}"
            for other in FIVE
            if other != name
        ),
    )


def block_incoming(walk: Walk, name: str) -> None:
    """Drop peer connections to the host, while its outgoing ones still work."""
    others = ", ".join(address(other) for other in FIVE if other != name)
    walk.hosts.firewall(name, f"ip saddr {{ {others} }} tcp dport 2380 drop")


def allow_incoming(walk: Walk, name: str) -> None:
    walk.hosts.firewall(name, "")


FROZEN = Fault("etcd is frozen", freeze, go_on)
FAULTS = (
    Fault("power is off", power_off, power_on, silent=True),
    Fault("the cable is cut", cut, heal, silent=True),
    Fault("the others do not hear it", mute, unmute),
    Fault("the others cannot call it", block_incoming, allow_incoming, down=False),
    FROZEN,
    Fault("etcd was killed", kill, nothing, down=False),
    Fault("a disk is full", fill, empty, down=False),
)
