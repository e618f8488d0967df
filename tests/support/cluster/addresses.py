"""Helpers for changing a host's address or giving it a second one."""

import subprocess

from etcdops.tasks.lab.network import BRIDGE
from tests.support.cluster.members import address

FURTHER = "198.18.40.3/24 dev host0"
CHANGE = "ip address add {new}/24 dev host0; ip address del {old}/24 dev host0"


def new_address(name: str) -> str:
    """Return the address that a host has after a move."""
    return address(name).replace(".10", ".11")


def flush_arp_cache() -> None:
    """Make the control machine look up every host's address again."""
    subprocess.run(["ip", "neighbor", "flush", "dev", BRIDGE], check=True, timeout=60)
