"""The marks, order and timeouts of the test tiers, and fixtures shared by all tiers."""

import gc
import os
import random
import signal
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from hypothesis import settings

from dev import parts
from dev.testing import TIERS, WITH_HOSTS
from etcdops import program_name
from etcdops.cli import tasks  # noqa: F401 - hints look up the tasks' properties
from etcdops.tasks.lab import archives
from tests.support.hosts import Hosts, Project, real

TESTS = Path(__file__).parent
SUM = 64  # digits of a SHA-256
# Timeouts in seconds. The first test on real hosts also builds their image, and the
# first Vagrant test builds a box and waits for three virtual machines to boot.
TIME_LIMITS = {
    "lint": 300,
    "audit": 300,
    **dict.fromkeys(WITH_HOSTS, 900),
    "vagrant": 2400,
    "selinux": 5400,
    "arm64": 5400,
}

pytest_plugins = [
    "tests.support.exhaustive_plugin",
    "tests.support.journal_plugin",
    "tests.support.parts_plugin",
]

# Derandomize, so that every run tries the same examples.
settings.register_profile("etcdops", derandomize=True, deadline=None)
settings.load_profile("etcdops")


def pytest_configure() -> None:
    """Restore the default handling of SIGINT and SIGHUP if they are ignored.

    Starting pytest with `&` in a script, or with nohup, ignores these signals. Child
    processes would inherit that, and the tests could not interrupt them.
    """
    for number, handler in (
        (signal.SIGINT, signal.default_int_handler),
        (signal.SIGHUP, signal.SIG_DFL),
    ):
        if signal.getsignal(number) == signal.SIG_IGN:
            signal.signal(number, handler)


def tier(item: pytest.Item) -> str:
    """Return the subdirectory of tests/ that contains ``item``."""
    return item.path.relative_to(TESTS).parts[0]


def place(item: pytest.Item, seconds: parts.Seconds) -> tuple[int, int, str, bool]:
    """Return the sort key that determines when ``item`` runs.

    One worker runs a whole file, so the files with the most ``seconds`` come first, and
    the workers finish at about the same time. Within a file, the tests that share a
    cluster come first, because a test that resets the hosts deletes that cluster.
    """
    file = parts.file_of(item.nodeid)
    shares = isinstance(item, pytest.Function) and "cluster" in item.fixturenames
    return -seconds.get(file, 0), TIERS.index(tier(item)), file, not shares


def pytest_itemcollected(item: pytest.Item) -> None:
    if tier(item) in WITH_HOSTS:
        item.add_marker("hosts")
    if tier(item) == "chaos":
        item.add_marker("fault")
    if tier(item) in TIME_LIMITS and item.get_closest_marker("timeout") is None:
        item.add_marker(pytest.mark.timeout(TIME_LIMITS[tier(item)]))


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> Iterator[None]:
    yield  # deselect first, so that only selected tests count toward a file's duration
    measured = parts.read_seconds()
    selected = {item.nodeid: measured.get(item.nodeid, 0) for item in items}
    seconds = parts.by_file(selected)
    items.sort(key=lambda item: place(item, seconds))


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Iterator[None]:
    # Keep the garbage collector from repeatedly scanning thousands of test items.
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


def pytest_make_parametrize_id(val: object, argname: str) -> str | None:
    """Use the argument's name as the ID of a bytes value or a long string.

    Keys and archives are generated separately in each process, but all workers must
    collect the same test IDs.
    """
    return (
        argname
        if isinstance(val, bytes) or (isinstance(val, str) and len(val) >= SUM)
        else None
    )


def pytest_runtest_setup(item: pytest.Item) -> None:
    if tier(item) in WITH_HOSTS and os.geteuid() != 0:
        pytest.fail("needs root: it starts real hosts on this machine", pytrace=False)


@pytest.fixture
def loopback_only(monkeypatch: pytest.MonkeyPatch) -> None:
    """Block non-loopback connections, because test addresses may belong to others."""
    connect = socket.socket.connect

    def only_here(self: socket.socket, address: Any) -> None:
        is_here = isinstance(address, str) or address[0].startswith(("127.", "::1"))
        assert is_here, f"the test connects to {address}"
        connect(self, address)

    monkeypatch.setattr(socket.socket, "connect", only_here)


@pytest.fixture
def seed() -> int:
    """The seed for random choices, printed as the setting that reproduces the test."""
    chosen = int(os.environ.get("ETCDOPS_SEED") or random.randrange(10**6))
    print(f"ETCDOPS_SEED={chosen}")
    return chosen


@pytest.fixture(scope="session")
def hosts(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Hosts]:
    """Three real hosts, in whatever state the previous test left them."""
    with real(tmp_path_factory.mktemp("hosts")) as hosts:
        yield hosts


@pytest.fixture(scope="module")
def _no_cluster_of_another_file(hosts: Hosts) -> None:
    """Forget the shared cluster, so that no test depends on an earlier file's state.

    The files that a worker runs vary between runs.
    """
    hosts.cluster = None


@pytest.fixture
def cluster(
    hosts: Hosts,
    tmp_path_factory: pytest.TempPathFactory,
    _no_cluster_of_another_file: None,
) -> Project:
    """A healthy cluster that the tests of one file share.

    Use it only in tests that change nothing or that revert their changes.
    """
    if hosts.cluster is None or not hosts.cluster.as_deployed():
        hosts.cluster = Project(hosts, tmp_path_factory.mktemp("cluster")).deployed()
    return hosts.cluster


@pytest.fixture
def ready_made(hosts: Hosts, tmp_path: Path) -> Project:
    """A project for bare hosts, with an etcd release that does not need to be built."""
    with hosts.outside():
        version, _ = archives.newest(print)
    hosts.bare()
    return Project(hosts, tmp_path, version=version)


@pytest.fixture(autouse=True)
def _own_program_name(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep a task that changes how commands are printed from affecting later tests."""
    monkeypatch.setattr(program_name, "NAME", program_name.NAME)
    monkeypatch.setattr(program_name, "_options", [])
