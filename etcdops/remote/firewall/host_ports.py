"""Ask a host which ports of the members it reaches, and what its firewall lets in."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from ipaddress import ip_network

from etcdops import host_scripts
from etcdops.config.settings import Member
from etcdops.errors import HostError
from etcdops.host_scripts import HostScript
from etcdops.remote.firewall import firewalld, ufw
from etcdops.remote.firewall.rules import Firewall, Resolved
from etcdops.remote.hosts.script_report import Report
from etcdops.remote.ssh import Host, retry_if_lost
from etcdops.remote.ssh.command_result import output_suffix

# seconds; a firewall drops packets to a port that does not answer in this time
CONNECT_TIMEOUT = 2
TIMED_OUT = 124  # the exit code of `timeout`
# What bash says if there is no connection. Anything else is in the way of it.
STATES = {
    "Connection refused": "refused",
    # refusals.between_hosts reports these names
    "Name or service not known": "unseen",
    "Temporary failure in name resolution": "unseen",
    "No address associated with hostname": "unseen",
    "No such file or directory": "unseen",  # this bash has no /dev/tcp
}

Target = tuple[str, int]  # the name of a member, and one of its ports


@dataclass(frozen=True)
class Connection:
    """The result of a connection attempt, with the system's own error message.

    ``state``: ``open``, ``refused`` (as if no process listens), ``blocked``, ``lossy``
    (large packets get lost), or ``unseen`` (the host has no program to try it with).
    ``seconds``: how long it took to connect and to get an answer, None if that is
    unknown.
    """

    state: str
    why: str = ""
    seconds: float | None = None


@dataclass(frozen=True)
class HostPorts:
    connections: Mapping[Target, Connection] = field(default_factory=dict)
    firewall: Firewall | None = None
    resolved: Resolved = field(default_factory=dict)
    networks: tuple[str, ...] = ()  # in which the addresses of its member are


def ask(host: Host, targets: Sequence[Member], *, with_firewall: bool) -> HostPorts:
    """Try the ports of ``targets``.

    A firewall that cannot be read is a ``HostError`` only without ``targets``, because
    it must not hide a closed port.
    """
    program = with_targets(host_scripts.PORTS, host.member, targets).with_variables(
        NAMES=" ".join(host.dns_names),
        WITH_FIREWALL="yes" if with_firewall else "",
    )
    output = retry_if_lost(lambda: host.run(program))
    report = Report(output.stdout)
    if "firewall_unread" in report and not targets:
        raise HostError(
            f"firewalld does not list its rules{output_suffix(output.stderr, lines=1)}",
            host=host.name,
            hint="on that host: `systemctl status firewalld`",
        )
    return HostPorts(
        parse_connections(report),
        parse_firewall(report),
        report.sets("resolved"),
        networks=tuple(
            str(ip_network(address, strict=False))
            for _, address in report.of_kind("interface")
        ),
    )


def with_targets(
    program: HostScript, member: Member, targets: Iterable[Member]
) -> HostScript:
    """``program`` for the host of ``member``, with the variables of reach.sh and
    firewall.sh."""
    lines = "\n".join(
        f"{target.name} {at.host} {at.port}"
        for target in targets
        for at in (target.client_endpoint, target.peer_endpoint)
    )
    own = " ".join(member.own_addresses)
    return program.with_variables(
        PATIENCE=CONNECT_TIMEOUT, TARGETS=lines, ADDRESSES=own
    )


def parse_firewall(report: Report) -> Firewall | None:
    return firewalld.parse(report) or ufw.parse(report)


def by_target(report: Report, kind: str) -> dict[Target, list[str]]:
    """What was reported of each member and port."""
    return {(name, int(port)): rest for name, port, *rest in report.of_kind(kind)}


def parse_connections(report: Report) -> dict[Target, Connection]:
    exchanges = by_target(report, "exchange")
    return {
        target: _connection(int(code), output, *exchanges.get(target, ()))
        for target, (code, output) in by_target(report, "reach").items()
    }


def _connection(exit_code: int, output: str, exchange: str = "") -> Connection:
    """``exchange``: the microseconds until a small request was answered, and ``lost``
    if a large one was not."""
    why = output.rpartition(": ")[2]
    if exit_code == 0:
        took, _, lost = exchange.partition(" ")
        seconds = int(took or 0) / 1e6 or None  # 0: an old bash has no such clock
        return Connection("lossy" if lost else "open", seconds=seconds)
    if exit_code == TIMED_OUT and not why:
        return Connection("blocked", f"no answer within {CONNECT_TIMEOUT} s")
    return Connection(STATES.get(why, "blocked"), why)
