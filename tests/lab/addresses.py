"""Hosts that get another address, or one more."""

from __future__ import annotations

from tests.lab.members import address

FURTHER = "198.18.40.3/24 dev host0"
CHANGE = "ip address add {new}/24 dev host0; ip address del {old}/24 dev host0"


def new_address(name: str) -> str:
    """Where a host is after a move."""
    return address(name).replace(".10", ".11")
