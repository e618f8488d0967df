"""What firewalld and ufw have in common, and which rules a member needs."""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from ipaddress import IPv4Network, IPv6Network, ip_network
from typing import ClassVar

from etcdops.config.settings import Config, Member
from etcdops.config.types import HostPort, is_ip_address

Network = IPv4Network | IPv6Network
Resolved = Mapping[str, frozenset[str]]  # the addresses that a host finds for DNS names

ANY_SOURCE = (ip_network("0.0.0.0/0"), ip_network("::/0"))
ALL_PORTS = range(65536)


@dataclass(frozen=True)
class Rule:
    """A rule of etcdops: ``source`` may connect to this TCP port."""

    source: Network
    port: int
    is_for_peers: bool = field(default=False, compare=False)


@dataclass(frozen=True)
class Allowance:
    """What a rule of anybody lets in."""

    sources: Sequence[Network] = ANY_SOURCE
    ports: range = ALL_PORTS


@dataclass(frozen=True)
class RuleCommands:
    """The shell commands that add the missing rules, and that remove the old ones."""

    add: Sequence[str] = ()
    remove: Sequence[str] = ()


class Firewall(ABC):
    """The firewall of one host.

    Rules that deny are not read, and a source that is not understood counts as
    everybody. So a port may be closed although it has an opening, and only a
    connection shows that it is open.
    """

    name: ClassVar[str]

    @abstractmethod
    def allowances(self, *, after_boot: bool) -> Iterable[Allowance]:
        """What it lets in now, or after the next boot."""

    @abstractmethod
    def commands(self, wanted: Sequence[Rule]) -> RuleCommands:
        """How its rules of etcdops become the ``wanted`` ones, now and after a boot."""

    @abstractmethod
    def command_to_open(self, port: int) -> str:
        """What the operator can type to open ``port`` to everybody, for good."""

    @property
    def has_ipv6(self) -> bool:
        """Whether it takes rules for IPv6."""
        return True

    def allowed_sources(self, port: int, *, after_boot: bool = False) -> list[Network]:
        """Who may connect to ``port``."""
        return [
            source
            for allowance in self.allowances(after_boot=after_boot)
            if port in allowance.ports
            for source in allowance.sources
        ]


def overlap(networks: Iterable[Network], others: Sequence[Network]) -> bool:
    return any(network.overlaps(other) for network in networks for other in others)


def is_within(network: Network, others: Iterable[Network]) -> bool:
    return any(network[0] in other and network[-1] in other for other in others)


def parse_source(text: str) -> Sequence[Network]:
    """An address or a network. Anything else, such as an ipset, may be everybody."""
    try:
        return (ip_network(text, strict=False),)
    except ValueError:
        return ANY_SOURCE


def parse_ports(text: str) -> range:
    """2379, 2379-2380 or 2379:2380. Anything else, such as a name, may be any port."""
    match = re.fullmatch(r"(\d+)(?:[-:](\d+))?", text)
    if not match:
        return ALL_PORTS
    return range(int(match[1]), int(match[2] or match[1]) + 1)


def addresses_of(member: Member, resolved: Resolved) -> Iterator[Network]:
    """The addresses from which ``member`` may connect to the others."""
    for name in (*member.own_addresses, *(member.names or ())):
        addresses = [name] if is_ip_address(name) else resolved.get(name, ())
        yield from map(ip_network, sorted(addresses))


def wanted_rules(config: Config, name: str, resolved: Resolved) -> list[Rule]:
    """The rules on the host of the member ``name``: the other members reach all its
    ports, and the networks of ``firewall.clients`` those for clients."""
    assert config.firewall
    member = config.member(name)
    peers = [
        address
        for other in config.members
        if other.name != name
        for address in addresses_of(other, resolved)
    ]
    networks = [*map(ip_network, config.firewall.clients)]
    clients = networks + [peer for peer in peers if not overlap([peer], networks)]
    gateway = HostPort.of(config.gateway_urls[config.names.index(name)])
    rules = [Rule(peer, member.peer_endpoint.port, is_for_peers=True) for peer in peers]
    for port in (member.client_endpoint.port, gateway.port):
        rules += [Rule(client, port) for client in clients]
    return [*dict.fromkeys(rules)]


def pending_commands(
    config: Config, name: str, firewall: Firewall | None, resolved: Resolved
) -> RuleCommands:
    """What makes the firewall of the member ``name`` as config.yaml says."""
    if not (config.firewall and firewall):
        return RuleCommands()
    wanted = [
        rule
        for rule in wanted_rules(config, name, resolved)
        if rule.source.version == 4 or firewall.has_ipv6
    ]
    commands = firewall.commands(wanted)
    dns_names = (name for member in config.members for name in member.dns_names)
    if all(map(resolved.get, dns_names)):
        return commands
    # A rule that looks old may be that of a member whose name was not found.
    return RuleCommands(add=commands.add)
