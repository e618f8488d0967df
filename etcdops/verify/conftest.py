"""Fixtures for the checks of the verify task.

The task passes the path of config.yaml in ETCDOPS_VERIFY. Both testinfra's commands and
the requests to etcd use etcdops's own SSH connections.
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

RUN = Run(Path(os.environ["ETCDOPS_VERIFY"]), on_other_cluster="warn")
# No check needs an etcd password, and pytest could not prompt for one.
RUN.credentials = Credentials()
CONFIG = RUN.config
collect_ignore = [] if CONFIG.cluster.tls else ["test_certificates.py"]


class Backend(BaseBackend):  # type: ignore[misc]  # testinfra has no types here
    """A testinfra backend that runs commands as root over our SSH connection."""

    NAME = "etcdops"

    def __init__(self, host: ssh.Host) -> None:
        super().__init__(host.name)
        self._shell = host

    def run(self, command: str, *args: str, **_: Any) -> CommandResult:
        """Run a command, and raise ``HostError`` if the host does not respond."""
        done = self._shell.run(self.get_command(command, *args), check=False)
        return self.result(
            done.rc, self.encode(command), done.stdout.encode(), done.stderr.encode()
        )


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Run each check that depends on the ``name`` fixture once per member."""
    if "name" in metafunc.fixturenames:
        metafunc.parametrize("name", CONFIG.names, scope="session")


@pytest.fixture(scope="session")
def config() -> Config:
    return CONFIG


@pytest.fixture(scope="session")
def pki() -> Path:
    """Return the path of pki.dir on the control machine."""
    return CONFIG.resolve(CONFIG.pki.dir)


@pytest.fixture(scope="session")
def member(name: str) -> Member:
    return CONFIG.member(name)


@pytest.fixture(scope="session")
def hosts() -> Iterator[dict[str, Host]]:
    """Yield the testinfra hosts, keyed by member name."""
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
    """Return the member's SSH host, which can open connections to etcd's ports."""
    return RUN.fleet[name]
