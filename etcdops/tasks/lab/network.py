"""The network of systemd-nspawn: a bridge on this machine that connects the hosts,
without access to other networks.

198.18.0.0/15 is reserved for benchmarks (RFC 2544), so no real network uses it. The
IPv6 prefix is a unique local one (RFC 4193).
"""

from __future__ import annotations

import contextlib
import ipaddress
import json
import shutil
from pathlib import Path
from typing import Any

from etcdops.errors import OpsError, Refused
from etcdops.tasks.lab.process import ENVIRONMENT, run

BRIDGE = "etcdops0"
IPV4 = "198.18.40"
IPV6 = "fd00:e7cd:40:"
NETWORKS = (f"{IPV4}.0/24", f"{IPV6}:/64")
MAX_HOSTS = 99  # addresses end in .101 to .199
# a higher metric than that of the bridge's route, which is used while the bridge is up
_FALLBACK_METRIC = "4096"


def address(number: int) -> str:
    """The IPv4 address of the host with this number, from 1."""
    return f"{IPV4}.{100 + number}"


def address6(number: int) -> str:
    """The IPv6 address of the host with this number."""
    return f"{IPV6}:{100 + number}"


def has_ipv6() -> bool:
    """Whether IPv6 is on in this machine's kernel."""
    return _kernel_setting("ipv6/conf/all/disable_ipv6") == "0"


def _kernel_setting(name: str) -> str:
    """A setting of this machine's network, '' if its kernel does not have it."""
    path = Path("/proc/sys/net", name)
    return path.read_text().strip() if path.exists() else ""


def _ip(command: str) -> str:
    """The output of `ip`."""
    return run(["ip", *command.split()])


def up() -> None:
    """Make the bridge, if it is missing.

    ``Refused`` if another interface uses addresses of the lab.
    """
    interfaces = _interfaces()
    for name, interface in interfaces.items():
        if name != BRIDGE and (overlap := overlapping_network(interface)):
            raise Refused(
                f"the interface {name} of this machine uses {overlap}, which includes"
                " addresses of the lab",
                hint=(
                    "give it another network, or take it down; ip address show dev"
                    f" {name}"
                ),
                kind="network-taken",
            )
    # This comes first, and is never removed: packets for a host that is down must not
    # leave by the default route.
    for network in NETWORKS if has_ipv6() else NETWORKS[:1]:
        _ip(f"route replace unreachable {network} metric {_FALLBACK_METRIC}")
    if BRIDGE not in interfaces:
        _ip(f"link add {BRIDGE} type bridge")
    _ip(f"address replace {IPV4}.1/24 dev {BRIDGE}")
    if has_ipv6():
        _ip(f"address replace {IPV6}:1/64 dev {BRIDGE} nodad")
    _ip(f"link set {BRIDGE} up")
    for rule in _firewall_commands():
        try:
            run([*rule, "-C", *_FORWARD])
        except OpsError:
            run([*rule, "-I", *_FORWARD])


def down() -> None:
    """Remove the bridge, unless hosts of another lab use it.

    The unreachable routes stay.
    """
    if cables():
        return
    for rule in _firewall_commands():
        with contextlib.suppress(OpsError):  # there is none
            run([*rule, "-D", *_FORWARD])
    if BRIDGE in _interfaces():
        _ip(f"link delete {BRIDGE}")


def cables() -> dict[str, bool]:
    """Whether the cable of each host to the bridge is plugged in. A host that is off
    has none."""
    prefix = "vb-"  # as systemd-nspawn calls its end at the bridge
    return {
        name.removeprefix(prefix): "UP" in interface["flags"]
        for name, interface in _interfaces().items()
        if interface.get("master") == BRIDGE and name.startswith(prefix)
    }


def set_cable(name: str, *, plugged: bool) -> None:
    """Connect the host ``name`` to the network, or disconnect it.

    It goes on running.
    """
    _ip(f"link set vb-{name} {'up' if plugged else 'down'}")


def _interfaces() -> dict[str, dict[str, Any]]:
    """What `ip` says of each interface of this machine, by its name."""
    interfaces = json.loads(_ip("-json address show"))
    return {interface["ifname"]: interface for interface in interfaces}


def overlapping_network(interface: dict[str, Any]) -> str:
    """The network of an interface that overlaps with those of the lab, '' if there is
    none."""
    lab_networks = [*map(ipaddress.ip_network, NETWORKS)]
    for entry in interface["addr_info"]:
        address = f"{entry['local']}/{entry['prefixlen']}"
        network = ipaddress.ip_interface(address).network
        if any(map(network.overlaps, lab_networks)):
            return str(network)
    return ""


# Docker sets the policy of FORWARD to DROP. With br_netfilter, that also holds between
# two hosts on one bridge: they would answer this machine, but not each other.
_FORWARD = ("FORWARD", "-i", BRIDGE, "-o", BRIDGE, "-j", "ACCEPT")


def _firewall_commands() -> list[list[str]]:
    return [
        [program, "-w"]
        for program in ("iptables", "ip6tables")
        if _kernel_setting(f"bridge/bridge-nf-call-{program}") == "1"
        and shutil.which(program, path=ENVIRONMENT["PATH"])
    ]
