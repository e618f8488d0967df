"""The state of the cluster whose data a restore is about to replace."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from etcdops import paths
from etcdops.errors import HostError, HostsFailed, OpsError, Refused, Unreachable
from etcdops.formats.etcd.etcdctl_output import View
from etcdops.formats.etcd.restore_state import RestoreState
from etcdops.formats.etcd.runtime import KubeadmPods
from etcdops.formats.etcd_files.stored_data import StoredData
from etcdops.formats.etcd_files.verify import RecordedMember
from etcdops.host_results import HostResults
from etcdops.remote.hosts.effective_settings import EffectiveSettings
from etcdops.remote.hosts.facts import HostFacts, UnitFact
from etcdops.remote.hosts.restart_state import RestartState
from etcdops.remote.runs.run import Run
from etcdops.tasks.restore import old_cluster
from etcdops.tasks.restore.old_cluster import OldCluster, lost_hosts_hint
from tests.support.builders.cluster_state import (
    CLUSTER_ID,
    NAMES,
    config,
    fresh,
    member,
    peer_url,
    serving,
    silent,
    status,
    view,
    with_restore,
)
from tests.support.fakes.fleet import PresetFleet, run_of
from tests.support.recordings.snapshots import manifest

ALONE = serving("etcd01", view=view("etcd01", healthy=False))


def without(*lost: str, rest: HostFacts) -> OldCluster:
    answers = {
        name: Unreachable("no answer", host=name) if name in lost else rest
        for name in NAMES
    }
    return OldCluster(HostResults(answers))


@pytest.mark.parametrize(
    ("old", "advice"),
    [
        # The lost hosts could serve the old data alongside the restored cluster.
        (without("etcd02", "etcd03", rest=ALONE), "inv status"),
        (without("etcd03", rest=ALONE), "remove them from config.yaml"),
        (without(*NAMES, rest=ALONE), "remove them from config.yaml"),
        # recover would have nothing to recover.
        (
            without("etcd02", "etcd03", rest=fresh("etcd01")),
            "remove them from config.yaml",
        ),
        # This cluster has a quorum without the lost host.
        (without("etcd03", rest=serving("etcd01")), "inv remove-member etcd03"),
    ],
)
def test_lost_hosts_hint_never_abandons_an_old_quorum(
    old: OldCluster, advice: str
) -> None:
    hint = lost_hosts_hint(config(), old)
    ways = {"inv status", "remove them from config.yaml", "inv remove-member etcd03"}
    assert {way for way in ways if way in hint} == {advice}


def test_members_missing_from_config_yaml_are_listed() -> None:
    old = OldCluster(HostResults({"etcd01": serving("etcd01")}))
    assert old.abandoned_members(config(members=("etcd01",))) == [
        f"{name} ({peer_url(name)})" for name in NAMES[1:]
    ]


@pytest.mark.parametrize(
    ("host", "warns"),
    [
        (serving("etcd01", view=View()), True),
        (serving("etcd01"), False),
        (fresh("etcd01"), False),
    ],
    ids=["silent", "serving", "empty"],
)
def test_warns_of_newer_data_only_if_no_member_responds(host, warns):
    warning = without(rest=host).newer_data_warning(None)
    assert ("may be newer than this backup" in warning) is warns
    assert bool(warning) is warns


DOWN = Unreachable("no route")
DENIED = HostError("permission denied")
PODS = KubeadmPods(manager="kubeadm", data_dir=paths.STATE_DIR)


def cluster(*hosts: HostFacts | OpsError) -> OldCluster:
    return OldCluster(HostResults(dict(zip(NAMES, hosts, strict=False))))


def reporting(**known: Any) -> HostFacts:
    return serving("etcd01", view=view("etcd01", status=status("etcd01", **known)))


def stopped(**known: Any) -> HostFacts:
    return serving("etcd01", unit=UnitFact(), **{"view": silent(), **known})


def restoring(**state: Any) -> HostFacts:
    return with_restore(stopped(), RestoreState(**state))


DAMAGED = stopped(view=silent(failure="crc mismatch"))
RECOVERING = restoring(blocked_by=paths.RECOVERY)
SEPARATE = serving(
    "etcd02",
    view=view(
        "etcd01",
        status=status("etcd02", leader="etcd02", cluster_id=7),
        members=(member("etcd02"),),
    ),
)


@pytest.mark.parametrize(
    ("hosts", "name", "expected"),
    [
        (
            (serving("etcd01"), serving("etcd02"), stopped()),
            "running",
            ["etcd02", "etcd01"],
        ),
        ((serving("etcd01"), fresh("etcd01"), stopped()), "stopped", ["etcd03"]),
        ((DAMAGED, fresh("etcd01"), stopped()), "survivors", ["etcd03"]),
        ((DAMAGED, stopped()), "damaged", {"etcd01": "crc mismatch"}),
        ((ALONE, serving("etcd01"), stopped()), "with_quorum", ["etcd02"]),
        ((serving("etcd01"), SEPARATE, stopped()), "cluster_ids", {CLUSTER_ID, 7}),
        ((serving("etcd01"), fresh("etcd01", runtime=PODS)), "is_kubeadm", True),
        ((serving("etcd01"),), "is_kubeadm", False),
        ((serving("etcd01"), serving("etcd02")), "split", None),
        ((serving("etcd01"), stopped(), fresh("etcd01")), "recorded_id", "c1"),
        (
            (serving("etcd01"), serving("etcd01", identity={"cluster_id": "7"})),
            "recorded_id",
            "",
        ),
        ((fresh("etcd01"),), "recorded_id", ""),
        ((reporting(revision=5), reporting(revision=9), stopped()), "revision", 9),
        ((stopped(),), "revision", 0),
        ((reporting(db_size=5), stopped(database_size=9)), "database_size", 9),
        ((reporting(db_size=9), stopped(database_size=5)), "database_size", 9),
        ((DOWN,), "database_size", 0),
        ((serving("etcd01"), restoring(set_aside=("a",))), "unfinished", ""),
        ((serving("etcd01"), RECOVERING), "unfinished", paths.RECOVERY),
        ((serving("etcd01"), RECOVERING), "unfinished_swap", ""),
        ((RECOVERING, restoring(swapped=("a",)), fresh("etcd01")), "unfinished", "a"),
        ((restoring(blocked_by="a"), RECOVERING), "stopped_by_recover", ["etcd02"]),
        ((fresh("etcd01"), restoring(swapped=("a",))), "may_have_served", True),
        (
            (fresh("etcd01"), restoring(swapped=("a",), blocked_by="a")),
            "may_have_served",
            False,
        ),
    ],
)
def test_cluster_state_follows_from_the_hosts(hosts, name, expected) -> None:
    assert getattr(cluster(*hosts), name) == expected


MOVED = stopped(conf={"ETCD_INITIAL_ADVERTISE_PEER_URLS": "https://192.0.2.99:2380"})
FIVE_MEMBERS = EffectiveSettings(
    {"initial-cluster": ",".join(f"etcd0{number}=URL" for number in range(1, 6))}
)
ONE_OF_FIVE = stopped(next_start=RestartState(settings=FIVE_MEMBERS))


@pytest.mark.parametrize(
    ("hosts", "intact"),
    [
        ((stopped(), DOWN, stopped()), ["etcd01", "etcd03"]),
        ((stopped(), DAMAGED, stopped()), ["etcd01", "etcd03"]),
        ((stopped(), DAMAGED, DOWN), []),
        ((stopped(), RECOVERING, DOWN), ["etcd01", "etcd02"]),
        ((stopped(), with_restore(DAMAGED, RECOVERING.view.restore), DOWN), []),
        ((stopped(), MOVED, MOVED), [*NAMES]),
        ((MOVED, MOVED, MOVED), []),
        ((ONE_OF_FIVE, ONE_OF_FIVE, ONE_OF_FIVE), [*NAMES]),
        ((stopped(), ONE_OF_FIVE, DOWN), []),  # config.yaml omits two voters
    ],
)
def test_intact_quorum_has_only_voters_that_can_start(hosts, intact) -> None:
    assert cluster(*hosts).intact_quorum(config()) == intact


@pytest.mark.parametrize(
    ("version", "third", "intact"),
    [
        ("3.6.16", stopped(), []),
        # This release does not store a promotion, so the host's identity decides.
        ("3.5.19", stopped(identity={}), []),
        ("3.5.19", stopped(), ["etcd01", "etcd03"]),
    ],
)
def test_stored_learner_does_not_count_toward_a_quorum(version, third, intact) -> None:
    learner = RecordedMember("3", "etcd03", (peer_url("etcd03"),), learner=True)
    stored = {"etcd03": StoredData(0, members=(learner,))}
    old = replace(cluster(stopped(), DOWN, third), stored=stored)
    assert old.intact_quorum(config(version)) == intact


def test_split_brain_takes_precedence_over_advice_on_lost_hosts() -> None:
    old = cluster(serving("etcd01"), SEPARATE, DOWN)
    assert old.split
    assert lost_hosts_hint(config(), old).startswith(str(old.split))


@pytest.mark.parametrize(
    ("hosts", "backup_id", "command"),
    [
        ((DAMAGED, stopped()), "c1", "inv recover"),
        ((DAMAGED, stopped(runtime=PODS)), "c1", "inv restore --from-member=etcd01"),
        ((DAMAGED, stopped()), "7", "inv restore --from-member=MEMBER"),
        ((DAMAGED, fresh("etcd01")), None, "inv restore --from-member=etcd01"),
        ((fresh("etcd01"), stopped()), "c1", "inv restore --from-member=etcd02"),
    ],
)
def test_newer_data_warning_has_the_command_that_keeps_the_data(
    hosts, backup_id, command
) -> None:
    backup = backup_id and manifest(cluster_id=backup_id)
    assert cluster(*hosts).newer_data_warning(backup).endswith(f" `{command}`")


def outcome(read: Callable[[Run], OldCluster], *hosts: HostFacts | OpsError) -> object:
    """Return the hosts that ``read`` returns, its refusal kind, or host errors."""
    results = dict(zip(NAMES, hosts, strict=False))
    try:
        return set(read(run_of(PresetFleet(results))).facts)
    except Refused as refusal:
        return refusal.kind
    except HostsFailed as error:
        return list(error.reasons)


@pytest.mark.parametrize(
    ("hosts", "expected"),
    [
        ((serving("etcd01"), fresh("etcd01")), {"etcd01", "etcd02"}),
        ((serving("etcd01", runtime=PODS),), {"etcd01"}),
        (
            (serving("etcd01", runtime=replace(PODS, data_dir="/srv")),),
            "runs-in-container",
        ),
        ((serving("etcd01", runtime=PODS), serving("etcd01")), "partly-left-kubeadm"),
        ((serving("etcd01"), DOWN), [DOWN]),
        ((serving("etcd01"), DOWN, DENIED), [DOWN, DENIED]),
    ],
)
def test_restore_requires_every_host_and_replaceable_data(hosts, expected) -> None:
    assert outcome(old_cluster.read, *hosts) == expected


@pytest.mark.parametrize(("error", "is_lost"), [(DOWN, True), (DENIED, False)])
def test_only_an_unreachable_host_is_suggested_for_removal(error, is_lost) -> None:
    with pytest.raises(HostsFailed) as failed:
        old_cluster.read(
            run_of(PresetFleet({"etcd01": serving("etcd01"), "etcd02": error}))
        )
    assert ("inv remove-member etcd02" in failed.value.hint) is is_lost


@pytest.mark.parametrize(
    ("hosts", "expected"),
    [
        ((serving("etcd01"), DOWN), {"etcd01"}),
        ((serving("etcd01"), DOWN, DENIED), [DENIED]),
        ((DOWN, DOWN), [DOWN, DOWN]),
    ],
)
def test_recovery_treats_only_unreachable_hosts_as_lost(hosts, expected) -> None:
    assert outcome(old_cluster.read_reachable, *hosts) == expected
