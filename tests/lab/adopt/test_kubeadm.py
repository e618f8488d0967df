"""etcd under kubeadm or Docker.

adopt leaves running processes alone, reads and backups work afterwards, and a
restore stops and starts the static pods.
"""

import shutil
import signal
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import pytest

from etcdops.formats.etcd.runtime import Container, KubeadmPods
from tests.support.cluster.adoption import reread, skeleton, taken_over
from tests.support.cluster.authentication import issues_no_limited_certificate
from tests.support.cluster.points_in_time import record
from tests.support.cluster.restarts import leader
from tests.support.hosts import NAMES, VERSION, Held, Hosts, Project
from tests.support.kubernetes import kubeadm
from tests.support.kubernetes.api_server import ApiServer
from tests.support.kubernetes.kubeadm import PODS
from tests.support.phrases import phrase
from tests.support.process import Process
from tests.support.projects import NewProject
from tests.support.scenarios import guide
from tests.support.scenarios.every_task import failed_tasks

# Kills the host script abruptly, as a power cut would.
KILL_SCRIPT = """
held=$(pgrep -f /usr/local/sbin/chown | head -n 1)
kill -KILL $(ps -o ppid= -p $held) $held
"""
KEPT_LOG = "find /var/lib/etcd /var/lib/docker -path '*/old-wal/*' 2>/dev/null; true"
OTHER_POD = """
install -D {image}/etcdctl /opt/pod/{name}
systemd-run --quiet --unit=test-{name} unshare {network} \\
    chroot /opt/pod /{name} watch / --endpoints=127.0.0.1:1 --dial-timeout=10m
"""
# A command in the middle of the step that replaces the data.
HALF_WAY = ("mv", '[ "$4" = old/member ]')


@pytest.fixture
def control_plane(project: NewProject, hosts: Hosts) -> Iterator[Project]:
    """Three adopted kubeadm hosts; a backup contains /a, and /b was written later."""
    kubeadm.build(hosts, VERSION)
    ours = project(version=VERSION)
    skeleton(ours)
    hosts.eventually(lambda: all(map(both_run, hosts.each(f"{PODS}; true").values())))
    before = hosts.each(PODS)
    adopt = ("adopt", f"--hosts={guide.ALL[0]}")
    hosts.eventually(lambda: ours.inv(*adopt).code == 0)
    ours.inv("put", "/a", "1").ok()
    ours.inv("backup").ok()
    ours.inv("put", "/b", "2").ok()
    assert hosts.each(PODS) == before
    yield ours
    hosts.each(kubeadm.CLEAN)


def both_run(pids: str) -> bool:
    return len(pids.split()) == 2


@pytest.mark.slow
def test_kubeadm_etcd_is_backed_up_restored_and_migrated(
    control_plane: Project, hosts: Hosts
) -> None:
    ours = control_plane
    assert [member["name"] for member in reread(ours)["members"]] == [*NAMES]
    rows = ours.inv("status", "--json").ok().json()["members"]
    assert {row["certificate_days_left"] for row in rows} <= {364, 365}
    ours.inv("snapshot.schedule").ok()
    made = hosts.each("ls /var/backups/etcd | grep -c db$; true")
    assert sorted(made.values()) == ["0", "0", "1"]
    ours.inv("deploy").failed(3, "deploy --from-kubeadm")
    assert "managed-elsewhere" in ours.refusal_kinds()
    restored = ours.inv("restore", "latest", "--yes").ok()
    assert "systemctl restart kubelet" in restored.stderr
    assert ours.inv("keys").ok().lines == ["/a"]
    hosts.eventually(lambda: all(map(both_run, hosts.each(PODS).values())))
    with api_servers(ours, hosts):
        moved = ours.inv("deploy", "--from-kubeadm").ok()
    assert "kubectl -n kube-system get configmap kubeadm-config" in moved.stderr
    taken_over(ours, hosts, VERSION)
    # The deploy has already moved the scheduled backups to the etcd account.
    assert "etcdops-backup.timer" not in ours.inv("snapshot.schedule").ok().stderr


@contextmanager
def api_servers(ours: Project, hosts: Hosts) -> Iterator[dict[str, ApiServer]]:
    """Run an API server on each host, then verify that no write was lost."""
    servers = {name: ApiServer(hosts, name) for name in NAMES}
    with ExitStack() as stack:
        for server in servers.values():
            stack.enter_context(server)
        hosts.eventually(lambda: all(server.is_ready for server in servers.values()))
        yield servers
        hosts.eventually(lambda: all(server.is_ready for server in servers.values()))
    keys = set(ours.inv("keys", "--limit=0").ok().lines)
    lost = {key for server in servers.values() for key in server.acknowledged} - keys
    assert not lost


@pytest.mark.slow
def test_member_returns_to_its_pod_if_the_api_server_fails(
    control_plane: Project, hosts: Hosts
) -> None:
    ours = control_plane
    led = leader(ours)
    first, second = (name for name in NAMES if name != led)
    pod = "pgrep -x etcd; stat -c '%U %a' /var/lib/etcd /var/lib/etcd/member; find /etc/etcd -type f"
    before = hosts.sh(second, pod).split("\n")[1:]
    with api_servers(ours, hosts) as servers:
        held = hosts.hold(second, "tar", '[ "$1" = -cPf ]')
        run = ours.start("deploy", "--from-kubeadm")
        held.reached(180)  # another member moves first
        servers[second].is_broken = True
        held.release()
        run.end().failed(4, second, phrase("API server is not ready"))
        assert hosts.sh(second, pod).split("\n")[1:] == before
        running = hosts.each("systemctl is-active etcd; true")
        assert running == {first: "active", second: "inactive", led: "inactive"}
        ours.inv("backup").ok()
        ours.inv("restart").failed(3)
        assert "managed-elsewhere" in ours.refusal_kinds()
        ours.inv("restore", "latest", "--yes").failed(3)
        assert "partly-left-kubeadm" in ours.refusal_kinds()
        servers[second].is_broken = False
        ours.inv("deploy", "--from-kubeadm").ok()
    taken_over(ours, hosts, VERSION)


@pytest.mark.slow
@pytest.mark.parametrize("script_goes_on", [True, False])
def test_killed_migration_resumes(
    control_plane: Project, hosts: Hosts, script_goes_on: bool
) -> None:
    ours = control_plane
    led = leader(ours)
    _, second = (name for name in NAMES if name != led)
    with api_servers(ours, hosts):
        held = hosts.hold(second, "chown", '[ "$1" = -R ]')
        run = ours.start("deploy", "--from-kubeadm")
        held.reached(180)  # another member moves first
        run.signal(signal.SIGKILL)
        run.end()
        if not script_goes_on:
            hosts.sh(second, KILL_SCRIPT)
        held.release()
        again = ours.inv("deploy", "--from-kubeadm").ok()
        assert phrase(f"{second} back into the pod") in again.stderr
    taken_over(ours, hosts, VERSION)


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["killed", "host fails"])
def test_incomplete_restore_is_rolled_back(
    control_plane: Project, hosts: Hosts, fault: str
) -> None:
    ours = control_plane
    program, when = HALF_WAY
    if fault == "killed":
        held = hosts.hold("etcd02", program, when)
        run = ours.start("restore", "latest", "--yes")
        held.reached()
        run.signal(signal.SIGKILL)
        run.end()
        held.release()
        ours.inv("status").failed(5, "inv restore-undo")
        ours.inv("restore-undo", "--yes").ok()
    else:
        text = f'#!/bin/sh\n{when} && exit 1\nexec /usr/bin/{program} "$@"'
        hosts.put("etcd02", f"/usr/local/sbin/{program}", text)
        failed = ours.inv("restore", "latest", "--yes")
        failed.failed(4, phrase("is back, and the old cluster"))
    assert ours.inv("keys").ok().lines == ["/a", "/b"]
    hosts.eventually(lambda: all(map(both_run, hosts.each(PODS).values())))
    if fault == "killed":
        ours.inv("restore", "latest", "--yes").ok()
        assert ours.inv("keys").ok().lines == ["/a"]
        ours.inv("doctor").ok()


@pytest.mark.slow
def test_restore_from_an_unresponsive_member_restarts_its_pods(
    control_plane: Project, hosts: Hosts
) -> None:
    """The pods stop while the data is saved, and restart however the task exits."""
    ours = control_plane
    manifests = f"ls {kubeadm.MANIFESTS}"
    before = hosts.each(manifests)

    def restore_until_saving(*flags: str) -> tuple[Process, Held]:
        held = hosts.hold("etcd02", "truncate")
        run = ours.start("restore", "--from-member=etcd02", "--yes", *flags)
        held.reached()
        hosts.sh("etcd02", kubeadm.MEND_ETCD)
        return run, held

    hosts.sh("etcd02", kubeadm.BREAK_ETCD)
    planned = ours.inv("restore", "--from-member=etcd02", "--dry-run").ok().lines
    assert f"etcd02  {KubeadmPods.stop}" in planned
    ours.inv("restore", "--from-member=etcd02").failed(3)
    assert "no-terminal" in ours.refusal_kinds()
    assert hosts.each(manifests) == before

    run, held = restore_until_saving()
    run.signal(signal.SIGKILL)
    run.end()
    held.release()
    ours.inv("status").failed(5, "inv restore-undo")
    ours.inv("restore-undo", "--yes").ok()
    assert hosts.each(manifests) == before
    assert hosts.sh("etcd02", "pgrep -cx etcd") == "1"

    hosts.sh("etcd02", kubeadm.BREAK_ETCD)
    hosts.eventually(lambda: ours.inv("put", "/missed", "3").code == 0)
    run, held = restore_until_saving("--accept-loss")
    held.release()
    run.end().ok()
    assert ours.inv("keys").ok().lines == ["/a", "/b"]
    assert hosts.each(manifests) == before
    hosts.eventually(lambda: all(map(both_run, hosts.each(f"{PODS}; true").values())))


@pytest.mark.slow
def test_every_task_supported_under_kubeadm_works(control_plane: Project) -> None:
    # The fake kubelet keeps no log; test_kubernetes.py uses the real one.
    assert failed_tasks(control_plane, KubeadmPods) == {"logs": 4}


@pytest.mark.slow
def test_limit_is_refused_under_kubeadm(control_plane: Project) -> None:
    issues_no_limited_certificate(control_plane, phrase(" runs this etcd"))


@pytest.fixture
def in_docker(project: NewProject, hosts: Hosts) -> Iterator[Project]:
    kubeadm.build_in_docker(hosts, VERSION)
    yield project(version=VERSION)
    hosts.each(kubeadm.CLEAN)


@pytest.mark.slow
def test_limit_is_refused_in_docker(in_docker: Project, hosts: Hosts) -> None:
    skeleton(in_docker)
    adopt = ("adopt", f"--hosts={guide.ALL[0]}")
    hosts.eventually(lambda: in_docker.inv(*adopt).code == 0)
    ca_key = guide.root(hosts, NAMES[0]) / "var/lib/docker/pki/ca.key"
    shutil.copy(ca_key, in_docker.directory / "pki/ca-key.pem")
    issues_no_limited_certificate(in_docker, phrase(" runs this etcd"))


@pytest.mark.slow
def test_docker_etcd_supports_backups_but_not_deploy_or_restore(
    in_docker: Project, hosts: Hosts
) -> None:
    ours = in_docker
    skeleton(ours)
    adopt = ("adopt", f"--hosts={guide.ALL[0]}")
    hosts.eventually(lambda: ours.inv(*adopt).code == 0)
    ours.inv("put", "/a", "1").ok()
    ours.inv("backup").ok()
    ours.inv("snapshot.schedule").ok()
    ours.inv("doctor").ok()
    back_beyond_the_history(ours, hosts)
    ours.inv("deploy").failed(3, "Docker")
    assert "managed-elsewhere" in ours.refusal_kinds()
    ours.inv("restore", "latest", "--yes").failed(3, "Docker")
    assert "runs-in-container" in ours.refusal_kinds()
    # These two tasks need the CA key, which is not available.
    assert failed_tasks(ours, Container) == {"client.add": 2, "monitoring": 2}


def back_beyond_the_history(ours: Project, hosts: Hosts) -> None:
    """Restore a compacted key from the WAL of a containerized member.

    Scheduled backups provide revision times, writer names and a retained WAL, as they
    do for any other member.
    """
    record(hosts)  # `who` starts at the first record
    ours.inv("put", "/a", "precious").ok()
    moment = record(hosts)
    assert "" not in hosts.each(KEPT_LOG).values()
    ours.inv("del", "/a").ok()
    client, *_ = ours.inv("who", "/a", "--json").ok().json()["clients"]
    assert client["writes"] >= 2
    ours.inv("compact", "--keep=0").ok()
    done = ours.inv("restore-keys", "/a", f"--at={moment}", "--yes").ok()
    assert phrase("Replay the WAL since") in done.stderr
    assert ours.inv("get", "/a").ok().lines == ["precious"]
    ours.inv("snapshot.unschedule").ok()
    assert set(hosts.each(KEPT_LOG).values()) == {""}
    assert set(hosts.each("ls /etc/systemd/system | grep etcdops; true").values()) == {
        ""
    }


@pytest.mark.slow
def test_similarly_named_pods_do_not_block_a_restore(
    control_plane: Project, hosts: Hosts
) -> None:
    """The pods simulate Calico's controllers and a second scheduler."""
    for name, network in (("kube-controllers", ""), ("kube-scheduler", "--net")):
        hosts.sh(
            "etcd02", OTHER_POD.format(image=kubeadm.IMAGE, name=name, network=network)
        )
    hosts.eventually(
        lambda: hosts.sh("etcd02", "pgrep -c 'kube-(con|sch)'; true") == "2"
    )
    control_plane.inv("restore", "latest", "--yes").ok()
    hosts.sh("etcd02", "systemctl stop 'test-*'; rm -r /opt/pod")
