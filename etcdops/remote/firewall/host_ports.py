"""Query a host for the member ports it can reach and for its firewall rules."""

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

# In seconds. If a port does not respond in time, assume that a firewall drops packets.
CONNECT_TIMEOUT = 2
TIMED_OUT = 124  # the exit code of `timeout`
# The connection state for each of bash's error messages. Any other error means that the
# connection is blocked.
STATES = {
    "Connection refused": "refused",
    # DNS failures are reported by preflight.cross_host.
    "Name or service not known": "unseen",
    "Temporary failure in name resolution": "unseen",
    "No address associated with hostname": "unseen",
    "No such file or directory": "unseen",  # this bash has no /dev/tcp
}

Target = tuple[str, int]  # a member name and one of its ports


@dataclass(frozen=True)
class Connection:
    """The result of a connection attempt.

    Attributes:
        state: "open", "refused" (as if nothing were listening), "blocked", "lossy"
            (large packets are dropped), or "unseen" (the host could not test it).
        why: The error message, usually from the operating system.
        seconds: The time to connect and get a response, or None if unknown.
    """

    state: str
    why: str = ""
    seconds: float | None = None


@dataclass(frozen=True)
class HostPorts:
    connections: Mapping[Target, Connection] = field(default_factory=dict)
    firewall: Firewall | None = None
    resolved: Resolved = field(default_factory=dict)
    networks: tuple[str, ...] = ()  # the subnets of the member's addresses


def ask(host: Host, targets: Sequence[Member], *, with_firewall: bool) -> HostPorts:
    """Have ``host`` connect to the ports of ``targets``, and return the results.

    An unreadable firewall raises ``HostError`` only if there are no ``targets``, so
    that the error cannot hide a closed port.
    """
    program = with_targets(host_scripts.PORTS, host.member, targets).with_variables(
        NAMES=" ".join(host.dns_names),
        WITH_FIREWALL="yes" if with_firewall else "",
    )
    output = retry_if_lost(lambda: host.run(program))
    report = Report(output.stdout)
    if "firewall_unread" in report and not targets:
        raise HostError(
            f"could not list firewalld's rules{output_suffix(output.stderr, lines=1)}",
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
    """Add the variables for reach.sh and firewall.sh on the host of ``member``."""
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
    """Return the remaining fields of each ``kind`` line, by member and port."""
    return {(name, int(port)): rest for name, port, *rest in report.of_kind(kind)}


def parse_connections(report: Report) -> dict[Target, Connection]:
    exchanges = by_target(report, "exchange")
    return {
        target: _connection(int(code), output, *exchanges.get(target, ()))
        for target, (code, output) in by_target(report, "reach").items()
    }


def _connection(exit_code: int, output: str, exchange: str = "") -> Connection:
    """Interpret the result of one connection attempt.

    ``exchange`` is the response time of a small request in microseconds, followed by
    "lost" if a large request got no response.
    """
    why = output.rpartition(": ")[2]
    if exit_code == 0:
        took, _, lost = exchange.partition(" ")
        seconds = int(took or 0) / 1e6 or None  # 0 if bash is too old to measure it
        return Connection("lossy" if lost else "open", seconds=seconds)
    if exit_code == TIMED_OUT and not why:
        return Connection("blocked", f"no response within {CONNECT_TIMEOUT} s")
    return Connection(STATES.get(why, "blocked"), why)
