"""A revoked certificate loses the connections that it already has."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.cluster.members import address
from tests.support.hosts import NAMES, Hosts, Project, members
from tests.support.projects import NewProject

PROCESS = "systemctl show etcd --property=MainPID"
KEY = "/shop/price"
CLIENT_HOST = "etcd01"
OUTPUT = "/root/watch/output"


@contextmanager
def watching(project: Project, keys: Path, member: str) -> Iterator[None]:
    """Watch ``KEY`` on one member with the client certificate in ``keys``."""
    hosts = project.hosts
    for name in ("client.pem", "client-key.pem"):
        hosts.put(CLIENT_HOST, f"/root/watch/{name}", (keys / name).read_text(), 0o600)
    hosts.sh(
        CLIENT_HOST,
        f": >{OUTPUT}; systemd-run --quiet --collect --unit=test-watch"
        f" -p StandardOutput=append:{OUTPUT} /usr/local/bin/etcdctl"
        f" --endpoints=https://{address(member)}:2379 --cacert=/etc/etcd/ssl/ca.pem"
        f" --cert=/root/watch/client.pem --key=/root/watch/client-key.pem watch {KEY}",
    )
    try:
        hosts.eventually(lambda: sees(project, "before"))
        yield
    finally:
        hosts.sh(CLIENT_HOST, "systemctl stop test-watch; rm -r /root/watch")


def sees(project: Project, value: str) -> bool:
    """Write ``value``, and return whether the watch receives it within a second."""
    project.etcdctl(CLIENT_HOST, f"put {KEY} {value}")
    return value in project.hosts.sh(CLIENT_HOST, f"sleep 1; cat {OUTPUT}")


def restarted_by(project: Project, *task: str, code: int = 0) -> list[str]:
    """Run a task, and return the members that it planned to restart, and did."""
    before = project.hosts.each(PROCESS)
    plan = project.inv(*task, "--dry-run").ok().lines
    is_deploy = task == ("deploy",)
    done = project.inv(*task, "--yes", *["--json"] * is_deploy)
    done.failed(code) if code else done.ok()
    after = project.hosts.each(PROCESS)
    # A member that the task removes or replaces has another process anyway.
    restarted = [
        name for name in NAMES if before[name] != after[name] and name not in task
    ]
    planned = [line.split()[0] for line in plan if "systemctl restart etcd" in line]
    assert code or planned == restarted
    assert not is_deploy or done.json()["restarted"] == restarted
    return restarted


def test_revoking_an_application_restarts_only_members_with_connections(
    project: NewProject, hosts: Hosts
) -> None:
    """Without a member to spare, the task revokes, and deploy restarts later."""
    new = project()
    new.inv("deploy").ok()
    clients = new.directory / "pki/clients"
    for name in ("idle", "shop", "blog"):
        new.inv("client.add", name, "/shop/").ok()
    assert restarted_by(new, "client.revoke", "idle") == []

    with watching(new, clients / "shop", "etcd02"):
        assert restarted_by(new, "client.revoke", "shop") == ["etcd02"]
        new.inv("client.add", "shop", "/shop/").ok()
        assert not sees(new, "after")

    with watching(new, clients / "blog", "etcd01"):
        new.inv("stop", "etcd03").ok()
        assert restarted_by(new, "client.revoke", "blog", code=5) == []
        assert not (clients / "blog").exists()
        new.inv("start").ok()
        assert restarted_by(new, "deploy") == ["etcd01"]
        assert not sees(new, "after")

    # A connection that is newer than the list has passed it.
    with watching(new, clients / "shop", "etcd02"):
        assert restarted_by(new, "deploy") == []


@pytest.mark.slow
def test_former_member_loses_its_connections(project: NewProject, hosts: Hosts) -> None:
    """Two members cannot restart, so the printed commands close the connection."""
    new = project()
    new.inv("deploy").ok()
    keys = new.directory / "pki/members/etcd03"
    add = ("add-member", "etcd03", address("etcd03"))
    assert restarted_by(new, "remove-member", "etcd03") == []
    new.inv(*add).ok()

    with watching(new, keys, "etcd02"):
        new.inv("stop", "etcd03").ok()
        hosts.sh("etcd03", "rm -r /var/lib/etcd/default.etcd")
        assert restarted_by(new, "replace-member", "etcd03") == ["etcd02"]
        assert not sees(new, "after")

    with watching(new, keys, "etcd02"):
        done = new.inv("remove-member", "etcd03", "--yes").failed(5)
        assert "etcd03" not in (new.directory / "config.yaml").read_text()
        assert "inv stop" in done.stderr and "inv start" in done.stderr
        new.inv("stop", "--yes").ok()
        new.inv("start").ok()
        assert not sees(new, "after")
    new.inv("deploy").ok()


@pytest.mark.slow
def test_only_member_is_restarted_only_on_request(project: NewProject) -> None:
    new = project(members=members("etcd01"))
    new.inv("deploy").ok()
    new.inv("client.add", "shop", "/shop/").ok()
    with watching(new, new.directory / "pki/clients/shop", "etcd01"):
        before = new.hosts.sh("etcd01", PROCESS)
        new.inv("client.revoke", "shop", "--yes").failed(5, "inv restart")
        assert new.hosts.sh("etcd01", PROCESS) == before
        new.inv("restart").ok()
        assert not sees(new, "after")
    new.inv("deploy").ok()
