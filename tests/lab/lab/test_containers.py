"""The lab on rootless Podman and on Docker, run by an ordinary user."""

import re
import time
from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from tests.support.machines.laptop import Laptop, laptop_with
from tests.support.phrases import phrase
from tests.support.process import Done

pytestmark = pytest.mark.third_party

CLUSTER = "./inv -f lab/config.yaml"
NAMES = ("etcd01", "etcd02", "etcd03")
WHILE_PORT_IS_TAKEN = """
import socket, subprocess, sys
with socket.create_server(("127.0.0.1", 22103)):
    sys.exit(subprocess.call(["./inv", "lab.on", "etcd03"]))
"""


@dataclass
class Demo:
    """A laptop on which the user has run ./inv lab.demo."""

    laptop: Laptop
    engine: str
    done: Done

    def type(self, command: str) -> Done:
        return self.laptop.type(command)

    def on_host(self, name: str, script: str) -> str:
        command = f"{self.engine} exec etcdops-lab-{name} sh -c '{script}'"
        return self.type(command).ok().stdout.strip()

    def power(self) -> list[str]:
        return [host["power"] for host in self.type("./inv lab.status --json").json()]

    def eventually(self, command: str) -> None:
        """Repeat the command until it succeeds, for at most two minutes."""
        until = time.monotonic() + 120
        while (done := self.type(command)).code:
            assert time.monotonic() < until, done


@pytest.fixture(scope="module", params=["podman", "docker"])
def demo(request: pytest.FixtureRequest) -> Iterator[Demo]:
    """Yield the demo. Each test must leave three healthy members and the demo's key."""
    with laptop_with(request.param) as laptop:
        yield Demo(laptop, request.param, laptop.type("./inv lab.demo").ok())


def printed(done: Done, pattern: str) -> str:
    """Return the command that ``pattern`` captures from the standard output."""
    [command] = re.findall(pattern, done.stdout)
    return command


def test_the_demo_leaves_a_healthy_cluster_and_a_tested_backup(demo: Demo) -> None:
    assert demo.engine in demo.done.stderr
    demo.type(printed(demo.done, phrase("to try the cluster: ") + "(.*?);")).ok()
    demo.type(*re.findall(r"(\S*inv .*history latest)", demo.done.stderr)).ok()
    assert demo.type(f"{CLUSTER} get /demo/hello").ok().lines == ["world"]
    demo.type(f"{CLUSTER} snapshot.verify latest").ok()
    # The preflight checks must recognize that etcd itself holds its ports.
    demo.type(f"{CLUSTER} deploy").ok()
    assert demo.on_host("etcd01", "systemctl is-system-running") == "running"
    # The unit's sandbox is in effect.
    mounts = "findmnt -N $(pgrep -x etcd) -no VFS-OPTIONS /"
    assert demo.on_host("etcd01", mounts).startswith("ro,")
    assert len({demo.on_host(name, "cat /etc/machine-id") for name in NAMES}) == 3


def test_ssh_is_local_only_and_requires_the_key(demo: Demo) -> None:
    login = printed(demo.type("./inv lab.up").ok(), r"\b(ssh -i .*)")
    assert demo.type(f"{login} hostname").ok().lines == ["etcd01"]
    sudo = {"ops": "sudo -n id -u", "opspw": "echo lab-sudo | sudo -S id -u"}
    for account, command in sudo.items():
        as_account = login.replace("root@", f"{account}@")
        assert demo.type(f"{as_account} '{command}'").ok().lines == ["0"]
    without_key = login.replace("ssh ", "ssh -o PubkeyAuthentication=no ", 1)
    demo.type(f"{without_key} true").failed(255, "(publickey)")
    sockets = demo.type("ss -Hltn").ok().lines
    assert {line.split()[3] for line in sockets} == {
        f"127.0.0.1:{port}" for port in (22101, 22102, 22103)
    }


def test_cluster_survives_power_cuts_and_network_cuts(demo: Demo) -> None:
    stop = 'ExecStop="/usr/bin/touch /root/stopped-in-order"'
    demo.on_host("etcd03", f"touch /root/kept; systemd-run -p {stop} sleep infinity")
    demo.type("./inv lab.off etcd03 && ./inv lab.cut etcd02").ok()
    assert demo.power() == ["on", "cut", "off"]
    assert demo.type(f"{CLUSTER} get /demo/hello").code != 0
    demo.type("./inv lab.cut etcd03").failed(1, "lab.on etcd03")
    demo.type(f".venv/bin/python -c '{WHILE_PORT_IS_TAKEN}'").failed(3, ":22103")
    demo.type("./inv lab.heal etcd02").ok()
    demo.eventually(f"{CLUSTER} put /while/off 1")
    # A host that was disconnected when it lost power boots with a network.
    demo.type("./inv lab.cut etcd02 && ./inv lab.off etcd02").ok()
    demo.type("./inv lab.on etcd02 && ./inv lab.on etcd03").ok()
    demo.eventually(f"{CLUSTER} health")
    assert demo.on_host("etcd03", "ls /root") == "kept"


def test_host_returns_after_reboot_and_stays_off_after_shutdown(demo: Demo) -> None:
    boot = "cat /proc/sys/kernel/random/boot_id"
    before = {demo.on_host(name, boot) for name in NAMES}
    done = demo.type(f"{CLUSTER} reboot --yes --json").ok()
    assert sorted(done.json()["rebooted"]) == list(NAMES)
    assert len(before | {demo.on_host(name, boot) for name in NAMES}) == 6
    soon = "--on-active=1 --timer-property=AccuracySec=1ms"
    demo.on_host("etcd01", f"systemd-run {soon} systemctl poweroff")
    demo.type(f"timeout 120 {demo.engine} wait etcdops-lab-etcd01").ok()
    assert demo.power() == ["off", "on", "on"]
    demo.type("./inv lab.up").ok()
    demo.eventually(f"{CLUSTER} health")


def test_a_fourth_host_joins_and_the_lab_is_deleted(demo: Demo) -> None:
    more = demo.type("./inv lab.up --hosts=4").ok()
    demo.type(printed(more, r"(\S*inv .*add-member etcd04.*)") + " --yes").ok()
    demo.type(f"{CLUSTER} remove-member etcd04 --yes && ./inv lab.off etcd03").ok()
    new_host = "198.18.41.104 --ssh=127.0.0.1:22104"
    demo.type(f"{CLUSTER} replace-member etcd03 {new_host} --yes").ok()
    demo.type(f"{CLUSTER} health").ok()
    demo.type("./inv lab.up --engine=nspawn").failed(3, "lab.down")

    demo.type(printed(demo.done, r"(\S*inv lab\.down)")).ok()
    assert demo.power() == []
    left = demo.type(f"{demo.engine} ps --all; {demo.engine} network ls; ss -Hltn")
    assert not re.search("etcdops|LISTEN", left.ok().stdout)
    demo.type("./inv lab.demo").ok()
