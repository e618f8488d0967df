"""Find the remote addresses that are connected to the members' client ports."""

import ipaddress
import re
from collections.abc import Container
from typing import NamedTuple

from etcdops import host_scripts
from etcdops.remote.hosts.probe import Probe
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.ssh import Fleet, Host

# A socket that listens on all addresses shows IPv4 clients with this prefix.
IPV4_MAPPED = "0000000000000000FFFF0000"


def read(fleet: Fleet) -> set[str]:
    """Return the addresses connected to any host, including those of other members."""
    return set().union(*fleet.all(query_host).values())


def describe(fleet: Fleet) -> str:
    """Return a summary of the connected addresses, for use in a warning.

    A client that runs on the member's own host is omitted, because it cannot be
    distinguished from etcd's own gRPC gateway.
    """
    answers = fleet.try_all(query_host)
    addresses = sorted(set().union(*answers.values()))
    unreachable_note = (
        f" (could not check: {', '.join(answers.errors)})" if answers.errors else ""
    )
    return (
        "connected now from other hosts:"
        f" {', '.join(addresses) or 'none'}{unreachable_note}"
    )


def query_host(host: Host) -> set[str]:
    return parse(Report(host.run(host_scripts.CONNECTIONS).stdout))


def parse(report: Report) -> set[str]:
    """Return the addresses that connections.sh reports, except the host's own."""
    connections = report.of_kind("connection")
    return {decode_address(remote) for local, remote in connections if local != remote}


CONNECTED = Probe(parse, host_scripts.CONNECTIONS)


class Socket(NamedTuple):
    """An established TCP connection, with the host's own address and port."""

    local: str
    port: int
    remote: str


def parse_sockets(report: Report, inodes: Container[str] | None = None) -> list[Socket]:
    """Return the connections that access.sh reports, once for each remote address.

    Those that come from etcd's own gateway or from our timers are omitted.
    ``inodes`` limits the result to those sockets.
    """
    rows = report.of_kind("socket")
    own_inodes = {inode for (inode,) in report.of_kind("own")}
    own_ends = {local for local, _, inode in rows if inode in own_inodes}
    distinct = dict.fromkeys(
        (*local.split(":"), remote.partition(":")[0])
        for local, remote, inode in rows
        if remote.removeprefix(IPV4_MAPPED) not in own_ends
        and (inodes is None or inode in inodes)
    )
    return [
        Socket(decode_address(address), int(port, 16), decode_address(remote))
        for address, port, remote in distinct
    ]


def decode_address(text: str) -> str:
    """Decode a hexadecimal address from /proc/net/tcp.

    It consists of four-byte words, which are little-endian on amd64 and arm64.
    """
    words = [bytes.fromhex(word)[::-1] for word in re.findall(".{8}", text)]
    address = ipaddress.ip_address(b"".join(words))
    return str(getattr(address, "ipv4_mapped", None) or address)
