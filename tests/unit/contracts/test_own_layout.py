"""Decisions about a member use its own directories and ports, not another member's."""

from ipaddress import ip_network
from unittest.mock import Mock

import pytest

from etcdops import paths
from etcdops.errors import HostError
from etcdops.remote.firewall.rules import Rule, wanted_rules
from etcdops.remote.hosts import preflight
from etcdops.remote.hosts.facts import Listener, read_facts
from etcdops.remote.hosts.stored_data import read_stored_data
from etcdops.tasks.restore.other_installation import replacement_warnings
from tests.support.builders.cluster_state import ROOM, config, fresh, serving
from tests.support.fakes.hosts import FakeHosts
from tests.unit.remote.firewall.samples import keeping

MEMBER = config().member("etcd02")
IS_OWN_PORT = {2479: True, 2480: True, 2379: False, 2380: False}


def test_firewall_opens_the_ports_of_its_own_member() -> None:
    others = [ip_network("192.0.2.11"), ip_network("192.0.2.13")]
    assert wanted_rules(keeping(config()), "etcd02", {}) == [
        *(Rule(other, 2480, is_for_peers=True) for other in others),
        *(Rule(other, 2479) for other in others),
    ]


@pytest.mark.parametrize(("port", "is_own"), IS_OWN_PORT.items())
def test_another_etcd_conflicts_only_on_a_port_of_the_member(
    port: int, is_own: bool
) -> None:
    running = fresh(listeners=(Listener(port, 88, "etcd"),))
    assert bool(preflight.host.foreign_listener(MEMBER, running)) == is_own

    urls = f"listen-client-urls=http://kv:{port} listen-peer-urls=http://kv:7001"
    stopped = fresh(other_data=("/srv/kv",), other_urls={"/srv/kv": urls})
    (refusal,) = preflight.host.data_of_unknown_origin(config(), stopped)
    assert ("`mv " in refusal.hint) == is_own
    assert bool([*replacement_warnings(MEMBER, stopped, None)]) == is_own


@pytest.mark.parametrize("obstacle", [paths.STATE_DIR, "/mnt/file"])
def test_refused_mount_names_the_data_directory_of_the_member(obstacle: str) -> None:
    (refusal,) = preflight.host.data_dir_in_use(MEMBER, fresh(mount_obstacle=obstacle))
    assert "/srv/data2 " in refusal.message
    assert ("/srv/data2/etcd" in refusal.hint) == (obstacle != paths.STATE_DIR)


def test_misplaced_files_belong_in_the_directories_of_the_member() -> None:
    facts = serving(misplaced_data="/srv/old", wal_path="/mnt/old")
    data, wal = preflight.host.data_dir_mismatch(config(), facts)
    assert "belongs in /srv/data2 " in data.message
    assert "belongs in /mnt/wal2 " in wal.message


def test_new_member_needs_space_in_its_own_wal_directory() -> None:
    facts = fresh(free_space=ROOM | {"/mnt/wal2": 0})
    (refusal,) = preflight.host.not_enough_space(config(), facts)
    assert refusal.message.startswith("0 B free for /mnt/wal2,")


@pytest.mark.linux
def test_facts_describe_the_directories_of_the_member(fake_hosts: FakeHosts) -> None:
    fake_hosts["etcd02"].put("/srv/data2/unrelated")
    facts = fake_hosts.run().fleet.on("etcd02", read_facts)
    assert facts.mount_obstacle == "/srv/data2/unrelated"
    assert "/mnt/wal2" in facts.free_space


def test_free_space_is_read_in_the_data_directory_of_the_member() -> None:
    host = Mock(member=MEMBER, run=Mock(side_effect=HostError("stop here")))
    with pytest.raises(HostError):
        read_stored_data(host)
    assert "/srv/data2" in host.run.call_args.args
