"""Builders for sample firewalld reports, as printed by firewall.sh."""

import base64

from etcdops.config.settings import Config, FirewallSection
from etcdops.remote.firewall.host_ports import parse_firewall
from etcdops.remote.firewall.rules import Firewall
from etcdops.remote.hosts.script_report import Report

SERVICES = """\
/usr/lib/firewalld/services/ssh.xml:<port protocol="tcp" port="22"/>
/usr/lib/firewalld/services/etcd-server.xml:<port port="2380" protocol="tcp"/>
/usr/lib/firewalld/services/kube-control-plane.xml:<include service="etcd-server" />
"""


def zone(*rules: str, name: str = "public", **settings: str) -> str:
    settings = {"target": "default", "services": "ssh", **settings}
    lines = [f"  {key}: {value}" for key, value in settings.items()]
    rich = [f"\t{rule}" for rule in rules]
    return "\n".join([f"{name} (active)", *lines, "  rich rules: ", *rich, "\n"])


def rich_rule(source: str, port: int) -> str:
    return (
        f'rule priority="2379" family="ipv4" source address="{source}"'
        f' port port="{port}" protocol="tcp" accept'
    )


def firewalld(running: str, permanent: str = "") -> Firewall:
    texts = {
        "running": running,
        "permanent": permanent or running,
        "services": SERVICES,
    }
    lines = [
        "firewalld_at_boot\tyes",
        "default_zone\tpublic",
        "interface\teth0\t192.0.2.11/24",
    ]
    for name, text in texts.items():
        lines.append(f"firewalld\t{name}\t{base64.b64encode(text.encode()).decode()}")
    firewall = parse_firewall(Report("\n".join(lines)))
    assert firewall
    return firewall


def keeping(config: Config, *clients: str) -> Config:
    """Return ``config`` with a ``firewall`` section that allows ``clients``."""
    return config.model_copy(update={"firewall": FirewallSection(clients=[*clients])})
