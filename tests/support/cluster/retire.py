"""Follow the manual to retire a member, on hosts where another service wants etcd."""

from collections.abc import Sequence

from tests.support.hosts import NAMES, Hosts
from tests.support.procedures import code_blocks

WANTS_ETCD = """[Unit]
Wants={unit}
[Service]
ExecStart=/bin/sleep 900
Restart=on-failure
[Install]
WantedBy=multi-user.target"""


def add_service_that_wants_etcd(
    hosts: Hosts, unit: str = "etcd.service", names: Sequence[str] = NAMES
) -> None:
    """Enable a service that starts ``unit`` at every boot, even if that is disabled."""
    for name in names:
        path = "/etc/systemd/system/test-wants-etcd.service"
        hosts.put(name, path, WANTS_ETCD.format(unit=unit), 0o644)
    hosts.each("systemctl enable --quiet test-wants-etcd", names)


def retire(
    hosts: Hosts, *names: str, unit: str = "etcd", frees_host: bool = False
) -> None:
    """Run the first part of the procedure, or with ``frees_host``, both parts."""
    stop, free = code_blocks("members.md", "Retire an old member")
    stop = stop.replace("etcd.service", f"{unit.removesuffix('.service')}.service")
    hosts.each(f"set -e\n{stop}{free * frees_host}", names)


def stays_down_after_a_reboot(hosts: Hosts, name: str) -> None:
    hosts.lab.off(name)
    hosts.lab.on(name)
    is_up = "systemctl is-active test-wants-etcd; true"
    hosts.eventually(lambda: hosts.sh(name, is_up) == "active")
    assert hosts.sh(name, "pidof etcd; systemctl list-jobs --no-legend 'etcd*'") == ""
