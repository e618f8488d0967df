"""Which other hosts are connected to the client ports of the members."""

from __future__ import annotations

import ipaddress
import re

from etcdops import host_scripts
from etcdops.remote.hosts.probe import Probe
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.ssh import Fleet, Host


def read(fleet: Fleet) -> set[str]:
    """Their addresses, on all hosts together. The members are among them."""
    return set().union(*fleet.all(query_host).values())


def describe(fleet: Fleet) -> str:
    """Who is connected, for a warning. A program that uses the member on its own host
    looks like etcd's own gateway, and is left out."""
    answers = fleet.try_all(query_host)
    addresses = sorted(set().union(*answers.values()))
    unreachable_note = (
        f" (not seen: {', '.join(answers.errors)})" if answers.errors else ""
    )
    return f"connected now from other hosts: {', '.join(addresses) or 'none'}{unreachable_note}"


def query_host(host: Host) -> set[str]:
    return parse(Report(host.run(host_scripts.CONNECTIONS).stdout))


def parse(report: Report) -> set[str]:
    """The addresses that connections.sh reports, without the host's own."""
    connections = report.of_kind("connection")
    return {_address(remote) for local, remote in connections if local != remote}


CONNECTED = Probe(parse, host_scripts.CONNECTIONS)


def _address(text: str) -> str:
    """Decode an address of /proc/net/tcp: words of four bytes, little-endian on amd64
    and arm64."""
    words = [bytes.fromhex(word)[::-1] for word in re.findall(".{8}", text)]
    address = ipaddress.ip_address(b"".join(words))
    return str(getattr(address, "ipv4_mapped", None) or address)
