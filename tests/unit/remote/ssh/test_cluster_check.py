"""The check that precedes every host script."""

import pytest

from etcdops import paths
from etcdops.errors import OtherCluster, Refused, refusal_kinds
from etcdops.recovery.repository.source_cluster import source_config
from etcdops.recovery.snapshots import record_metrics
from etcdops.remote.runs.run import Run
from etcdops.remote.ssh.cluster_check import MARKER, ClusterCheck
from etcdops.remote.ssh.command_result import CommandResult
from tests.support.builders.cluster_state import NAMES, config
from tests.support.fakes.hosts import FakeHosts

OURS = config().cluster.name
EVERYWHERE = dict.fromkeys(NAMES, "ran\n")


def outputs(run: Run) -> dict[str, str]:
    return run.fleet.try_all(lambda host: host.run("echo ran").stdout)


@pytest.mark.parametrize(
    ("path", "text"),
    [
        (paths.IDENTITY, '{\n  "cluster": "NAME",\n  "cluster_id": "ab"\n}\n'),
        (paths.IDENTITY, '{"cluster_id":"ab","cluster":"NAME"}'),
        (paths.ADOPTED, "CLUSTER_ID=ab\nCLUSTER=NAME\n"),
    ],
)
def test_only_a_different_name_is_refused(
    fake_hosts: FakeHosts, path: str, text: str
) -> None:
    fake_hosts["etcd01"].put(path, text.replace("NAME", OURS))
    fake_hosts["etcd02"].put(path, text.replace("NAME", f"{OURS}2"))
    fake_hosts["etcd03"].put(path, text[:16])  # truncated
    with pytest.raises(Refused) as caught:
        outputs(fake_hosts.run())
    assert refusal_kinds(caught.value) == {"other-cluster": ["etcd02"]}
    assert outputs(fake_hosts.run(on_other_cluster="warn")) == EVERYWHERE


def test_only_a_minority_is_skipped(fake_hosts: FakeHosts) -> None:
    run = fake_hosts.run(on_other_cluster="skip")
    fake_hosts["etcd03"].put(paths.ADOPTED, "CLUSTER=other\n")
    assert [*outputs(run)] == ["etcd01", "etcd02"]
    fake_hosts["etcd02"].put(paths.ADOPTED, "CLUSTER=other\n")
    with pytest.raises(Refused):
        outputs(run)


def test_backup_of_another_cluster_can_use_our_hosts(fake_hosts: FakeHosts) -> None:
    fake_hosts["etcd01"].put(paths.ADOPTED, f"CLUSTER={OURS}\n")
    run = fake_hosts.run()
    assert outputs(run.with_config(source_config(run.config, "other"))) == EVERYWHERE


def test_backup_is_not_recorded_in_another_clusters_metrics(
    fake_hosts: FakeHosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    script = record_metrics.host_scripts.COMMON.then("touch /tmp/recorded")
    monkeypatch.setattr(record_metrics.host_scripts, "RECORD_METRICS", script)
    fake_hosts["etcd03"].put(paths.ADOPTED, "CLUSTER=other\n")
    record_metrics.record(fake_hosts.run(on_other_cluster="warn"), "backup", 1)
    recorded = [name for name in NAMES if "/tmp/recorded" in fake_hosts[name].files()]
    assert recorded == ["etcd01", "etcd02"]


def test_two_of_five_hosts_are_a_minority() -> None:
    check = ClusterCheck(config(members=(*NAMES, "etcd04", "etcd05")), "skip", print)
    errors = [OtherCluster("other", name) for name in NAMES]
    check.refuse(errors[:2])
    with pytest.raises(Refused) as caught:
        check.refuse(errors)
    assert caught.value.kind == "summary"


@pytest.mark.parametrize("policy", ["refuse", "skip", "warn"])
def test_relayed_script_is_checked_unless_that_would_only_warn(policy) -> None:
    script = ClusterCheck(config(), policy, print).guard("true", is_relayed=True)
    assert (script == "true") == (policy == "warn")


def test_each_other_cluster_is_named_once(fake_hosts: FakeHosts, capsys) -> None:
    for name, cluster in zip(NAMES, ("red", "red", "blue"), strict=True):
        fake_hosts[name].put(paths.ADOPTED, f"CLUSTER={cluster}\n")
    outputs(fake_hosts.run(on_other_cluster="warn"))
    warnings = capsys.readouterr().err
    assert (warnings.count("cluster red"), warnings.count("cluster blue")) == (1, 1)
    with pytest.raises(Refused) as caught:
        outputs(fake_hosts.run())
    assert "blue" in str(caught.value.reasons[-1])


def test_refusal_names_its_host() -> None:
    result = CommandResult(0, f"{MARKER}\tother\n", "", 0.0)
    with pytest.raises(OtherCluster) as caught:
        ClusterCheck(config(), "refuse", print).evaluate("etcd02", result)
    assert caught.value.host == "etcd02"
