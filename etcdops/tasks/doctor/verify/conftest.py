"""The checks read the config.yaml that ``verify`` has put into ETCDOPS_VERIFY.

testinfra's commands and the questions to etcd go through SSH, as those of all tasks do.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from testinfra.backend.base import BaseBackend, CommandResult
from testinfra.host import Host

from etcdops.config.settings import Config, Member
from etcdops.formats.etcd.credentials import Credentials
from etcdops.remote import ssh
from etcdops.remote.runs.run import Run

RUN = Run(Path(os.environ["ETCDOPS_VERIFY"]))
# no check logs in to etcd with a password, and pytest lets nobody type one
RUN.credentials = Credentials()
CONFIG = RUN.config
collect_ignore = [] if CONFIG.cluster.tls else ["test_certificates.py"]


class Backend(BaseBackend):  # type: ignore[misc]  # testinfra has no types here
    """Runs the commands of testinfra as root."""

    NAME = "etcdops"

    def __init__(self, host: ssh.Host) -> None:
        super().__init__(host.name)
        self._shell = host

    def run(self, command: str, *args: str, **_: Any) -> CommandResult:
        """Run a command; ``HostError`` if the host does not answer."""
        done = self._shell.run(self.get_command(command, *args), check=False)
        return self.result(
            done.rc, self.encode(command), done.stdout.encode(), done.stderr.encode()
        )


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Run a check that asks for a member's name once for each member."""
    if "name" in metafunc.fixturenames:
        metafunc.parametrize("name", CONFIG.names, scope="session")


@pytest.fixture(scope="session")
def config() -> Config:
    return CONFIG


@pytest.fixture(scope="session")
def pki() -> Path:
    """pki.dir on the control machine."""
    return CONFIG.resolve(CONFIG.pki.dir)


@pytest.fixture(scope="session")
def member(name: str) -> Member:
    return CONFIG.member(name)


@pytest.fixture(scope="session")
def hosts() -> Iterator[dict[str, Host]]:
    """The host of each member, as testinfra sees it."""
    hosts = {}
    for name in CONFIG.names:
        backend = Backend(RUN.fleet[name])
        hosts[name] = Host(backend)
        backend.set_host(hosts[name])
    yield hosts
    RUN.close()


@pytest.fixture(scope="session")
def host(hosts: dict[str, Host], name: str) -> Host:
    return hosts[name]


@pytest.fixture(scope="session")
def shell(name: str) -> ssh.Host:
    """The host of a member, from which etcd's ports can be reached."""
    return RUN.fleet[name]
