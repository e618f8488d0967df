"""A pytest plugin that runs each test with a testinfra ``host`` once per member.

Both testinfra's commands and the requests to etcd use etcdops's own SSH connections.
"""

import sys
from collections.abc import Generator, Sequence
from pathlib import Path
from traceback import walk_tb
from typing import Any
from urllib.parse import urlsplit

import pytest
from testinfra.backend.base import BaseBackend, CommandResult
from testinfra.host import Host

from etcdops.cli.config_path import config_path
from etcdops.config.settings import Config, Member
from etcdops.errors import OpsError
from etcdops.formats.etcd.credentials import Credentials
from etcdops.output.markup import plain
from etcdops.remote import ssh
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh.openssh import member_address

RUN = pytest.StashKey[Run]()


class Backend(BaseBackend):  # type: ignore[misc]  # testinfra has no types here
    """A testinfra backend that runs commands as root over our SSH connection."""

    NAME = "etcdops"

    def __init__(self, host: ssh.Host) -> None:
        super().__init__(host.name)
        self._shell = host

    def run(self, command: str, *args: str, **_: Any) -> CommandResult:
        """Run a command, and raise ``HostError`` if the host does not respond."""
        stdout = bytearray()  # relayed, because decoding would corrupt a binary file
        done = self._shell.run(
            self.get_command(command, *args), check=False, relay=(stdout.extend, None)
        )
        return self.result(
            done.rc, self.encode(command), bytes(stdout), done.stderr.encode()
        )


def register(config: pytest.Config) -> None:
    """Load this plugin, unless it is already loaded.

    Call this from ``pytest_configure``. If the plugin were loaded any earlier,
    testinfra's own ``host`` would override ours, and test the control machine.
    """
    if not config.pluginmanager.has_plugin(__name__):
        config.pluginmanager.register(sys.modules[__name__])


def pytest_configure(config: pytest.Config) -> None:
    run = config.stash[RUN] = Run(config_path(None), on_other_cluster="warn")
    # No check needs an etcd password, and pytest could not prompt for one.
    run.credentials = Credentials()
    config.add_cleanup(run.close)


def cluster_config(config: pytest.Config) -> Config:
    """Load config.yaml during collection, and report errors without a traceback."""
    try:
        return config.stash[RUN].config
    except OpsError as error:
        raise pytest.Collector.CollectError(_describe(error)) from None


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Run each test that depends on a member once for each selected member."""
    # A name such as `name` would collide with the parameters of the user's tests.
    if "etcd_member" not in metafunc.fixturenames:
        return
    config = cluster_config(metafunc.config)
    if option := metafunc.config.getoption("hosts", ""):
        specs = option.split(",")
    else:
        specs = getattr(metafunc.module, "testinfra_hosts", config.names)
    metafunc.parametrize("etcd_member", _select(config, specs), scope="session")


def _select(config: Config, specs: Sequence[str]) -> list[str]:
    """Return the members that testinfra host specs such as ssh://ops@db1 refer to."""
    by_host = {
        host.lower(): member.name
        for member in config.members
        for host in (member_address(member, config.ssh).host, member.address)
    } | {name.lower(): name for name in config.names}
    names = []
    for spec in specs:
        host = urlsplit(spec if "://" in spec else f"//{spec}").hostname
        if host not in by_host:
            raise pytest.Collector.CollectError(
                f"the host '{spec}' is not a member in {config.path}; the members are"
                f" {', '.join(config.names)}"
            )
        names.append(by_host[host])
    return list(dict.fromkeys(names))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    call: pytest.CallInfo[None],
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Keep the sudo password out of failure reports.

    pytest prints the arguments of each function in a traceback, and some functions in
    the SSH layer take the password.
    """
    report = yield
    if report.failed and call.excinfo:
        error = call.excinfo.value
        if isinstance(error, OpsError):
            report.longrepr = _describe(error)
        elif _has_ssh_frames(error):
            report.longrepr = call.excinfo.getrepr(style="native")
    return report


def _describe(error: OpsError) -> str:
    return plain("; ".join(filter(None, [error.summary, error.hint])))


def _has_ssh_frames(error: BaseException) -> bool:
    """Return whether ``error`` or its cause passed through the SSH layer."""
    frames = [frame for frame, _ in walk_tb(error.__traceback__)]
    modules = [frame.f_globals.get("__name__", "") for frame in frames]
    causes = filter(None, {error.__cause__, error.__context__})
    return any(module.startswith(ssh.__name__) for module in modules) or any(
        map(_has_ssh_frames, causes)
    )


@pytest.fixture(scope="session")
def config(pytestconfig: pytest.Config) -> Config:
    return pytestconfig.stash[RUN].config


@pytest.fixture(scope="session")
def pki(config: Config) -> Path:
    """Return the path of pki.dir on the control machine."""
    return config.resolve(config.pki.dir)


@pytest.fixture(scope="session")
def member(pytestconfig: pytest.Config, etcd_member: str) -> Member:
    return pytestconfig.stash[RUN].config.member(etcd_member)


@pytest.fixture(scope="session")
def hosts(pytestconfig: pytest.Config) -> dict[str, Host]:
    """Return the testinfra hosts, keyed by member name."""
    run = pytestconfig.stash[RUN]
    return {name: _testinfra_host(run.fleet[name]) for name in run.config.names}


@pytest.fixture(scope="session")
def host(pytestconfig: pytest.Config, etcd_member: str) -> Host:
    """Return the testinfra host of a member, on which commands run as root."""
    return _testinfra_host(pytestconfig.stash[RUN].fleet[etcd_member])


@pytest.fixture(scope="session")
def shell(pytestconfig: pytest.Config, etcd_member: str) -> ssh.Host:
    """Return the member's SSH host, which can open connections to etcd's ports."""
    return pytestconfig.stash[RUN].fleet[etcd_member]


def _testinfra_host(shell: ssh.Host) -> Host:
    backend = Backend(shell)
    host = Host(backend)
    backend.set_host(host)
    return host
