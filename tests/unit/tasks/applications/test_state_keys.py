"""Querying any member that responds."""

import threading

import pytest

from etcdops.errors import HostError
from etcdops.remote.ssh import Host
from etcdops.tasks.applications import state_keys
from tests.support.fakes.hosts import FakeHosts


@pytest.mark.parametrize("is_first_down", [False, True])
def test_other_hosts_are_queried_only_if_the_first_fails(
    fake_hosts: FakeHosts, monkeypatch: pytest.MonkeyPatch, is_first_down: bool
) -> None:
    monkeypatch.setattr(state_keys, "HEAD_START", 60)
    queried = []

    def query(host: Host) -> str:
        queried.append(host.name)
        if is_first_down and host.name == "etcd01":
            raise HostError("etcd is not running")
        return host.name

    result = state_keys.query_any_member(fake_hosts.run(), query)
    assert result in (("etcd02", "etcd03") if is_first_down else ("etcd01",))
    assert is_first_down or queried == ["etcd01"]


def test_hung_first_host_does_not_block_the_query(
    fake_hosts: FakeHosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(state_keys, "HEAD_START", 0.01)
    is_over = threading.Event()

    def query(host: Host) -> str:
        if host.name == "etcd01":
            is_over.wait(60)
        return host.name

    result = state_keys.query_any_member(fake_hosts.run(), query)
    is_over.set()
    assert result in ("etcd02", "etcd03")
