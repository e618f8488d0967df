"""Adopting clusters that have an alarm, or that run several patch releases."""

import json
from contextlib import closing
from dataclasses import replace
from http.client import HTTPConnection

import pytest

from tests.support.cluster.adoption import reread, taken_over, unwrapped
from tests.support.hosts import NAMES, Hosts
from tests.support.projects import NewProject
from tests.support.scenarios import guide
from tests.support.scenarios.installations import (
    CLUSTER,
    KUBESPRAY,
    RELEASE,
    Installation,
    built,
)

pytestmark = pytest.mark.slow
FIRST = NAMES[0]
# In etcd 3.4, only the status reports an alarm, and the health check passes.
VERSIONS = ["3.4.23", "3.5.30"]


def adoption_result(ours) -> str:
    return unwrapped(ours.inv("adopt", guide.ALL[0]).ok().stdout).splitlines()[-1]


@pytest.mark.parametrize("version", VERSIONS)
def test_full_database_is_adopted_and_repaired_by_space(
    project: NewProject, bare: Hosts, version: str
) -> None:
    settings = {**CLUSTER, "quota-backend-bytes": 8_000_000}
    kind = replace(KUBESPRAY, version=version, settings=settings)
    ours = built(project, bare, kind, NAMES)
    put = f"yes | head -c 900000 | {kind.etcdctl(FIRST)} put /big"
    filled = bare.sh(FIRST, f"for n in $(seq 50); do {put} 2>&1 || break; done")
    assert "database space exceeded" in filled

    assert "inv space" in ours.inv("adopt", guide.ALL[0], "--dry-run").ok().stderr
    assert "inv space" in adoption_result(ours)
    ours.inv("space", "--yes").ok()
    assert bare.sh(FIRST, put) == "OK"
    ours.inv("deploy").ok()


@pytest.mark.parametrize("version", VERSIONS)
def test_corrupt_cluster_is_not_taken_over(
    project: NewProject, bare: Hosts, version: str
) -> None:
    ours = built(project, bare, Installation(version, CLUSTER), NAMES)
    alarm = {"action": "ACTIVATE", "memberID": 1, "alarm": "CORRUPT"}
    with closing(HTTPConnection(guide.ALL[0], 2379, timeout=10)) as gateway:
        gateway.request("POST", "/v3/maintenance/alarm", json.dumps(alarm))
        assert b"CORRUPT" in gateway.getresponse().read()
    pids = bare.each("systemctl show -P MainPID etcd")

    if version.startswith("3.4."):
        assert "inv check-data" in adoption_result(ours)
        ours.inv("deploy", "--yes").failed(5, "CORRUPT")
    else:
        ours.refuses(3, "CORRUPT", task=("adopt", guide.ALL[0]), kind="unhealthy")
    assert bare.each("systemctl show -P MainPID etcd") == pids


def test_takeover_gives_every_member_the_newest_patch_release(
    project: NewProject, bare: Hosts
) -> None:
    kind = replace(KUBESPRAY, version="3.5.16", settings=CLUSTER)
    ours = built(project, bare, kind, NAMES)
    guide.programs(bare, "3.5.30", RELEASE.lstrip("/"))
    kind.write(bare, "etcd02", NAMES)
    bare.sh("etcd02", "systemctl restart etcd")

    assert "3.5.16 and 3.5.30" in adoption_result(ours)
    assert reread(ours)["cluster"]["version"] == "3.5.30"
    ours.inv("backup").ok()
    ours.inv("deploy").ok()
    taken_over(ours, bare, "3.5.30")
    assert bare.sh(FIRST, f"{kind.etcdctl(FIRST)} get /before") == "/before\n1"
