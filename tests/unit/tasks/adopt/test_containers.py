"""adopt with an etcd in a container that another tool manages."""

import base64
from dataclasses import replace

import pytest

from etcdops.config.load import parse_config
from etcdops.formats.etcd.why_down import ServiceFacts, find_cause
from etcdops.remote.hosts.script_report import parse_conf
from etcdops.tasks.adopt import preflight
from etcdops.tasks.adopt.adopt import adopted_conf
from etcdops.tasks.adopt.running_etcd import EtcdHost, parse_host
from tests.unit.tasks.adopt.found_etcd import FILE, NEW, guide, running

MANIFEST = "/etc/kubernetes/manifests/etcd.yaml"
POD = "0::/kubepods.slice/cri-containerd-0a1b.scope"
K3S = "/var/lib/rancher/k3s/server/db/etcd"
RKE2 = "/var/lib/rancher/rke2/agent/pod-manifests/etcd.yaml"


def host(
    cgroup: str = POD,
    files: str = "",
    *,
    mounts: str = "/ /var/lib/etcd",
    program: str = "/usr/local/bin/etcd",
    service: str = "",
) -> EtcdHost:
    """Parse a find-etcd.sh report of one process, containerized if it has a cgroup."""
    flags = [f"--{key}={value}" for key, value in guide("etcd01").items()]
    argv = base64.b64encode("\0".join(["etcd", *flags, ""]).encode()).decode()
    lines = [
        f"process\t66\t{program}\troot\t/\t{service}",
        f"argv\t66\t{argv}",
        f"files\t{files}",
        "etcdctl\t/proc/66/root/usr/local/bin/etcdctl",
    ]
    if cgroup:
        lines += [f"cgroup\t66\t{cgroup}", f"mounts\t66\t{mounts} "]
    return parse_host("h", "\n".join(lines))


@pytest.mark.parametrize(
    ("found", "manager"),
    [
        (host(files=MANIFEST), "kubeadm"),
        (host("0::/system.slice/docker-0a1b.scope"), "Docker"),
        (host("0::/machine.slice/libpod-0a1b.scope"), "Podman"),
        (host(), "containerd"),
        (host("", MANIFEST, service="etcd.service"), ""),
    ],
)
def test_container_manager_is_detected(found: EtcdHost, manager: str) -> None:
    (process,) = found.processes
    assert process.manager == manager
    assert process.root == ("/proc/66/root" if manager else "")


@pytest.mark.parametrize(
    ("found", "message", "hint"),
    [
        (host(files=MANIFEST), "", ""),
        (host(mounts="/ /var/lib"), "", ""),
        (host(mounts="/ /proc /var/lib/etc"), "would be lost with it", "#migrate-with"),
        (
            EtcdHost("h", (), "", files=K3S),
            "k3s runs its own etcd",
            "k3s etcd-snapshot",
        ),
        (host(files=RKE2), "rke2 runs its own etcd", "rke2 etcd-snapshot save"),
        (
            host("", program="/var/lib/k0s/bin/etcd", service="k0scontroller.service"),
            "k0s runs its own etcd",
            "k0s backup",
        ),
        # The manifest is left over from a cluster that was removed.
        (host("", RKE2, service="etcd.service"), "is not the main process", "exec"),
    ],
)
def test_unsupported_container_setups_are_refused(
    found: EtcdHost, message: str, hint: str
) -> None:
    reasons = preflight.host_refusals(found)
    assert len(reasons) == bool(message), reasons
    assert all(message in str(reason) and hint in reason.hint for reason in reasons)


def test_adopted_conf_has_the_paths_inside_the_container() -> None:
    found = host(files=MANIFEST)
    (process,) = found.processes
    member = replace(running("etcd01", etcdctl=found.etcdctl), **vars(process))
    record = parse_conf(adopted_conf(parse_config(NEW, FILE), member).decode())
    assert record["MANAGER"] == "kubeadm"
    assert record["BIN_DIR"] == "/usr/local/bin"
    assert "UNIT" not in record
    assert "/proc/" not in " ".join(record.values())


def test_stopped_static_pod_is_diagnosed() -> None:
    down = ServiceFacts(manager="kubeadm")
    assert find_cause(down).message == "etcd (run by kubeadm) is not running"
    stopped = replace(down, pods_stopped=True)
    assert "a restore was interrupted" in find_cause(stopped).message
