"""Third-party applications that use the files from client.add unchanged."""

import pytest

from tests.support.hosts import Hosts
from tests.support.projects import NewProject
from tests.support.services import coredns


@pytest.mark.third_party
def test_coredns_resolves_before_and_after_auth_enable(
    project: NewProject, hosts: Hosts
) -> None:
    new = project()
    new.inv("deploy").ok()
    new.inv("client.add", "coredns", "--unenforced").ok()
    coredns.start(new, hosts, "etcd01", "example.lan")

    def answers(name: str) -> None:
        new.inv("put", f"/skydns/lan/example/{name}", '{"host": "192.0.2.1"}').ok()
        hosts.eventually(
            lambda: coredns.resolve("etcd01", f"{name}.example.lan") == "192.0.2.1"
        )

    answers("before")
    new.inv("auth-enable", "--yes").ok()
    answers("after")
    hosts.sh("etcd01", "systemctl restart test-coredns")
    answers("restarted")
