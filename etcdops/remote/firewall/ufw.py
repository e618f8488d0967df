"""Support for ufw, the default firewall on Ubuntu.

Every ufw rule takes effect immediately and is also permanent.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from etcdops.remote.firewall.rules import (
    ANY_SOURCE,
    Allowance,
    Firewall,
    Rule,
    RuleCommands,
    parse_ports,
    parse_source,
)
from etcdops.remote.hosts.script_report import Report

COMMENT = "etcdops"  # marks our rules
HEX_COMMENT = COMMENT.encode().hex()
# In /etc/ufw/user.rules:
# ### tuple ### allow tcp 2380 0.0.0.0/0 any 10.0.0.12 in comment=657463646f7073
ALLOW_RULE = re.compile(
    r"(?m)^### tuple ### (?:allow|limit)\S* (?:tcp|any) (\S+) \S+ \S+ (\S+) (?:.* )?in"
)
SIMPLE_TCP_RULE = re.compile(
    r"(?m)^### tuple ### [\w-]+ tcp (\d+) \S+/0 any (\S+) in(?: comment=(\w+))?$"
)
# Matches rules in before.rules and after.rules, which use iptables syntax.
RAW_IPTABLES_RULE = re.compile(r"(?m)^-A (?=.*-j ACCEPT)(?!.*-p (?:udp|icmp))(.*)")


@dataclass(frozen=True)
class Ufw(Firewall):
    name = "ufw"

    text: str  # the concatenated configuration files
    interfaces: Sequence[str] = ()  # those with the member's addresses, if known

    @property
    def has_ipv6(self) -> bool:
        return not re.search(r"(?mi)^IPV6=\W?no", self.text)

    def allowances(self, *, after_boot: bool) -> Iterator[Allowance]:
        if re.search(r"(?m)^DEFAULT_INPUT_POLICY=\W?ACCEPT", self.text):
            yield Allowance()
        for ports, source in ALLOW_RULE.findall(self.text):
            for part in ports.split(","):
                yield Allowance(parse_source(source), parse_ports(part))
        for rule in RAW_IPTABLES_RULE.findall(self.text):
            if named := re.search(r"--dports? (\S+)", rule):
                for part in named[1].split(","):
                    yield Allowance(ANY_SOURCE, parse_ports(part))
            elif re.search(r" -s | -i (?!lo )", rule):
                yield Allowance()

    def _comments(self) -> dict[Rule, str]:
        return {
            Rule(parse_source(source)[0], int(port)): comment
            for port, source, comment in SIMPLE_TCP_RULE.findall(self.text)
        }

    def managed_rules(self) -> list[Rule]:
        return [rule for rule, text in self._comments().items() if text == HEX_COMMENT]

    def without_managed_rules(self) -> Ufw:
        """Also omit the rules for other interfaces, such as one that opens a VPN."""
        lines = [
            line
            for line in self.text.splitlines()
            if not line.endswith(f" comment={HEX_COMMENT}")
            and not self._is_for_other_interface(line)
        ]
        return Ufw("\n".join(lines))

    def for_interface(self, interface: str) -> Ufw:
        return Ufw(self.text, [interface])

    def _is_for_other_interface(self, line: str) -> bool:
        named = re.search(r" in_([^\s+]+)(?: |$)", line)  # "+" is a wildcard
        return bool(named and self.interfaces and named[1] not in self.interfaces)

    def commands(self, wanted: Sequence[Rule]) -> RuleCommands:
        existing = self._comments()
        # Skip rules that the operator already has, because ufw would overwrite them.
        missing = [rule for rule in wanted if rule not in existing]
        old = [rule for rule in self.managed_rules() if rule not in wanted]
        return RuleCommands(
            add=[f"ufw {_rule_spec(rule)} comment {COMMENT}" for rule in missing],
            remove=[f"ufw delete {_rule_spec(rule)}" for rule in old],
        )

    def command_to_open(self, port: int) -> str:
        return f"ufw allow {port}/tcp"


def _rule_spec(rule: Rule) -> str:
    return f"allow proto tcp from {rule.source} to any port {rule.port}"


def parse(report: Report) -> Ufw | None:
    """Parse firewall.sh's report, or return None if ufw is not enabled."""
    texts = report.texts("ufw")
    interfaces = [interface for interface, _ in report.of_kind("interface")]
    return Ufw("".join(texts.values()), interfaces) if texts else None
