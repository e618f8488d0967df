"""Which other hosts are connected to the client ports of the members."""

from __future__ import annotations

import ipaddress
import re

from etcdops.ssh import Fleet, Host

# The local and the remote address of each established connection to the port $1
SCRIPT = r"""
port=$(printf %04X "$1")
sed -n "s/^ *[0-9]*: \([0-9A-F]*\):$port \([0-9A-F]*\):[0-9A-F]* 01 .*/\1 \2/p" \
    /proc/net/tcp /proc/net/tcp6 2>/dev/null || :
"""


def read(fleet: Fleet) -> set[str]:
    """Their addresses, on all hosts together. The members are among them."""
    return set().union(*fleet.all(_ask).values())


def _ask(host: Host) -> set[str]:
    return parse(host.run(SCRIPT, str(host.member.for_clients.port)).stdout)


def parse(text: str) -> set[str]:
    """The addresses in the output of ``SCRIPT``, without the host's own."""
    connections = map(str.split, text.splitlines())
    return {_address(there) for here, there in connections if here != there}


def _address(text: str) -> str:
    """Decode an address of /proc/net/tcp: words of four bytes, little-endian on amd64
    and arm64."""
    words = [bytes.fromhex(word)[::-1] for word in re.findall(".{8}", text)]
    address = ipaddress.ip_address(b"".join(words))
    return str(getattr(address, "ipv4_mapped", None) or address)
