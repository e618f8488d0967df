"""The interface to firewalld and ufw, and the rules that a member needs."""

import re
from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from ipaddress import IPv4Network, IPv6Network, ip_network
from typing import ClassVar

from etcdops.config.settings import Config, Member
from etcdops.config.types import HostPort, is_ip_address

Network = IPv4Network | IPv6Network
Resolved = Mapping[str, frozenset[str]]  # addresses by DNS name, as one host sees them

ANY_SOURCE = (ip_network("0.0.0.0/0"), ip_network("::/0"))
ALL_PORTS = range(65536)


@dataclass(frozen=True)
class Rule:
    """A rule managed by etcdops that lets ``source`` connect to a TCP port."""

    source: Network
    port: int
    is_for_peers: bool = field(default=False, compare=False)

    def admits(self, client: Network, port: int) -> bool:
        return port == self.port and is_within(client, [self.source])


@dataclass(frozen=True)
class Allowance:
    """The traffic that an existing rule allows, whoever created the rule."""

    sources: Sequence[Network] = ANY_SOURCE
    ports: range = ALL_PORTS


@dataclass(frozen=True)
class RuleCommands:
    """The shell commands that add missing rules and remove obsolete ones."""

    add: Sequence[str] = ()
    remove: Sequence[str] = ()


class Firewall(ABC):
    """The firewall of one host.

    Deny rules are ignored, and a source that cannot be parsed is treated as matching
    any address. A port that appears to be allowed may therefore still be closed; only a
    successful connection shows that it is open.
    """

    name: ClassVar[str]

    @abstractmethod
    def allowances(self, *, after_boot: bool) -> Iterable[Allowance]:
        """Return the traffic that is allowed now, or after the next boot."""

    @abstractmethod
    def commands(self, wanted: Sequence[Rule]) -> RuleCommands:
        """Return the commands that make our rules match ``wanted``, persistently."""

    @abstractmethod
    def managed_rules(self) -> list[Rule]:
        """Return the rules that etcdops has added."""

    @abstractmethod
    def without_managed_rules(self) -> Firewall:
        """Return this firewall with only the operator's own rules."""

    @abstractmethod
    def for_interface(self, interface: str) -> Firewall:
        """Return this firewall as if ``interface`` had the member's address."""

    @abstractmethod
    def command_to_open(self, port: int) -> str:
        """Return a command for the operator that permanently opens ``port`` to all."""

    @property
    def has_ipv6(self) -> bool:
        """Whether the firewall accepts IPv6 rules."""
        return True

    def allowed_sources(self, port: int, *, after_boot: bool = False) -> list[Network]:
        """Return the networks that may connect to ``port``."""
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
    """Parse an address or network; anything else, such as an ipset, matches all."""
    try:
        return (ip_network(text, strict=False),)
    except ValueError:
        return ANY_SOURCE


def parse_ports(text: str) -> range:
    """Parse a port or a port range, such as 2379, 2379-2380 or 2379:2380.

    Anything else, such as a service name, is treated as all ports.
    """
    match = re.fullmatch(r"(\d+)(?:[-:](\d+))?", text)
    if not match:
        return ALL_PORTS
    return range(int(match[1]), int(match[2] or match[1]) + 1)


def addresses_of(member: Member, resolved: Resolved) -> Iterator[Network]:
    """Yield the addresses from which ``member`` may connect to the others."""
    for name in (*member.own_addresses, *(member.names or ())):
        addresses = [name] if is_ip_address(name) else resolved.get(name, ())
        yield from map(ip_network, sorted(addresses))


def client_ports(config: Config, name: str) -> tuple[int, int]:
    """Return a member's client port and gateway port, which are usually the same."""
    gateway = HostPort.of(config.gateway_urls[config.names.index(name)])
    return config.member(name).client_endpoint.port, gateway.port


def wanted_rules(config: Config, name: str, resolved: Resolved) -> list[Rule]:
    """Return the rules that the host of the member ``name`` needs.

    The other members may reach its peer, client and gateway ports. The networks in
    ``firewall.clients`` may reach its client and gateway ports.
    """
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
    rules = [Rule(peer, member.peer_endpoint.port, is_for_peers=True) for peer in peers]
    for port in client_ports(config, name):
        rules += [Rule(client, port) for client in clients]
    return [*dict.fromkeys(rules)]


def pending_commands(
    config: Config,
    name: str,
    firewall: Firewall | None,
    resolved: Resolved,
    keep: Iterable[Rule] = (),
) -> RuleCommands:
    """Return the commands that bring a member's firewall in line with config.yaml.

    The rules in ``keep`` count as wanted.
    """
    if not (config.firewall and firewall):
        return RuleCommands()
    wanted = [
        rule
        for rule in (*wanted_rules(config, name, resolved), *keep)
        if rule.source.version == 4 or firewall.has_ipv6
    ]
    commands = firewall.commands(wanted)
    dns_names = (name for member in config.members for name in member.dns_names)
    if all(map(resolved.get, dns_names)):
        return commands
    # A rule that looks obsolete may belong to a member whose name did not resolve.
    return RuleCommands(add=commands.add)
