"""Engine selection for the lab, and the engines' preflight checks.

Podman and Docker are replaced by scripts with canned responses.
"""

import json
import os
import platform
import socket
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import NoReturn

import pytest

from etcdops import paths
from etcdops.errors import Refused, UsageError
from etcdops.tasks.lab import choose_engine as module
from etcdops.tasks.lab import containers
from etcdops.tasks.lab.choose_engine import choose_engine
from etcdops.tasks.lab.nspawn import Nspawn
from etcdops.tasks.lab.process import ENVIRONMENT


@dataclass
class Computer:
    """A fake machine: initially an Apple silicon Mac, without root or programs."""

    directory: Path
    monkeypatch: pytest.MonkeyPatch

    def install(self, program: str, script: str = "") -> None:
        path = self.directory / "bin" / program
        path.write_text(f"#!/bin/sh\n{script}\n")
        path.chmod(0o755)

    def install_engine(self, name: str, cgroups: int = 2) -> None:
        info = {
            "podman": {"host": {"cgroupVersion": f"v{cgroups}", "arch": "arm64"}},
            "docker": {"CgroupVersion": str(cgroups), "Architecture": "aarch64"},
        }
        self.install(name, f"echo '{json.dumps(info[name])}'")

    def install_stopped(self, name: str) -> None:
        self.install(name, "echo Cannot connect >&2; exit 1")

    def becomes(self, system: str, user: int) -> None:
        release = {"ID": system, "VERSION_CODENAME": "bookworm"}
        self.monkeypatch.setattr(platform, "freedesktop_os_release", lambda: release)
        self.monkeypatch.setattr(os, "geteuid", lambda: user)

    def has_lab(self, engine: str) -> None:
        (self.directory / engine).mkdir()
        (self.directory / engine / "project").write_text("/some/lab\n")


@pytest.fixture
def computer(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Computer:
    def no_such_file() -> NoReturn:
        raise FileNotFoundError("/etc/os-release")

    (tmp_path / "bin").mkdir()
    monkeypatch.setitem(ENVIRONMENT, "PATH", str(tmp_path / "bin"))
    monkeypatch.setattr(platform, "freedesktop_os_release", no_such_file)
    monkeypatch.setattr(platform, "machine", lambda: "arm64")
    monkeypatch.setattr(os, "geteuid", lambda: 501)
    monkeypatch.setattr(containers, "CACHE", tmp_path)
    monkeypatch.setattr(module, "Nspawn", lambda: Nspawn(tmp_path / "nspawn"))
    return Computer(tmp_path, monkeypatch)


@pytest.mark.parametrize(
    ("system", "user", "engine"),
    [
        ("debian", 0, "nspawn"),
        ("ubuntu", 0, "nspawn"),
        ("debian", 1000, "podman"),
        ("fedora", 0, "podman"),
    ],
)
def test_only_root_on_debian_or_ubuntu_gets_nspawn(
    computer: Computer, system: str, user: int, engine: str
) -> None:
    computer.install_engine("podman")
    computer.install_engine("docker")
    computer.becomes(system, user)
    assert choose_engine().name == engine


def test_docker_is_used_if_podman_does_not_respond(computer: Computer) -> None:
    computer.install_stopped("podman")
    computer.install_engine("docker")
    assert choose_engine().name == "docker"


def test_engine_can_be_chosen_explicitly(computer: Computer) -> None:
    computer.install_engine("podman")
    computer.install_engine("docker")
    assert choose_engine("docker").name == "docker"
    with pytest.raises(UsageError, match="no engine 'lxc'"):
        choose_engine("lxc")
    computer.becomes("debian", 1000)
    with pytest.raises(Refused, match="needs root"):
        choose_engine("nspawn")


def test_a_lab_keeps_its_engine(computer: Computer) -> None:
    computer.becomes("debian", 0)
    computer.install_engine("podman")
    computer.install_engine("docker")
    computer.has_lab("docker")
    assert choose_engine().name == choose_engine("docker").name == "docker"
    with pytest.raises(Refused, match="it uses docker"):
        choose_engine("podman")
    # Docker's hosts cannot be listed, so no other engine may report an empty lab.
    computer.install_stopped("docker")
    with pytest.raises(Refused, match="Cannot connect") as caught:
        choose_engine()
    assert "start Docker" in caught.value.hint


def test_lab_of_an_uninstalled_engine_is_ignored(computer: Computer) -> None:
    computer.has_lab("docker")
    computer.install_engine("podman")
    assert choose_engine().name == "podman"


@pytest.mark.parametrize(
    ("manager", "hint"),
    [
        ("brew", "brew install podman && podman machine init"),
        ("dnf", "sudo dnf install podman"),
        ("apt-get", "sudo apt-get install podman"),
        ("other", "https://podman.io"),
    ],
)
def test_missing_engine_hint_has_the_install_command(
    computer: Computer, manager: str, hint: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("platform.machine", lambda: "arm64")
    computer.install(manager)
    with pytest.raises(Refused, match="needs Podman or Docker") as caught:
        choose_engine()
    assert hint in caught.value.hint
    assert [path.name for path in computer.directory.iterdir()] == ["bin"]


@pytest.mark.parametrize("name", ["podman", "docker"])
def test_cgroup_v1_is_refused(computer: Computer, name: str) -> None:
    computer.install_engine(name, cgroups=1)
    with pytest.raises(Refused, match="need cgroup v2"):
        choose_engine()


@pytest.mark.parametrize("name", ["podman", "docker"])
def test_python_for_a_different_architecture_is_refused(
    computer: Computer, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    computer.install_engine(name)
    monkeypatch.setattr(platform, "machine", lambda: "x86_64")
    with pytest.raises(Refused, match="this Python is built for amd64"):
        choose_engine()


@pytest.fixture
def first_port(monkeypatch: pytest.MonkeyPatch) -> Iterator[socket.socket]:
    """Yield a socket bound to the first host's SSH port, but not yet listening."""
    with socket.socket() as port:
        port.bind(("127.0.0.1", 0))
        monkeypatch.setattr(containers, "FIRST_PORT", port.getsockname()[1])
        monkeypatch.setattr(containers, "PORT_RELEASE_TIMEOUT", 0)
        yield port


def test_port_in_use_is_refused_before_the_build(
    computer: Computer, first_port: socket.socket
) -> None:
    first_port.listen()
    with pytest.raises(Refused) as caught:
        containers.Podman().create(1, "bookworm", "plain", print)
    assert (caught.value.kind, caught.value.host) == ("port-taken", "etcd01")


@pytest.mark.usefixtures("first_port")
def test_image_and_hosts_use_the_local_architecture(computer: Computer) -> None:
    calls = computer.directory / "calls"
    computer.install("docker", f'echo "$@" >>{calls}')
    docker = containers.Docker()
    docker.directory.mkdir()
    docker.create(1, "trixie", "plain", print)
    _, build, create = map(str.split, calls.read_text().splitlines())
    assert {"build", "--platform=linux/arm64", "--build-arg=RELEASE=trixie"} < {*build}
    assert {"create", "--platform=linux/arm64"} < {*create}


def test_an_intel_mac_needs_docker(
    computer: Computer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("platform.system", lambda: "Darwin")
    monkeypatch.setattr("platform.machine", lambda: "x86_64")
    computer.install("brew")
    with pytest.raises(Refused) as caught:
        choose_engine()
    assert "install Docker" in caught.value.hint


@pytest.mark.usefixtures("first_port")
def test_podman_lets_sshd_write_to_the_audit_log(computer: Computer) -> None:
    calls = computer.directory / "calls"
    computer.install("podman", f'echo "$@" >>{calls}')
    podman = containers.Podman()
    podman.directory.mkdir()
    podman.create(1, "trixie", "plain", print)
    create = calls.read_text().splitlines()[-1].split()
    assert {"create", "--cap-add=AUDIT_WRITE", "--cap-add=AUDIT_CONTROL"} < {*create}


@pytest.mark.linux
@pytest.mark.parametrize("release", ["bullseye", "bookworm"])
def test_only_debian_11_is_installed_from_a_snapshot(tmp_path: Path, release) -> None:
    snapshot = f"http://snapshot.debian.org/archive/debian/20260824T000000Z {release}"
    in_image = f"# deb {snapshot} main\ndeb http://mirror.test/debian {release} main\n"
    sources = tmp_path / "sources.list"
    sources.write_text(in_image)
    lines = (paths.FILES / "lab/Containerfile").read_text().replace("\\\n", "")
    (step,) = [line for line in lines.splitlines() if "sources.list" in line]
    script = step.removeprefix("RUN ").replace("/etc/apt/", "")
    subprocess.run(["/bin/sh", "-ec", script], cwd=tmp_path, check=True)
    frozen = f"deb [check-valid-until=no] {snapshot} main\n"
    assert sources.read_text() == (frozen if release == "bullseye" else in_image)
