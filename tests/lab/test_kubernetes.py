"""etcdops with a real Kubernetes, which is the judge: the same UIDs, pods that run, and
still there two minutes later."""

from __future__ import annotations

import re
import shlex
import signal
import time
from collections.abc import Iterator

import pytest

from tests.hosts import NAMES, VERSION, Hosts, Project
from tests.lab import kubernetes_cluster
from tests.lab.adoption import reread, taken_over
from tests.lab.conftest import NewProject
from tests.lab.kubernetes_cluster import ADMIN, Kubernetes
from tests.lab.kubernetes_objects import (
    DEFINITION,
    contents,
    define_widgets,
    open_shop,
    serves,
    wait_for_garbage_collector,
)

pytestmark = [pytest.mark.third_party, pytest.mark.timeout(900)]

FIRST = NAMES[0]
STAY_SECONDS = 120
# As a power cut may leave it
DAMAGE_DATABASE = """
etcd=$(pgrep -x etcd)
kill -STOP $etcd
dd if=/dev/urandom of=/var/lib/etcd/member/snap/db bs=4096 count=64 conv=notrunc
kill -KILL $etcd
"""


@pytest.fixture
def one_host(project: NewProject) -> Iterator[Kubernetes]:
    with kubernetes_cluster.adopted(project()) as cluster:
        yield with_shop_kinds(cluster)


@pytest.fixture
def three_hosts(project: NewProject) -> Iterator[Kubernetes]:
    with kubernetes_cluster.adopted(project(), NAMES) as cluster:
        yield with_shop_kinds(cluster)


def with_shop_kinds(cluster: Kubernetes) -> Kubernetes:
    cluster.project.inv("snapshot.schedule").ok()
    define_widgets(cluster)
    return cluster


def ways_back(ours: Project, *flags: str) -> list[list[str]]:
    """The two commands that snapshot.changes prints, without the program."""
    lines = ours.inv("snapshot.changes", *flags).ok().lines
    print(*lines, sep="\n")
    return [shlex.split(line)[1:] for line in lines[-2:]]


def restore(ours: Project, *words: str) -> str:
    done = ours.inv(*words, "--yes")
    print(f"{shlex.join(words)}: {done.seconds:.0f} s\n{done.stderr}{done.stdout}")
    return done.ok().stderr


def delete_namespace(cluster: Kubernetes, namespace: str) -> None:
    cluster.kubectl(f"delete namespace {namespace} --wait=false")
    ask = f"get namespace {namespace} --ignore-not-found"
    cluster.hosts.eventually(lambda: not cluster.kubectl(ask), 180)


def test_what_kubectl_has_deleted_comes_back_and_stays(
    one_host: Kubernetes, hosts: Hosts
) -> None:
    cluster = one_host
    ours = cluster.project
    open_shop(cluster, "shop", settings=1100)
    open_shop(cluster, "blog")
    shop = contents(cluster, "shop")
    hosts.sh(FIRST, "echo 3 >/var/lib/shop/price")
    delete_namespace(cluster, "shop")
    cluster.kubectl("--namespace=blog delete rolebinding readers")  # on purpose
    blog = contents(cluster, "blog")
    ours.inv("compact", "--keep=0").ok()

    printed, _ = ways_back(ours, "--since=1h")
    by_itself = ours.inv("restore-keys", "--namespace=shop", "--dry-run").ok()
    assert "Repeat the log since" in by_itself.stderr
    assert ours.inv(*printed, "--dry-run").ok().lines == by_itself.lines
    restore(ours, *printed)
    restored = time.monotonic()
    assert contents(cluster, "shop") == shop
    assert contents(cluster, "blog") == blog
    hosts.eventually(lambda: serves(cluster, "shop"))
    assert hosts.sh(FIRST, "cat /proc/*/root/data/price") == "3"

    for name in ("deployment/web", "statefulset/db", "widget/till"):
        cluster.kubectl(f"--namespace=blog delete {name} --cascade=background")
        restore(ours, "restore-keys", "--namespace=blog", f"--object={name}")
    assert contents(cluster, "blog") == blog
    hosts.eventually(lambda: serves(cluster, "blog"))

    def has_stayed_long() -> bool:
        return time.monotonic() > restored + STAY_SECONDS

    hosts.eventually(has_stayed_long, STAY_SECONDS + 1)
    assert (contents(cluster, "shop"), contents(cluster, "blog")) == (shop, blog)
    assert serves(cluster, "shop")


def test_a_definition_comes_back_and_an_emergency_needs_nothing_else(
    one_host: Kubernetes, hosts: Hosts
) -> None:
    cluster = one_host
    ours = cluster.project
    reread(ours)["release"] = {"url": "file:///nowhere/{version}.tar.gz"}
    ours.write()
    open_shop(cluster, "shop", settings=150)
    shop = contents(cluster, "shop")
    checks = ours.inv("doctor", "--json").json()
    assert not [one for one in checks["findings"] if "download" in one["found"]]
    clients = ours.inv("who", "--json").ok().json()["clients"]
    assert sum(client["slow"] for client in clients)
    assert len(ours.inv("logs", "--lines=3").ok().lines) == 3
    assert "ready to serve" in ours.inv("logs", "--since=1h").ok().stdout
    following = ours.start("logs", "--follow", "--lines=1")
    hosts.eventually(lambda: hosts.sh(FIRST, "pgrep -x tail; true"))

    wait_for_garbage_collector(cluster)
    cluster.kubectl(f"delete crd {DEFINITION}")
    left = "get configmaps,secrets --namespace=shop --output=name"
    hosts.eventually(lambda: len(cluster.kubectl(left).split()) == 1)
    printed, _ = ways_back(ours)
    restore(ours, *printed)
    assert contents(cluster, "shop") == shop

    # a claim that a pod uses stays in Terminating
    cluster.kubectl("--namespace=shop delete pvc data-db-0 --wait=false")
    claim = ("--namespace=shop", "--object=pvc/data-db-0")
    restore(ours, "restore-keys", *claim, "--overwrite")
    assert contents(cluster, "shop") == shop

    delete_namespace(cluster, "shop")
    _, whole = ways_back(ours)
    without_owner = ("restore-keys", "/registry/replicasets/shop/", whole[-1], "--yes")
    ours.inv(*without_owner).failed(1, "Deployment web")
    hosts.sh(FIRST, DAMAGE_DATABASE)
    hosts.eventually(lambda: "invalid database" in ours.inv("status").stderr)
    restore(ours, *whole)
    following.signal(signal.SIGINT)
    assert "invalid database" in following.end().stdout
    cluster.wait_until_ready()
    hosts.eventually(lambda: serves(cluster, "shop"), 120)
    assert contents(cluster, "shop") == shop


def test_a_namespace_comes_back_on_three_hosts_and_etcd_leaves_the_pods(
    three_hosts: Kubernetes, hosts: Hosts
) -> None:
    cluster = three_hosts
    ours = cluster.project
    open_shop(cluster, "shop")
    on_all = [contents(cluster, "shop")] * len(NAMES)
    delete_namespace(cluster, "shop")
    restore(ours, "restore-keys", "--namespace=shop")
    assert [contents(cluster, "shop", name) for name in NAMES] == on_all
    hosts.eventually(lambda: serves(cluster, "shop"))

    moved = ours.inv("deploy", "--from-kubeadm").ok()
    taken_over(ours, hosts, VERSION)
    cluster.wait_until_ready()
    assert [contents(cluster, "shop", name) for name in NAMES] == on_all
    (line,) = re.findall(r"kubectl -n kube-system .*", moved.stderr)
    hosts.sh(FIRST, f"export KUBECONFIG={ADMIN}; {line}")
    stored = "-o jsonpath={.data.ClusterConfiguration} >/etc/kubernetes/stored.yaml"
    cluster.kubectl(f"--namespace=kube-system get configmap kubeadm-config {stored}")
    listing = "kubeadm config images list --config=/etc/kubernetes/stored.yaml"
    images = hosts.sh(FIRST, listing)
    assert "/kube-apiserver:" in images
    assert "/etcd:" not in images  # kubeadm no longer takes it for its own
