"""Support for firewalld, the default firewall on RHEL, Fedora and SUSE.

Each rule is added to both the runtime and the permanent configuration. Adding it only
to the permanent one and reloading would discard other people's runtime rules.
"""

import json
import re
import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from etcdops.remote.firewall.rules import (
    ALL_PORTS,
    ANY_SOURCE,
    Allowance,
    Firewall,
    Network,
    Rule,
    RuleCommands,
    is_within,
    overlap,
    parse_ports,
    parse_source,
)
from etcdops.remote.hosts.script_report import Report

# Rich rules cannot have comments, so this priority marks the rules as ours. Because it
# is positive, the operator's deny rules take precedence.
MANAGED_RULE_PREFIX = 'rule priority="2379" '
# The zone settings that allow traffic.
ALLOWING_SETTINGS = ("services", "ports", "protocols")
TCP_PORT = r'(?<!-)port (?=[^>\n]*protocol="tcp")(?:protocol="tcp" )?port="([^"]+)"'


@dataclass(frozen=True)
class FirewallZone:
    """A firewalld zone.

    ``settings`` looks like ``{"ports": ["2379/tcp"], "target": ["default"]}``.
    """

    settings: Mapping[str, list[str]]
    rich_rules: Sequence[str]

    def __getitem__(self, setting: str) -> list[str]:
        return self.settings.get(setting, [])

    @property
    def sources(self) -> list[Network]:
        return [network for text in self["sources"] for network in parse_source(text)]

    @property
    def managed_rules(self) -> list[str]:
        return [
            rule for rule in self.rich_rules if rule.startswith(MANAGED_RULE_PREFIX)
        ]

    def without_managed_rules(self) -> FirewallZone:
        managed = self.managed_rules
        others = [rule for rule in self.rich_rules if rule not in managed]
        return replace(self, rich_rules=others)

    def bans(self, source: Network) -> bool:
        """Return whether this zone acts as a blocklist for ``source``.

        A blocklist allows nothing except through our own rules. A newly created zone
        looks the same, so a zone that has the default target and covers all of
        ``source`` is assumed to be meant for our rules instead.
        """
        unmanaged_rules = self.without_managed_rules().rich_rules
        accepts = any("accept" in rule.split() for rule in unmanaged_rules)
        if (
            accepts
            or "ACCEPT" in self["target"]
            or any(self[setting] for setting in ALLOWING_SETTINGS)
        ):
            return False
        is_new = "default" in self["target"]
        return not (is_new and is_within(source, self.sources))


Zones = Mapping[str, FirewallZone]


@dataclass(frozen=True)
class Firewalld(Firewall):
    name = "firewalld"

    running: Zones  # empty if firewalld is stopped
    permanent: Zones
    starts_at_boot: bool
    own_zones: Sequence[str]  # the zones of the member's network interfaces
    services: Mapping[str, str]  # the port and include elements, by service
    has_policies: bool  # policies or direct rules, which may allow anything

    def allowances(self, *, after_boot: bool) -> Iterator[Allowance]:
        is_on = self.starts_at_boot if after_boot else bool(self.running)
        if self.has_policies or not is_on:
            yield Allowance()
        zones = self.permanent if after_boot else self.running
        for name, zone in zones.items():
            if sources := ANY_SOURCE if name in self.own_zones else zone.sources:
                yield from (
                    Allowance(sources, ports) for ports in self._zone_ports(zone)
                )
                for rule in zone.rich_rules:
                    yield from self._rich_rule_allowances(rule, sources)

    def _zone_ports(self, zone: FirewallZone) -> Iterator[range]:
        if "ACCEPT" in zone["target"] or "tcp" in zone["protocols"]:
            yield ALL_PORTS
        for port in zone["ports"]:
            if port.endswith("/tcp"):
                yield parse_ports(port.removesuffix("/tcp"))
        for service in zone["services"]:
            yield from self._service_ports(service)

    def _service_ports(self, name: str, seen: Collection[str] = ()) -> Iterator[range]:
        text = self.services.get(name, "")
        yield from map(parse_ports, re.findall(TCP_PORT, text))
        for included in re.findall(r'include service="([^"]+)"', text):
            if included not in seen:
                yield from self._service_ports(included, {*seen, included})

    def _rich_rule_allowances(
        self, rule: str, sources: Sequence[Network]
    ) -> Iterator[Allowance]:
        if "accept" not in rule.split():
            return
        if source := re.search(r'source address="([^"]+)"', rule):
            sources = parse_source(source[1])
        if service := re.search(r'service name="([^"]+)"', rule):
            ranges = [*self._service_ports(service[1])]
        elif re.search(r' port port=| icmp-type | protocol value="(?!tcp)', rule):
            ranges = [*map(parse_ports, re.findall(TCP_PORT, rule))]
        else:
            ranges = [ALL_PORTS]
        yield from (Allowance(sources, ports) for ports in ranges)

    @property
    def _configurations(self) -> dict[str, Zones]:
        """The zones of each configuration, keyed by the command that changes it."""
        if not self.running:
            return {"firewall-offline-cmd": self.permanent}
        return {
            "firewall-cmd": self.running,
            "firewall-cmd --permanent": self.permanent,
        }

    def managed_rules(self) -> list[Rule]:
        zones = [*self.running.values(), *self.permanent.values()]
        text = "\n".join(rule for zone in zones for rule in zone.managed_rules)
        pairs = re.findall(r'source address="([^"]+)" port port="(\d+)"', text)
        return [
            Rule(parse_source(source)[0], int(port))
            for source, port in dict.fromkeys(pairs)
        ]

    def without_managed_rules(self) -> Firewalld:
        running, permanent = (
            {name: zone.without_managed_rules() for name, zone in zones.items()}
            for zones in (self.running, self.permanent)
        )
        return replace(self, running=running, permanent=permanent)

    def for_interface(self, interface: str) -> Firewalld:
        zones = self.running or self.permanent
        bound = [name for name in zones if interface in zones[name]["interfaces"]]
        return replace(self, own_zones=bound or self.own_zones)

    def commands(self, wanted: Sequence[Rule]) -> RuleCommands:
        add: list[str] = []
        remove: list[str] = []
        for program, zones in self._configurations.items():
            for name, zone in zones.items():
                current = zone.managed_rules
                needed = [
                    _rich_rule(rule)
                    for rule in wanted
                    if self._may_match_zone(name, zone, rule.source)
                    # Keep a peer rule even in a blocklist zone, because removing it
                    # would partition a running cluster.
                    or (rule.is_for_peers and _rich_rule(rule) in current)
                ]
                missing = [rule for rule in needed if rule not in current]
                old = [rule for rule in current if rule not in needed]
                add += _command(program, name, "--add-rich-rule", missing)
                remove += _command(program, name, "--remove-rich-rule", old)
        return RuleCommands(add, remove)

    def _may_match_zone(self, name: str, zone: FirewallZone, source: Network) -> bool:
        """Return whether packets from ``source`` may be handled by this zone.

        firewalld picks the zone by source address, and otherwise by interface.
        """
        has_source = overlap([source], zone.sources) and not zone.bans(source)
        return has_source or name in self.own_zones

    def command_to_open(self, port: int) -> str:
        return " && ".join(
            command
            for program in self._configurations
            for zone in self.own_zones
            for command in _command(program, zone, "--add-port", [f"{port}/tcp"])
        )


def _rich_rule(rule: Rule) -> str:
    """Format ``rule`` exactly as firewalld lists it, so the two can be compared."""
    return (
        f'{MANAGED_RULE_PREFIX}family="ipv{rule.source.version}" source'
        f' address="{rule.source}" port port="{rule.port}" protocol="tcp" accept'
    )


def _command(program: str, zone: str, flag: str, values: list[str]) -> Iterator[str]:
    """Yield a single command for all ``values``, or none if there are no values.

    The values are batched because firewall-cmd is slow to start.
    """
    if values:
        flags = " ".join(f"{flag}={shlex.quote(value)}" for value in values)
        yield f"{program} --zone={shlex.quote(zone)} {flags}"


def parse(report: Report) -> Firewalld | None:
    """Parse firewall.sh's report, or return None if firewalld is off and disabled."""
    running = _zones(report, "running")
    permanent = _zones(report, "permanent")
    if not permanent:
        return None
    zone_by_interface = {
        interface: name
        for name, zone in (running or permanent).items()
        for interface in zone["interfaces"]
    }
    default = report["default_zone"]
    interfaces = [interface for interface, _ in report.of_kind("interface")]
    # Without the ip command, the member's interfaces are unknown, so include them all.
    own_zones = {
        zone_by_interface.get(name, default)
        for name in interfaces or [*zone_by_interface, ""]
    }
    return Firewalld(
        running,
        permanent,
        starts_at_boot="firewalld_at_boot" in report,
        own_zones=sorted(own_zones),
        services=_parse_services(report.texts("firewalld")["services"]),
        has_policies="firewalld_policies" in report,
    )


def _zones(report: Report, configuration: str) -> Zones:
    if responses := report.of_kind(f"{configuration}_zone"):
        return {name: _parse_dbus_zone(response) for name, response in responses}
    return _parse_listing(report.texts("firewalld").get(configuration, ""))


def _parse_dbus_zone(response: str) -> FirewallZone:
    """Parse a zone from busctl's JSON output.

    The output looks like ``{"data": [{"ports": {"data": [["2379", "tcp"]]}, ...}]}``.
    """
    [variants] = json.loads(response)["data"]
    settings = {name: variant["data"] for name, variant in variants.items()}
    settings["target"] = [settings.get("target", "default")]
    settings["ports"] = ["/".join(port) for port in settings.get("ports", [])]
    return FirewallZone(settings, settings.get("rules_str", []))


def _parse_listing(text: str) -> Zones:
    """Parse --list-all-zones output: zone names followed by indented settings."""
    zones = {}
    for name, body in re.findall(r"(?m)^(\S+).*\n((?:[ \t].*\n)+)", text):
        settings = re.findall(r"(?m)^ +([\w-]+):(.*)", body)
        zones[name] = FirewallZone(
            {setting: words.split() for setting, words in settings},
            re.findall(r"(?m)^\s+(rule .*)", body),
        )
    return zones


def _parse_services(text: str) -> dict[str, str]:
    """Group the XML elements of the service definitions by service name.

    Each input line looks like ``/usr/lib/firewalld/services/ssh.xml:<port .../>``.
    """
    services: dict[str, str] = {}
    for name, element in re.findall(r"([^/\n]+)\.xml:(.*\n)", text):
        services[name] = services.get(name, "") + element.replace("'", '"')
    return services
