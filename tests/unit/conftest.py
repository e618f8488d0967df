"""Fixtures shared by all unit tests."""

import tempfile
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from etcdops.formats.etcd import known_bugs, releases
from etcdops.host_results import HostResults
from etcdops.recovery.replay.etcd_locator import EtcdLocator
from etcdops.remote.firewall import ports
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh import Fleet
from tests.support.fakes.clock import FakeClock
from tests.support.fakes.hosts import FakeHosts


@pytest.fixture(autouse=True)
def _newest(monkeypatch: pytest.MonkeyPatch) -> None:
    """Pin the latest known etcd releases, so that adding one does not affect tests."""
    for minor, version in {
        "3.4": "3.4.23",
        "3.5": "3.5.35",
        "3.6": "3.6.16",
        "3.7": "3.7.3",
    }.items():
        monkeypatch.setitem(releases.LATEST_PATCHES, minor, version)
    monkeypatch.setattr(known_bugs, "MINOR_BUGS", {})


@pytest.fixture(autouse=True)
def _no_other_host(loopback_only: None) -> None:
    """Keep every unit test off the network."""


@pytest.fixture(autouse=True)
def _no_real_etcd(monkeypatch: pytest.MonkeyPatch) -> None:
    """Fail a test that would download etcd; such tests belong in tests/lab."""
    monkeypatch.setattr(
        EtcdLocator, "find", lambda *_: pytest.fail("it needs a real etcd")
    )


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> FakeClock:
    """Make every sleep in etcdops return at once, and advance a fake clock instead."""
    fake = FakeClock()
    fake.install(monkeypatch)
    return fake


@pytest.fixture
def no_dependents(monkeypatch: pytest.MonkeyPatch) -> None:
    """Skip the query for dependent services, which a fake fleet cannot answer."""
    monkeypatch.setattr(Run, "note_dependents", lambda *_, **__: None)


@pytest.fixture
def fake_hosts(monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeHosts]:
    """Connect every ``Fleet`` to directories that simulate hosts (fakes/hosts.py)."""
    # Avoid tmp_path: under root, commands run as the user nobody, who cannot enter it.
    with tempfile.TemporaryDirectory(prefix="etcdops-hosts-", dir="/tmp") as name:
        directory = Path(name).resolve()
        directory.chmod(0o711)
        with closing(FakeHosts(directory)) as hosts:
            monkeypatch.setattr(Fleet, "connect", staticmethod(hosts.connect))
            yield hosts


@pytest.fixture
def open_ports(monkeypatch: pytest.MonkeyPatch) -> None:
    """Report all ports as open, without querying any host's firewall."""
    monkeypatch.setattr(ports, "find_closed", lambda run, names: [])
    monkeypatch.setattr(ports, "read_firewalls", lambda run, names: HostResults({}))


@pytest.fixture
def in_berlin(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setenv("TZ", "Europe/Berlin")
    time.tzset()
    yield
    monkeypatch.undo()
    time.tzset()
