"""ufw, the firewall of Ubuntu. Each of its rules is both running and permanent."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from etcdops.remote.firewall.rules import (
    EVERYBODY,
    Firewall,
    Opening,
    Rule,
    RuleCommands,
    parse_ports,
    parse_source,
)
from etcdops.remote.hosts.script_report import Report

COMMENT = "etcdops"  # marks our rules
# In /etc/ufw/user.rules:
# ### tuple ### allow tcp 2380 0.0.0.0/0 any 10.0.0.12 in comment=657463646f7073
ACCEPTING = re.compile(
    r"(?m)^### tuple ### (?:allow|limit)\S* (?:tcp|any) (\S+) \S+ \S+ (\S+) (?:.* )?in"
)
LIKE_OURS = re.compile(
    r"(?m)^### tuple ### [\w-]+ tcp (\d+) \S+/0 any (\S+) in(?: comment=(\w+))?$"
)
# In before.rules and after.rules, which have the words of iptables
BY_HAND = re.compile(r"(?m)^-A (?=.*-j ACCEPT)(?!.*-p (?:udp|icmp))(.*)")


@dataclass(frozen=True)
class Ufw(Firewall):
    name = "ufw"

    text: str  # of its files

    @property
    def has_ipv6(self) -> bool:
        return not re.search(r"(?mi)^IPV6=\W?no", self.text)

    def openings(self, *, after_boot: bool) -> Iterator[Opening]:
        if re.search(r"(?m)^DEFAULT_INPUT_POLICY=\W?ACCEPT", self.text):
            yield Opening()
        for ports, source in ACCEPTING.findall(self.text):
            for part in ports.split(","):
                yield Opening(parse_source(source), parse_ports(part))
        for rule in BY_HAND.findall(self.text):
            if named := re.search(r"--dports? (\S+)", rule):
                for part in named[1].split(","):
                    yield Opening(EVERYBODY, parse_ports(part))
            elif re.search(r" -s | -i (?!lo )", rule):
                yield Opening()

    def commands(self, wanted: Sequence[Rule]) -> RuleCommands:
        comments = {
            Rule(parse_source(source)[0], int(port)): comment
            for port, source, comment in LIKE_OURS.findall(self.text)
        }
        ours = [rule for rule in comments if comments[rule] == COMMENT.encode().hex()]
        # ufw would overwrite the operator's rule for the same source and port
        missing = [rule for rule in wanted if rule not in comments]
        old = [rule for rule in ours if rule not in wanted]
        return RuleCommands(
            add=[f"ufw {_words(rule)} comment {COMMENT}" for rule in missing],
            remove=[f"ufw delete {_words(rule)}" for rule in old],
        )

    def command_to_open(self, port: int) -> str:
        return f"ufw allow {port}/tcp"


def _words(rule: Rule) -> str:
    return f"allow proto tcp from {rule.source} to any port {rule.port}"


def parse(report: Report) -> Ufw | None:
    """What firewall.sh reports; None unless ufw is enabled."""
    texts = report.texts("ufw")
    return Ufw("".join(texts.values())) if texts else None
