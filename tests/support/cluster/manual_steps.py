"""Follow a section of the manual on a hand-built cluster, and check the result."""

import re

from tests.support.hosts import NAMES, ROOT, Hosts
from tests.support.scenarios.installations import Installation


class Commands(list[str]):
    """The code spans of a section, in order."""

    def starting(self, start: str) -> str:
        (command,) = (command for command in self if command.startswith(start))
        return command


def commands_in(link: str) -> Commands:
    """Return the code spans of a section, such as docs/adopt.md#special-cases."""
    page, _, anchor = link.partition("#")
    heading = rf"(?im)^#+ {anchor.replace('-', '.')}\n"
    _, rest = re.split(heading, (ROOT / page).read_text())
    return Commands(re.findall("`([^`]+)`", rest.partition("\n#")[0]))


def wait_until_healthy(
    hosts: Hosts, kind: Installation, check: str = "etcdctl endpoint health"
) -> None:
    for name in NAMES:
        script = f"{check.replace('etcdctl', kind.etcdctl(name))} && echo healthy"
        hosts.eventually(lambda: hosts.sh(name, script, check=False))  # noqa: B023


def survives_restarts(hosts: Hosts, kind: Installation) -> None:
    """Restart every member and reboot a host, then check each member as a client."""
    for name in NAMES:
        wait_until_healthy(hosts, kind)
        hosts.sh(name, f"systemctl restart {kind.unit_name}")
    wait_until_healthy(hosts, kind)
    hosts.lab.off(NAMES[0])
    hosts.lab.on(NAMES[0])
    wait_until_healthy(hosts, kind)
    for name in NAMES:
        hosts.sh(name, f"{kind.etcdctl(name)} put /from/{name} 1")
    for name in NAMES:
        keys = hosts.sh(name, f"{kind.etcdctl(name)} get --prefix --keys-only /")
        assert keys.split() == ["/before", *(f"/from/{other}" for other in NAMES)]
        members = hosts.sh(name, f"{kind.etcdctl(name)} member list")
        assert sorted(re.findall(r", started, (\w+)", members)) == [*NAMES]
