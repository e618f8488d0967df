"""Advice to restore is dropped during and after a restore."""

from dataclasses import replace

import pytest

from etcdops.errors import Locked, Reason
from etcdops.formats.etcd import restore_state
from etcdops.formats.etcd.running_restore import refuse_during_restore
from etcdops.host_results import HostResults
from etcdops.remote.runs.archiver_record import ArchiverRecord
from etcdops.remote.runs.upkeep_record import UpkeepRecord
from etcdops.tasks.repair.cluster_state import ClusterState
from etcdops.tasks.repair.plan import plan_repair
from tests.support.builders.cluster_state import config, silent
from tests.support.builders.wal_archives import HOUR, ID, base, health, record
from tests.support.recordings.snapshots import NOW

ADVICE = "this cluster is new; `inv restore latest`"
RESTORED = health([], [base(1, 30)], [record(ID, "restore", NOW - HOUR)])


def views(*rows):
    member = replace(silent(), restore=restore_state.parse(rows))
    return HostResults({"etcd01": member})


def test_running_restore_replaces_advice():
    running = views(
        ["restore", "swapped", "r1"], ["restore", "running", "restore by ann@laptop"]
    )
    plan = plan_repair(ClusterState(config(), running))
    assert plan.problems == [Reason("restore by ann@laptop is in progress")]
    assert [*plan.procedures.values()] == [["wait until it has finished"]]
    with pytest.raises(Locked, match="in progress"):
        refuse_during_restore(running)


def test_interrupted_restore_keeps_its_advice():
    interrupted = views(["restore", "swapped", "r1"])
    plan = plan_repair(ClusterState(config(), interrupted))
    assert restore_state.UNFINISHED_RESTORE_HINT in str(plan)


@pytest.mark.parametrize(("hours_ago", "is_shown"), [(2, False), (0.5, True)])
def test_failures_from_before_a_restore_are_dropped(hours_ago, is_shown):
    ended = NOW - hours_ago * HOUR
    store = replace(RESTORED, last_try=ArchiverRecord(ended=ended, error=ADVICE))
    assert bool(store.archiver_failure) is is_shown
    failed = {"timeline": ADVICE, "clients": "a certificate expires"}
    upkeep = UpkeepRecord(began=ended, ended=ended, exit_code=5, failed=failed)
    left = upkeep.after_restore(store.switched_at).failed
    assert ("timeline" in left, "clients" in left) == (is_shown, True)
