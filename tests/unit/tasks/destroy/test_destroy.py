"""Which etcd installations destroy may remove."""

from __future__ import annotations

from dataclasses import replace

import pytest

from etcdops import paths
from etcdops.errors import Refused
from etcdops.host_results import HostResults
from etcdops.remote.hosts.facts import HostFacts, Listener
from etcdops.tasks.destroy.destroy import DestroyPlan, belongs_to_other_tool, destroy
from etcdops.tasks.restore import restore_preflight
from etcdops.tasks.restore.old_cluster import OldCluster
from tests.unit.build import NAMES, config, fresh, path, serving
from tests.unit.fleet import FakeFleet, run_of

OURS = replace(serving(), unit_text="# Written by etcdops\n")
CASES = {
    "an empty host": (fresh(), False),
    "our member": (OURS, False),
    "it runs without our variables": (replace(OURS, running={}), True),
    "another unit": (fresh(paths={paths.UNIT: path()}, unit_text="[Unit]\n"), True),
    "a container": (fresh(listeners=(Listener(2379, 77, "etcd"),)), True),
    "only the certificates of another": (fresh(paths={paths.CLIENT_CA: path()}), True),
    "only our certificates": (
        fresh(paths={paths.CLIENT_CA: path(), paths.TRUST: path()}),
        False,
    ),
}


@pytest.mark.parametrize(("fact", "is_foreign"), CASES.values(), ids=CASES)
def test_the_etcd_of_another_tool_is_recognized(
    fact: HostFacts, is_foreign: bool
) -> None:
    assert belongs_to_other_tool(fact) == is_foreign


def test_running_member_missing_from_config_is_refused(monkeypatch) -> None:
    """It would keep serving, and no backup would contain its later writes."""
    run = run_of(FakeFleet())
    run.config = config(members=NAMES[:2])
    facts = {name: replace(serving(name), unit_text=OURS.unit_text) for name in NAMES}
    del facts["etcd03"]
    plan = DestroyPlan(run, OldCluster(HostResults(facts)), {}, True, None)
    monkeypatch.setattr(DestroyPlan, "plan", lambda *_: plan)
    monkeypatch.setattr(restore_preflight, "_responds", lambda *_: True)
    with pytest.raises(Refused) as refused:
        destroy(run, delete_data=True)
    assert [reason.kind for reason in refused.value.reasons] == ["not-in-config"]
