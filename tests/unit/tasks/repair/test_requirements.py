"""The plan knows what its tasks require: voters, space, and hosts that respond."""

from dataclasses import replace
from typing import Any

import pytest

from etcdops.errors import OpsError, Reason, Unreachable
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.hung_data import HungData
from etcdops.formats.etcd_files.stored_data import StoredData
from etcdops.formats.etcd_files.verify import RecordedMember
from etcdops.host_results import HostResults
from etcdops.output import MIB
from etcdops.tasks.monitoring.expiry import CA_HINT, EXTERNAL_CA_HINT
from etcdops.tasks.repair.cluster_state import ClusterState, RestoreSource
from etcdops.tasks.repair.plan import plan_repair
from tests.support.builders.cluster_state import (
    NAMES,
    config,
    peer_url,
    silent,
    view,
)

OK = view("etcd01")
WAITING = view("etcd01", healthy=False, members=None)
STOPPED = silent()
EMPTY = silent(lost_data=True)
NEW = silent(is_new=True)
DAMAGED = silent(failure="invalid database")
AWAY = Unreachable("no answer")
PLENTY = 1 << 40


def state(*answers: View | OpsError, **known: Any) -> ClusterState:
    return ClusterState(
        config(), HostResults(dict(zip(NAMES, answers, strict=True))), **known
    )


def steps(cluster: ClusterState, route: int = 0) -> list[str]:
    return [
        step.command or str(step) for step in plan_repair(cluster).routes[route].steps
    ]


def database(*learners: str, last_entry: int = 9) -> StoredData:
    members = tuple(
        RecordedMember("1", name, (peer_url(name),), (), name in learners)
        for name in NAMES
    )
    return StoredData(PLENTY, last_entry=last_entry, members=members)


def test_stopped_learner_does_not_make_a_quorum() -> None:
    cluster = state(AWAY, EMPTY, STOPPED, stored={"etcd03": database("etcd03")})
    assert cluster.voters == ["etcd01", "etcd02"]
    routes = plan_repair(cluster).routes
    assert [bool(route.loss) for route in routes] == [False, True, True]
    assert "unmounted" in routes[0].condition
    assert steps(cluster, 1)[-1] == "inv recover"


def test_plan_for_three_voters_does_not_depend_on_their_databases() -> None:
    cluster = state(AWAY, EMPTY, STOPPED)
    with_database = replace(cluster, stored={"etcd03": database()})
    assert plan_repair(with_database) == plan_repair(cluster)


@pytest.mark.parametrize(("last_entry", "learners"), [(8, []), (10, ["etcd03"])])
def test_newest_database_decides_who_is_a_learner(last_entry, learners) -> None:
    stored = {"etcd01": database(), "etcd03": database("etcd03", last_entry=last_entry)}
    assert state(STOPPED, EMPTY, STOPPED, stored=stored).joining == learners


def test_member_list_overrules_a_database() -> None:
    assert not state(OK, OK, STOPPED, stored={"etcd03": database("etcd03")}).joining


@pytest.mark.parametrize("never_joined", [[], ["etcd03"]])
def test_release_that_loses_promotions_needs_more_evidence(never_joined) -> None:
    cluster = state(AWAY, EMPTY, STOPPED, stored={"etcd03": database("etcd03")})
    old = replace(cluster, config=config("3.5.16"), never_joined=never_joined)
    assert old.joining == never_joined


def disk(free: int, files: int = 0, size: int = 0) -> StoredData:
    return StoredData(free * MIB, files * MIB, size * MIB)


FULL = silent(free_bytes=MIB)
SPACE: dict[str, tuple[tuple[View, ...], dict[str, StoredData], dict[str, int]]] = {
    "start": ((FULL, OK, OK), {"etcd01": disk(1)}, {"etcd01": 138}),
    "enough to start": ((STOPPED, OK, OK), {"etcd01": disk(100)}, {}),
    "replace": ((EMPTY, OK, OK), {"etcd01": disk(100)}, {"etcd01": 428}),
    "recover": (
        (STOPPED, DAMAGED, DAMAGED),
        {"etcd01": disk(999, 200, 100), "etcd02": disk(100), "etcd03": disk(456)},
        {"etcd02": 372},
    ),
    "recover copies the WAL": (
        (STOPPED, DAMAGED, DAMAGED),
        {"etcd01": disk(500, 400, 1), "etcd02": disk(500, 400)},
        {"etcd01": 316},
    ),
    "restore": ((EMPTY, EMPTY, EMPTY), {"etcd01": disk(600)}, {"etcd01": 272}),
    "recover with an empty host": (
        (STOPPED, EMPTY, DAMAGED),
        {"etcd01": disk(400, 1, 1), "etcd02": disk(400), "etcd03": disk(400)},
        {"etcd02": 128},
    ),
    "recover with a new host": (
        (STOPPED, DAMAGED, NEW),
        {"etcd01": disk(400, 1, 1), "etcd02": disk(400), "etcd03": disk(400)},
        {"etcd03": 128},
    ),
}


@pytest.mark.parametrize("case", SPACE)
def test_plan_states_how_much_space_its_task_needs(case: str) -> None:
    views, stored, missing = SPACE[case]
    cluster = state(*views, stored=stored, backup=RestoreSource(size=300 * MIB))
    assert [step for step in steps(cluster, -1) if "free" in step] == [
        f"on {name}, free at least {size} MiB for /var/lib/etcd, but delete none of"
        " etcd's files"
        for name, size in missing.items()
    ]


def test_full_disk_under_an_unmounted_data_disk_needs_no_space() -> None:
    cluster = state(STOPPED, EMPTY, DAMAGED, stored={"etcd02": disk(0)})
    assert "on etcd02, mount the data disk" in steps(cluster)
    assert not [step for step in steps(cluster) if "free" in step]


def test_quorum_is_regained_before_a_hung_disk_is_repaired() -> None:
    cluster = state(HungData("hung", hint="repair it"), STOPPED, WAITING)
    assert steps(cluster) == ["inv start etcd02", "on etcd01, repair it", "inv start"]
    assert plan_repair(cluster).routes[1].condition == "etcd01 is beyond repair"


def test_command_that_timed_out_is_not_an_ssh_error() -> None:
    first, *_ = steps(state(OpsError("took too long"), OK, OK, stalled=["etcd01"]))
    assert first == "etcd01: find out why commands do not finish there"


@pytest.mark.parametrize(
    ("views", "route", "expected"),
    [
        ((STOPPED, STOPPED, STOPPED), 0, ["inv rotate-ca", "inv start"]),
        ((AWAY, WAITING, WAITING), 1, ["inv rotate-ca --without=etcd01"]),
        ((DAMAGED, DAMAGED, WAITING), 0, ["inv rotate-ca", "inv recover"]),
    ],
)
def test_expired_cas_are_replaced_first(views, route, expected) -> None:
    cluster = state(*views, expired=[Reason("expired", CA_HINT)])
    assert steps(cluster, route)[: len(expected)] == expected


@pytest.mark.parametrize(
    ("hint", "text", "command"),
    [
        (CA_HINT, CA_HINT.label, "inv rotate-ca"),
        (EXTERNAL_CA_HINT, EXTERNAL_CA_HINT, ""),
    ],
    ids=["own CA", "external CA"],
)
def test_only_an_own_ca_is_rotated_and_with_its_warning(hint, text, command) -> None:
    cluster = state(STOPPED, STOPPED, STOPPED, expired=[Reason("expired", hint)])
    first, *_ = plan_repair(cluster).routes[0].steps
    assert (first.text, first.command) == (text, command)
