"""leave-kubeadm.sh, which moves etcd out of its pod and back, run on a fake host."""

import pytest

from etcdops import host_scripts, paths
from etcdops.errors import HostError
from tests.support.fakes.hosts import FakeHost, FakeHosts

pytestmark = pytest.mark.linux

MANIFEST = "/etc/kubernetes/manifests/etcd.yaml"
MEMBER = f"{paths.STATE_DIR}/member"
IN_POD = {
    MANIFEST: "their pod",
    f"{MEMBER}/db": "their data",
    "/etc/etcd/notes": "their notes",
    "/etc/systemd/system/kubelet.service": "their kubelet",
    "/usr/local/bin/etcdctl": "their etcdctl",
}
STAGES = ("not begun", "pod stopped", "data moved", "unit installed")


@pytest.fixture
def host(fake_hosts: FakeHosts) -> FakeHost:
    host = fake_hosts["etcd02"]
    for path, text in IN_POD.items():
        host.put(path, text)
    return host


def call(fake_hosts: FakeHosts, function: str) -> None:
    fake_hosts.run().fleet["etcd02"].run(host_scripts.LEAVE_KUBEADM.then(function))


def move(fake_hosts: FakeHosts, until: str = STAGES[-1]) -> None:
    """Stop the pod, and then imitate takeover.sh and apply.sh."""
    host, done = fake_hosts["etcd02"], STAGES[: STAGES.index(until) + 1]
    if "pod stopped" in done:
        call(fake_hosts, "stop_container")
        assert MANIFEST not in host.files()
    if "data moved" in done:
        host.path(paths.DATA_DIR).mkdir()
        host.path(MEMBER).rename(host.path(f"{paths.DATA_DIR}/member"))
        host.put(MEMBER, "etcdops has moved this folder")
    if "unit installed" in done:
        for path in (paths.UNIT, paths.CONF, "/usr/local/bin/etcdctl"):
            host.put(path, "ours")
        host.path("/etc/etcd/adopted").mkdir()
        host.start("etcd.service")


def fail_once(host: FakeHost, program: str, pattern: str) -> None:
    """Make ``program`` fail the first time that its arguments match the pattern."""
    host.program(
        program,
        f'case "$*" in {pattern}) ! mkdir /run/failed 2>/dev/null || exit 1 ;; esac\n'
        f'exec "$FAKE/real/{program}" "$@"',
    )


@pytest.mark.parametrize("stage", STAGES)
def test_rollback_restores_every_file_and_can_be_repeated(
    fake_hosts: FakeHosts, host: FakeHost, stage: str
) -> None:
    move(fake_hosts, until=stage)
    for _ in range(2):
        call(fake_hosts, "back_to_container")
        assert host.files() == IN_POD
    assert not host.is_active("etcd.service")


@pytest.mark.parametrize(
    ("program", "pattern"),
    [("mv", "*/member"), ("tar", "-x*"), ("rm", "*moved-by-etcdops")],
)
def test_interrupted_rollback_starts_no_pod_without_data_and_can_be_resumed(
    fake_hosts: FakeHosts, host: FakeHost, program: str, pattern: str
) -> None:
    move(fake_hosts)
    fail_once(host, program, pattern)
    with pytest.raises(HostError):
        call(fake_hosts, "back_to_container")
    assert MANIFEST not in host.files() or f"{MEMBER}/db" in host.files()
    call(fake_hosts, "back_to_container")
    assert host.files() == IN_POD


def test_completed_move_keeps_the_manifest_and_is_not_rolled_back(
    fake_hosts: FakeHosts, host: FakeHost
) -> None:
    move(fake_hosts)
    for function in ("stay_outside", "stay_outside", "back_to_container"):
        call(fake_hosts, function)
    assert host.files()["/etc/etcd/adopted/etcd.yaml"] == "their pod"
    assert host.files()[f"{paths.DATA_DIR}/member/db"] == "their data"
    assert host.is_active("etcd.service")


def test_interrupted_completion_is_not_rolled_back_and_can_be_repeated(
    fake_hosts: FakeHosts, host: FakeHost
) -> None:
    move(fake_hosts)
    fail_once(host, "rm", "*moved-by-etcdops*")
    with pytest.raises(HostError):
        call(fake_hosts, "stay_outside")
    call(fake_hosts, "back_to_container")  # which has no manifest to put back
    assert host.is_active("etcd.service")
    call(fake_hosts, "stay_outside")
    assert host.files()["/etc/etcd/adopted/etcd.yaml"] == "their pod"
    assert not [path for path in host.files() if "moved-by-etcdops" in path]
