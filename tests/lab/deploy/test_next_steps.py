"""The steps that messages recommend work on a cluster with a single member."""

import re
from collections.abc import Iterator

import pytest

from etcdops.cli import manual
from tests.support.hosts import Hosts, members
from tests.support.projects import NewProject

MOVE_DATA = "config.md#move-the-data"


@pytest.fixture
def data_dir(hosts: Hosts) -> Iterator[None]:
    """Remove the manual's example directory from the shared host afterward."""
    yield
    hosts.bare()
    hosts.sh("etcd01", "rm -rf /srv/etcd")


@pytest.mark.usefixtures("data_dir")
@pytest.mark.slow
def test_recommended_steps_work(project: NewProject, hosts: Hosts) -> None:
    ours = project(members=members()[:1])
    ours.inv("deploy").ok()
    ours.inv("put", "/shop/a", "1").ok()

    def follow(output: str, task: str, *flags: str) -> str:
        (command,) = re.findall(rf"inv ({task}[^;\n]*)", output)
        return ours.inv(*command.split(), *flags).ok().stdout

    planned = ours.inv("del", "/shop/", "--prefix", "--dry-run").ok()
    assert "/shop/a" in follow(planned.stderr, "keys")

    assert MOVE_DATA in ours.inv("config", "cluster.data_dir", "/srv/etcd").ok().stdout
    ours.inv("deploy").failed(3, MOVE_DATA)
    ours.inv("config", "--unset", "cluster.data_dir").ok()
    steps = manual.read(MOVE_DATA)
    follow(steps, "destroy", "--yes")
    follow(steps, "config")
    follow(steps, "restore", "--yes")
    assert hosts.sh("etcd01", "find /srv/etcd -name '*.wal'")
    assert ours.inv("get", "/shop/a").ok().stdout.strip() == "1"

    ours.inv("client.add", "shop", "/shop/", "--unenforced").ok()
    with ours.wrong_clock(2):  # a certificate from the same second is not renewed
        renewed = ours.inv("client.renew", "shop").ok()
    follow(renewed.stderr, "client.revoke", "--yes")
    ours.inv("client.add", "shop", "/shop/", "--unenforced").ok()

    changed = ours.inv("config", "cluster.peer_port", "2480").ok()
    follow(changed.stdout, "move-member", "--yes")
    assert ":2480" in ours.etcdctl("etcd01", "member list")

    changed = ours.inv("config", "cluster.tls", "false").ok()
    follow(changed.stdout, "disable-tls", "--yes")
