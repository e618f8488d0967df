"""A control plane of Kubernetes' own programs: kubeadm makes the certificates and the
manifests, and the API servers and controller managers are real. Only the kubelet is a
stand-in."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.hosts import NAMES, VERSION, Hosts, Project, mirrors
from tests.lab import guide, kubeadm
from tests.lab.adoption import skeleton, taken_over
from tests.lab.conftest import NewProject
from tests.lab.guide import ADDRESS
from tests.lab.moments import record

KUBERNETES = "1.34.3"
PROGRAMS = Path(f"/var/cache/etcdops-lab/kubernetes-{KUBERNETES}")
ADMIN = "/etc/kubernetes/super-admin.conf"
CONFIG = "/etc/kubernetes/kubeadm.yaml"
# what `kubeadm join --control-plane` copies from the first host
SHARED = ("ca.*", "sa.*", "front-proxy-ca.*", "etcd/ca.*")


def download() -> Path:
    """The folder with the programs of Kubernetes, as conda-forge has built them."""
    if not (PROGRAMS / "bin/kubectl").exists():
        assert shutil.which("micromamba"), "needs micromamba, to download Kubernetes"
        packages = [f"kubernetes-{part}={KUBERNETES}" for part in ("server", "client")]
        create = ["micromamba", "create", "--yes", "--channel=conda-forge"]
        with mirrors():
            subprocess.run(
                [*create, "-p", PROGRAMS, *packages], check=True, timeout=600
            )
    return PROGRAMS / "bin"


def configuration(name: str) -> str:
    """For kubeadm. The API servers drop etcd's history every 2 s instead of 5 min."""
    members = ",".join(f"{other}=https://{ADDRESS[other]}:2380" for other in NAMES)
    return f"""apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {{advertiseAddress: {ADDRESS[name]}}}
nodeRegistration: {{name: {name}, criSocket: "unix:///run/none.sock"}}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: v{KUBERNETES}
etcd: {{local: {{extraArgs: [{{name: initial-cluster, value: "{members}"}}]}}}}
apiServer: {{extraArgs: [{{name: etcd-compaction-interval, value: 2s}}]}}
"""


def init_phase(phase: str) -> str:
    return f"kubeadm init phase {phase} --config={CONFIG}"


def build(hosts: Hosts) -> None:
    programs = download()
    kubeadm.install_runtime(hosts, VERSION)
    for name in NAMES:
        root = guide.root(hosts, name)
        for program in ("kube-apiserver", "kube-controller-manager"):
            shutil.copy(programs / program, root / kubeadm.IMAGE.lstrip("/"))
        for program in ("kubeadm", "kubectl"):
            shutil.copy(programs / program, root / "usr/bin")
        hosts.put(name, CONFIG, configuration(name), 0o644)
    first, *others = NAMES
    hosts.sh(first, init_phase("certs all"))
    pki = guide.root(hosts, first) / "etc/kubernetes/pki"
    for name in others:
        theirs = guide.root(hosts, name) / "etc/kubernetes/pki"
        (theirs / "etcd").mkdir(parents=True)
        for pattern in SHARED:
            for file in pki.glob(pattern):
                shutil.copy(file, theirs / file.relative_to(pki))
    for phase in ("certs all", "kubeconfig all", "etcd local", "control-plane all"):
        hosts.each(init_phase(phase))
    hosts.each(f"rm {kubeadm.MANIFESTS}/kube-scheduler.yaml")
    hosts.each("systemctl daemon-reload && systemctl start kubelet")


def kubectl(hosts: Hosts, words: str, name: str = NAMES[0]) -> str:
    return hosts.sh(name, f"kubectl --kubeconfig={ADMIN} {words}")


def wait_until_ready(hosts: Hosts) -> None:
    ready = f"kubectl --kubeconfig={ADMIN} get --raw=/readyz 2>&1; true"
    hosts.eventually(lambda: set(hosts.each(ready).values()) == {"ok"}, 180)


@pytest.fixture
def kubernetes(project: NewProject, hosts: Hosts) -> Iterator[Project]:
    build(hosts)
    wait_until_ready(hosts)
    hosts.sh(NAMES[0], f"{init_phase('upload-config kubeadm')} --kubeconfig={ADMIN}")
    ours = project(version=VERSION)
    skeleton(ours)
    ours.inv("adopt", guide.ALL[0]).ok()
    yield ours
    hosts.each(f"{kubeadm.CLEAN} rm /usr/bin/kubeadm /usr/bin/kubectl")


def shop(hosts: Hosts, name: str = NAMES[0]) -> dict[str, object]:
    """An object in a namespace, with its uid."""
    said = kubectl(hosts, "--namespace=shop get configmap prices -o json", name)
    document = json.loads(said)
    return {"uid": document["metadata"]["uid"], **document["data"]}


@pytest.mark.third_party
@pytest.mark.timeout(1500)
def test_a_namespace_comes_back_and_etcd_leaves_the_pods(
    kubernetes: Project, hosts: Hosts
) -> None:
    ours = kubernetes
    ours.inv("snapshot.schedule").ok()
    kubectl(hosts, "create namespace shop")
    kubectl(hosts, "--namespace=shop create configmap prices --from-literal=tea=3")
    before = shop(hosts)
    moment = record(hosts)
    revision = hosts.sh(NAMES[0], "tail -n 1 /var/lib/etcdops/times").split()[1]
    kubectl(hosts, "delete namespace shop")
    old = ("etcdctl", "get", "/", f"--rev={revision}")
    hosts.eventually(lambda: "has been compacted" in ours.inv(*old).stderr)

    prefix = "/registry/configmaps/shop/"
    changes = ours.inv("snapshot.changes", prefix, f"--since={moment}").ok()
    assert re.search(r"by kube-apiserver-etcd-client .* deleted", changes.stdout)
    restored = ours.inv("restore", f"--at={moment}", "--yes").ok()
    assert "Repeat the log since" in restored.stderr
    wait_until_ready(hosts)
    assert [shop(hosts, name) for name in NAMES] == [before] * len(NAMES)

    moved = ours.inv("deploy", "--from-kubeadm").ok()
    taken_over(ours, hosts, VERSION)
    wait_until_ready(hosts)
    assert [shop(hosts, name) for name in NAMES] == [before] * len(NAMES)
    (line,) = re.findall(r"kubectl -n kube-system .*", moved.stderr)
    hosts.sh(NAMES[0], f"export KUBECONFIG={ADMIN}; {line}")
    stored = "-o jsonpath={.data.ClusterConfiguration} >/etc/kubernetes/stored.yaml"
    kubectl(hosts, f"--namespace=kube-system get configmap kubeadm-config {stored}")
    listing = "kubeadm config images list --config=/etc/kubernetes/stored.yaml"
    images = hosts.sh(NAMES[0], listing)
    assert "/kube-apiserver:" in images
    assert "/etcd:" not in images  # kubeadm no longer takes it for its own
