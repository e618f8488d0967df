"""Tests for member.sh, which detects, stops and starts each kind of member."""

import pytest

from etcdops import host_scripts, paths
from etcdops.errors import HostError
from etcdops.formats.etcd.runtime import (
    AdoptedUnit,
    Container,
    KubeadmPods,
    ManagedUnit,
)
from etcdops.remote.hosts import apply
from etcdops.remote.hosts.facts import read_runtime
from etcdops.tasks.restore import host_steps
from tests.support.fakes.hosts import FakeHosts

pytestmark = pytest.mark.linux

RECORDS = {
    "adopted": "# How it runs.\nUNIT=member.service\nDATA_DIR=/srv/a\nWAL_DIR=/srv/b\n",
    "kubeadm": "MANAGER=kubeadm\nDATA_DIR=/var/lib/etcd\n",
    "container": "MANAGER=Podman\nDATA_DIR=/srv/a\n",
}
PRINT = """find_member
printf '%s\\n' "$member_kind" "$member_unit" "$member_manager" "$member_data" \
"$member_wal"
"""
MANIFESTS = {
    f"/etc/kubernetes/manifests/{pod}.yaml"
    for pod in ("etcd", "kube-apiserver", "kube-scheduler")
}


@pytest.mark.parametrize(
    ("kind", "model", "wal"),
    [
        ("own", ManagedUnit, paths.WAL_DIR),
        ("adopted", AdoptedUnit, "/srv/b"),
        ("kubeadm", KubeadmPods, "/var/lib/etcd/member/wal"),
        ("container", Container, "/srv/a/member/wal"),
    ],
)
def test_script_and_model_agree(
    fake_hosts: FakeHosts, kind: str, model: type, wal: str
) -> None:
    if kind in RECORDS:
        fake_hosts["etcd01"].put(paths.ADOPTED, RECORDS[kind])
    host = fake_hosts.run().fleet["etcd01"]
    runtime = read_runtime(host)
    assert type(runtime) is model
    said = host.run(host_scripts.MEMBER.then(PRINT)).stdout.splitlines()
    assert said == [kind, runtime.unit, runtime.manager, runtime.data_dir, wal]


def test_only_two_scripts_read_the_adoption_record() -> None:
    readers = {
        path.name
        for path in paths.FILES.rglob("*.sh")
        for line in path.read_text().splitlines()
        if paths.ADOPTED in line and not line.startswith("#")
    }
    # check-cluster.sh precedes every script, even those without member.sh.
    assert readers == {"member.sh", "check-cluster.sh"}


def test_an_adopted_member_is_stopped_by_its_own_unit(fake_hosts: FakeHosts) -> None:
    fake = fake_hosts["etcd01"]
    fake.put(paths.ADOPTED, RECORDS["adopted"])
    for unit in ("member.service", paths.SERVICE):
        fake.put(f"{paths.UNITS}/{unit}")
        fake.start(unit)
    apply.control_etcd(fake_hosts.run().fleet["etcd01"], "stop", seconds=5)
    assert not fake.is_active("member.service")
    assert fake.is_active(paths.SERVICE)


def test_pods_stop_and_start_together(fake_hosts: FakeHosts) -> None:
    fake = fake_hosts["etcd01"]
    fake.put(paths.ADOPTED, RECORDS["kubeadm"])
    for path in (*MANIFESTS, f"{paths.UNITS}/kubelet.service"):
        fake.put(path)
    host = fake_hosts.run().fleet["etcd01"]
    apply.control_etcd(host, "stop", seconds=5)
    assert MANIFESTS.isdisjoint(fake.files())
    apply.control_etcd(host, "start", seconds=5)
    assert fake.files().keys() >= MANIFESTS


def test_undoing_a_restore_puts_the_pod_manifests_back(fake_hosts: FakeHosts) -> None:
    """This must work even if etcd was not running, in which case no task starts it."""
    fake = fake_hosts["etcd01"]
    fake.put(paths.ADOPTED, RECORDS["kubeadm"])
    for path in (*MANIFESTS, f"{paths.UNITS}/kubelet.service"):
        fake.put(path)
    before = fake.files()
    host = fake_hosts.run().fleet["etcd01"]
    host_steps.step(host, "halt", "some-id")
    assert MANIFESTS.isdisjoint(fake.files())
    host_steps.step(host, "undo", "some-id")
    assert fake.files() == before


@pytest.mark.parametrize("verb", ["start", "stop", "restart"])
def test_container_managed_by_another_tool_is_not_controlled(
    fake_hosts: FakeHosts, verb: str
) -> None:
    fake_hosts["etcd01"].put(paths.ADOPTED, RECORDS["container"])
    with pytest.raises(HostError, match="only Podman"):
        apply.control_etcd(fake_hosts.run().fleet["etcd01"], verb, seconds=5)


@pytest.mark.parametrize(
    ("age", "crashes", "is_running"),
    [(0, True, False), (1, True, False), (0, False, True), (60, True, True)],
)
def test_new_container_counts_only_if_it_keeps_running(
    fake_hosts, age, crashes, is_running
):
    """The crash happens during the wait, which an older container does not cause."""
    fake = fake_hosts["etcd01"]
    fake.put(paths.ADOPTED, "MANAGER=Podman\nDATA_DIR=/data\n")
    pid = fake.process("/usr/local/bin/etcd", ["etcd"])
    fake.put(f"/proc/{pid}/root/data/member/snap/db")
    fake.put(f"/proc/{pid}/stat", f"{pid} (etcd) S {'0 ' * 18}{(100 - age) * 100} 0\n")
    fake.program("sleep", f"rm -r /proc/{pid}" if crashes else "")
    script = host_scripts.MEMBER.then('find_member; echo "$member_pid"')
    printed = fake_hosts.run().fleet["etcd01"].run(script).stdout
    assert printed.split() == ([str(pid)] if is_running else [])
