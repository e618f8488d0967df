"""The network for systemd-nspawn hosts: an isolated bridge on the control machine.

The IPv4 subnet is part of 198.18.0.0/15, which is reserved for benchmarking (RFC 2544)
and unlikely to be in use. The IPv6 prefix is a unique local address range (RFC 4193).
"""

import ipaddress
import json
import shutil
from pathlib import Path
from typing import Any

from etcdops import local_files
from etcdops.errors import OpsError, Refused
from etcdops.tasks.lab.process import ENVIRONMENT, run
from etcdops.tolerated import report_tolerated, tolerate

BRIDGE = "etcdops0"
# By default, a bridge takes the lowest MAC address of its ports. Stopping a host could
# then cut the others off from this machine until their ARP entries expire.
BRIDGE_MAC = "02:e7:cd:00:40:01"
IPV4 = "198.18.40"
IPV6 = "fd00:e7cd:40:"
NETWORKS = (f"{IPV4}.0/24", f"{IPV6}:/64")
MAX_HOSTS = 99  # addresses end in .101 to .199
# Higher than the metric of the bridge's route, which therefore wins while it exists.
_FALLBACK_METRIC = "4096"


def address(number: int) -> str:
    """Return the IPv4 address of host ``number``, counting from 1."""
    return f"{IPV4}.{100 + number}"


def address6(number: int) -> str:
    """Return the IPv6 address of host ``number``, counting from 1."""
    return f"{IPV6}:{100 + number}"


def has_ipv6() -> bool:
    """Return whether IPv6 is enabled in this machine's kernel."""
    return _kernel_setting("ipv6/conf/all/disable_ipv6") == "0"


def _kernel_setting(name: str) -> str:
    """Return a network sysctl value, or '' if the kernel does not have it."""
    path = Path("/proc/sys/net", name)
    return path.read_text().strip() if local_files.exists(path) else ""


def _ip(command: str) -> str:
    return run(["ip", *command.split()])


def up() -> None:
    """Create and configure the bridge, if necessary.

    Raise ``Refused`` if another interface's network overlaps with the lab's.
    """
    interfaces = _interfaces()
    for name, interface in interfaces.items():
        if name != BRIDGE and (overlap := overlapping_network(interface)):
            raise Refused(
                f"the interface {name} on this machine uses {overlap}, which overlaps"
                " with the lab's network",
                hint=(
                    "move it to a different network, or take it down; ip address show"
                    f" dev {name}"
                ),
                kind="network-taken",
            )
    # Add the unreachable routes first and never remove them, so that packets for lab
    # addresses cannot leave through the default route while the bridge is down.
    for network in NETWORKS if has_ipv6() else NETWORKS[:1]:
        _ip(f"route replace unreachable {network} metric {_FALLBACK_METRIC}")
    if BRIDGE not in interfaces:
        _ip(f"link add {BRIDGE} address {BRIDGE_MAC} type bridge")
    _ip(f"address replace {IPV4}.1/24 dev {BRIDGE}")
    if has_ipv6():
        _ip(f"address replace {IPV6}:1/64 dev {BRIDGE} nodad")
    _ip(f"link set {BRIDGE} up")
    for rule in _firewall_commands():
        try:
            run([*rule, "-C", *_FORWARD])
        except OpsError as error:  # the rule does not exist yet
            report_tolerated(error)
            run([*rule, "-I", *_FORWARD])


def down() -> None:
    """Remove the bridge, unless another lab's hosts are using it.

    The unreachable routes are kept.
    """
    if cables():
        return
    for rule in _firewall_commands():
        with tolerate(OpsError):  # the rule does not exist
            run([*rule, "-D", *_FORWARD])
    if BRIDGE in _interfaces():
        _ip(f"link delete {BRIDGE}")


def cables() -> dict[str, bool]:
    """Return whether each running host's link to the bridge is up, by host name."""
    prefix = "vb-"  # systemd-nspawn's prefix for the bridge end of a veth pair
    return {
        name.removeprefix(prefix): "UP" in interface["flags"]
        for name, interface in _interfaces().items()
        if interface.get("master") == BRIDGE and name.startswith(prefix)
    }


def set_cable(name: str, *, plugged: bool) -> None:
    """Connect the running host ``name`` to the network, or disconnect it."""
    _ip(f"link set vb-{name} {'up' if plugged else 'down'}")


def _interfaces() -> dict[str, dict[str, Any]]:
    """Return the ``ip address`` details of this machine's interfaces, by name."""
    interfaces = json.loads(_ip("-json address show"))
    return {interface["ifname"]: interface for interface in interfaces}


def overlapping_network(interface: dict[str, Any]) -> str:
    """Return the interface's network that overlaps with the lab's, or '' if none."""
    lab_networks = [*map(ipaddress.ip_network, NETWORKS)]
    for entry in interface["addr_info"]:
        address = f"{entry['local']}/{entry['prefixlen']}"
        network = ipaddress.ip_interface(address).network
        if any(map(network.overlaps, lab_networks)):
            return str(network)
    return ""


# Docker sets the FORWARD policy to DROP. With br_netfilter, that also applies to
# traffic within a bridge, so the hosts could reach this machine but not each other.
_FORWARD = ("FORWARD", "-i", BRIDGE, "-o", BRIDGE, "-j", "ACCEPT")


def _firewall_commands() -> list[list[str]]:
    return [
        [program, "-w"]
        for program in ("iptables", "ip6tables")
        if _kernel_setting(f"bridge/bridge-nf-call-{program}") == "1"
        and shutil.which(program, path=ENVIRONMENT["PATH"])
    ]
