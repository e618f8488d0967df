"""A healthy cluster that an application cannot use, and settings without effect."""

import re
import shlex
import socket
import ssl
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from etcdops.config.load import load_config
from etcdops.pki.keystore import Keystore
from etcdops.tasks.clients import certificate
from etcdops.tasks.clients.application import Application
from etcdops.tasks.monitoring.prometheus_files import CLIENT
from tests.support.cluster.addresses import CHANGE, new_address
from tests.support.cluster.certificates import old_authorities
from tests.support.cluster.findings import findings, states
from tests.support.cluster.members import address
from tests.support.hosts import Hosts, Project, members
from tests.support.phrases import phrase
from tests.support.projects import NewProject

pytestmark = pytest.mark.slow

REQUEST = b"GET /version HTTP/1.0\r\n\r\n"
SHOP = Application(name="shop", prefix="/shop/")
LEFT = phrase("jobs that need attention: ")


def ask(tls: ssl.SSLContext | None) -> str:
    """Send one request to etcd01, and return the address that it came from."""
    with socket.create_connection((address("etcd01"), 2379), timeout=10) as plain:
        own = str(plain.getsockname()[0])
        name = address("etcd01")
        # Most of these connections are meant to be rejected.
        with (
            suppress(OSError),
            tls.wrap_socket(plain, server_hostname=name) if tls else plain as stream,
        ):
            stream.sendall(REQUEST)
            stream.recv(1)
    return own


def client(directory: Path, *, with_certificate: bool = True) -> ssl.SSLContext:
    context = ssl.create_default_context(cafile=directory / "ca.pem")
    if with_certificate:
        context.load_cert_chain(directory / "client.pem", directory / "client-key.pem")
    return context


def let_expire(project: Project, application: Application) -> None:
    config = load_config(project.directory / "config.yaml")
    pki = project.directory / "pki"
    for path in (pki / "clients" / application.name).glob("client*.pem"):
        path.unlink()
    issued = datetime.now(UTC) - timedelta(hours=3)
    certificate.issue(Keystore(pki, config.pki), application, issued)


def test_expired_client_certificate_is_reported_until_replaced(
    project: NewProject, hosts: Hosts
) -> None:
    ours = project(members=members()[:2], pki={"leaf_lifetime": "2h"})
    old_authorities(ours.directory / "pki")
    assert phrase("members tolerate none") in ours.inv("deploy").ok().stderr
    for task in ("client.add shop /shop/", "monitoring", "upkeep"):
        ours.inv(*task.split()).ok()
    # The port checks of upkeep and doctor do not count as rejected connections.
    doctor = ours.inv("doctor", "--json")
    assert states(doctor)["rejected"] == "ok"
    assert {
        row["state"] for one in doctor.json()["members"] for row in one["reach"]
    } == {"open"}
    assert findings(doctor, "membership", "note")
    assert all(row["memory"] > 1 << 20 for row in doctor.json()["members"])

    let_expire(ours, SHOP)
    let_expire(ours, CLIENT)
    directory = ours.directory / "pki/clients/shop"
    shop = client(directory)
    for _ in range(2):
        ours.inv("upkeep").failed(5, LEFT + "clients, prometheus")
    advice = ours.inv("status").failed(5).stderr
    for command in re.findall(r"inv (client.renew shop|monitoring);", advice):
        ours.inv(*shlex.split(command)).ok()
    ours.inv("upkeep").ok()

    # The application still uses its expired certificate.
    own = ask(shop)
    for _ in range(3):
        ask(None)
    ask(client(directory, with_certificate=False))
    ask(ssl.create_default_context())
    ask(client(directory))
    hosts.eventually(
        lambda: len(findings(ours.inv("doctor", "--json"), "rejected")) == 4
    )
    doctor = ours.inv("doctor", "--json").failed(5)
    print(*findings(doctor, "rejected"), sep="\n")
    for level, cures in (
        ("warning", ["https://", phrase("has old files")]),
        (
            "note",
            [phrase("it has no certificate"), phrase("does not accept the member's")],
        ),
    ):
        said = [words for _, words in findings(doctor, "rejected", level)]
        assert all(re.search(rf"{re.escape(own)}\b", words) for words in said)
        assert all(cure in "".join(said) for cure in cures)
    ours.inv("upkeep").failed(5, LEFT + "clients")
    ours.inv("status").failed(5, own, phrase("has expired"))


def test_settings_without_effect_are_reported(project: NewProject) -> None:
    ours = project(
        members=members()[:1],
        cluster={
            "unit": {"Service": {"MemoryMaks": "1G", "Nice": "low", "TasksMax": 999}}
        },
        firewall={"clients": ["10.0.0.0/24"]},
        backup={"schedule": {"every": "1h"}},
        auth={"user": "root"},
    )
    ours.env["ETCDOPS_ETCD_PASSWORD"] = "not-needed-yet"
    ours.inv("deploy").ok()
    unused = {"firewall.clients", "auth.user"}
    unused |= {"cluster.unit.Service.MemoryMaks", "cluster.unit.Service.Nice"}

    def reported(text: str) -> set[str]:
        return {*re.findall(r"([\w.]+)" + phrase(" has no effect"), text)}

    assert reported(ours.inv("deploy").ok().stderr) == {*unused, "backup.schedule"}
    ours.inv("snapshot.schedule").ok()
    assert reported(ours.inv("doctor", "--json").failed(5).stdout) == unused


def test_status_suggests_move_member_after_an_address_change(
    project: NewProject, hosts: Hosts
) -> None:
    ours = project(ssh={"host_keys": "accept-new", "known_hosts": "known_hosts"})
    ours.inv("deploy").ok()
    old = address("etcd02")
    new = new_address("etcd02")
    try:
        hosts.sh("etcd02", "systemctl stop etcd")
        hosts.sh("etcd02", CHANGE.format(new=new, old=old))
        ours.config["members"][1]["address"] = new
        ours.write()
        advice = ours.inv("status").failed(5).stderr
        print(advice)
        assert "inv start" not in advice
        (command,) = re.findall(r"inv (move-member etcd02 --address=[\d.]+)", advice)
        ours.inv(*command.split(), "--yes").ok()
        ours.inv("status").ok()
    finally:
        hosts.sh("etcd02", CHANGE.format(new=old, old=new))
