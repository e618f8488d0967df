"""The production setup with a month-old store, 80 ms away from the control machine."""

import signal
from collections.abc import Iterator

import pytest

from tests.support.cluster import kept
from tests.support.hosts import NAMES, Hosts
from tests.support.machines.distant_link import delayed
from tests.support.phrases import phrase
from tests.support.scenarios.aged_store import (
    SERVER_ADDRESS,
    USUAL,
    AgedCluster,
    production,
)

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]
ROUND_TRIP_MS = 80


@pytest.fixture
def aged(
    hosts: Hosts, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[AgedCluster]:
    """Yield a cluster for one test only, because a restore replaces its timeline."""
    with production(hosts, tmp_path_factory.mktemp("distant")) as project:
        with delayed(ROUND_TRIP_MS):
            project.start("deploy").end(300).ok()
        yield AgedCluster(project)


def test_deploy_and_restore_start_while_upkeep_verifies_the_store(
    aged: AgedCluster, hosts: Hosts
) -> None:
    """Upkeep is suspended in its scrub, so that the others overlap with it."""
    aged.age_store(USUAL)
    project = aged.project
    before = kept.keys(project)
    upkeep = project.start("upkeep", "--json")
    hosts.eventually(
        lambda: phrase("read and check the stored") in upkeep.complaints, 300
    )
    upkeep.signal(signal.SIGSTOP)
    try:
        project.inv("deploy").ok()
        project.start("restore", "latest", "--yes").end(300).ok()
    finally:
        upkeep.signal(signal.SIGCONT)
    assert phrase("a restore has started") in upkeep.end(300).ok().stderr
    assert kept.keys(project) == before
    project.start("upkeep").end(300).ok()


def test_day_of_wal_is_restored_onto_empty_hosts(
    aged: AgedCluster, hosts: Hosts
) -> None:
    aged.age_store(USUAL)
    project = aged.project
    before = project.etcdctl(NAMES[0], "get --prefix / --write-out=fields")
    hosts.bare()
    with delayed(ROUND_TRIP_MS) as traffic:
        restored = project.start("restore", "--snapshot=latest", "--yes").end(600).ok()
        project.start("deploy").end(300).ok()
        project.start("backup").end(300).ok()
    assert phrase("the cluster's own HashKV") in restored.stderr
    assert traffic.connections[SERVER_ADDRESS] == 3  # one login per task
    for name in NAMES:
        after = project.etcdctl(name, "get --prefix / --write-out=fields")
        assert after[after.index('"Key"') :] == before[before.index('"Key"') :]
