"""The manual's procedure for moving a cluster to new machines (docs/members.md)."""

import re
from collections.abc import Sequence

import pytest

from etcdops import paths
from etcdops.tasks.lab import network
from tests.support.clients.writer import Writer
from tests.support.cluster.members import listed, reread
from tests.support.hosts import NAMES, Hosts, Project
from tests.support.projects import NewProject

# The lab's address for each new host on the page.
ADDRESSES = {f"10.0.0.1{number}": network.address(number) for number in (4, 5, 6)}
NEW_NAMES = ("etcd04", "etcd05", "etcd06")

pytestmark = pytest.mark.slow


class MovingWriter(Writer):
    """A writer whose endpoints can be replaced while it runs."""

    def switch_to(self, addresses: Sequence[str]) -> None:
        self._schemes |= {address: ["https"] for address in addresses}
        self._ports |= {address: [2379] for address in addresses}
        self._addresses = list(addresses)


def blocks_in_manual() -> list[list[str]]:
    """Return the arguments of each ``./inv`` command in the section, by code block."""
    page = (paths.ROOT / "docs/members.md").read_text()
    section = page.partition("## Move to new machines\n")[2].partition("\n## ")[0]
    blocks = re.findall(r"(?m)(?:^    .*\n)+", section)
    return [re.findall(r"\./inv (.*)", block) for block in blocks]


def run_all(project: Project, commands: list[str]) -> None:
    for command in commands:
        words = [ADDRESSES.get(word, word) for word in command.split()]
        project.inv(*words, "--yes").ok()


def test_documented_steps_move_the_cluster_while_a_client_writes(
    project: NewProject, hosts: Hosts
) -> None:
    """The client keeps its certificate, and changes its endpoints once."""
    add_new_hosts, remove_old_hosts = blocks_in_manual()
    ours = project()
    ours.inv("deploy").ok()
    ours.inv("snapshot.schedule").ok()
    on_old_hosts = "\n".join(hosts.each("ls /var/backups/etcd || true").values())
    scheduled = set(re.findall(r"(?m)^(\S+)\.db$", on_old_hosts))
    assert scheduled

    with hosts.more(len(NAMES) + len(NEW_NAMES)):
        with MovingWriter(ours) as writer:
            writer.goes_on()
            run_all(ours, add_new_hosts)
            writer.switch_to(list(ADDRESSES.values()))
            writer.goes_on()
            assert writer.failures == []
            # Each revocation restarts the client's members, so it has to retry.
            run_all(ours, remove_old_hosts)
            writer.goes_on()
        assert writer.lost() == {}

        reread(ours)
        assert [member["name"] for member in ours.config["members"]] == [*NEW_NAMES]
        assert all(listed(ours, name) == set(NEW_NAMES) for name in NEW_NAMES)
        assert ours.inv("deploy", "--json").ok().json()["changes"] == []

        services = "systemctl is-active etcd etcdops-backup.timer || true"
        assert set(hosts.each(services, NEW_NAMES).values()) == {"active\nactive"}
        assert set(hosts.each(services, NAMES).values()) == {"inactive\ninactive"}
        stored = ours.inv("snapshot.list", "--json").ok().json()["backups"]
        assert scheduled <= {backup["name"] for backup in stored}
