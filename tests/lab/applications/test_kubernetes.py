"""Recovery under a real Kubernetes.

Restored objects must keep their UIDs, run their pods, and still exist two minutes
later.
"""

import re
import shlex
import signal
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from etcdops.paths import ROOT
from tests.support.cluster.adoption import reread, skeleton, taken_over
from tests.support.hosts import NAMES, VERSION, Hosts, Project
from tests.support.kubernetes import kubernetes_cluster
from tests.support.kubernetes.kubeadm import PODS
from tests.support.kubernetes.kubernetes_cluster import (
    ADMIN,
    BUSYBOX,
    CONFIG,
    Kubernetes,
)
from tests.support.kubernetes.kubernetes_objects import (
    DEFINITION,
    contents,
    define_widgets,
    document,
    open_shop,
    serves,
    wait_for_garbage_collector,
)
from tests.support.machines import single_file
from tests.support.machines.single_file import Node
from tests.support.phrases import phrase
from tests.support.projects import NewProject
from tests.support.scenarios import guide

pytestmark = [pytest.mark.third_party, pytest.mark.timeout(900)]

FIRST, SECOND, THIRD = NAMES
STAY_SECONDS = 120
# Damages the database as a power cut might.
DAMAGE_DATABASE = """
etcd=$(pgrep -x etcd)
kill -STOP $etcd
dd if=/dev/urandom of=/var/lib/etcd/member/snap/db bs=4096 count=64 conv=notrunc
kill -KILL $etcd
"""
# The files that the manual tells you to keep with the backup.
KEPT = f"/etc/kubernetes/pki /etc/kubernetes/encryption {CONFIG}"


@pytest.fixture
def one_host(project: NewProject) -> Iterator[Kubernetes]:
    with kubernetes_cluster.adopted(project()) as cluster:
        yield with_shop_kinds(cluster)


@pytest.fixture
def three_hosts(project: NewProject) -> Iterator[Kubernetes]:
    with kubernetes_cluster.adopted(project(), NAMES) as cluster:
        yield with_shop_kinds(cluster)


@pytest.fixture
def with_worker(project: NewProject) -> Iterator[Kubernetes]:
    with kubernetes_cluster.adopted(project(), workers=[SECOND]) as cluster:
        cluster.kubectl(f"cordon {FIRST}")
        yield with_shop_kinds(cluster)


def with_shop_kinds(cluster: Kubernetes) -> Kubernetes:
    cluster.project.inv("snapshot.schedule").ok()
    define_widgets(cluster)
    return cluster


def ways_back(ours: Project, *flags: str) -> list[list[str]]:
    """Return two commands that snapshot.changes suggests, as argument lists.

    The first restores the first object, and the second restores the whole cluster.
    """
    printed = ours.inv("snapshot.changes", *flags).ok().stdout
    print(printed)
    advice = printed.partition(phrase("to go back to before"))[2]
    ready = advice.partition(phrase("etcd cannot distinguish"))[0]
    _, first, *_, whole = ready.splitlines()
    return [shlex.split(line)[1:] for line in (first, whole)]


def restore(ours: Project, *words: str) -> str:
    done = ours.inv(*words, "--yes")
    print(f"{shlex.join(words)}: {done.seconds:.0f} s\n{done.stderr}{done.stdout}")
    return done.ok().stderr


def delete_namespace(cluster: Kubernetes, namespace: str) -> None:
    cluster.kubectl(f"delete namespace {namespace} --wait=false")
    ask = f"get namespace {namespace} --ignore-not-found"
    cluster.hosts.eventually(lambda: not cluster.kubectl(ask), 180)


def knows_objects(cluster: Kubernetes) -> None:
    """Assert that `get` and `snapshot.sizes` agree with the API server."""
    ours = cluster.project
    shop = contents(cluster, "shop")
    uid = {name: fields[0] for name, fields in shop.items()}
    described = {
        "configmaps/shop/setting-0": (
            "ConfigMap shop/setting-0",
            uid["ConfigMap setting-0"],
            "Widget till",
        ),
        "secrets/shop/till-key": ("Secret shop/till-key", phrase("encrypted at rest")),
    }
    for key, details in described.items():
        lines = ours.terminal("get", f"/registry/{key}", answers={}).ok().lines
        assert any(all(detail in line for detail in details) for line in lines), lines
    custom = ours.inv("get", "/registry/example.com/widgets/shop/till").ok()
    assert "Widget shop/till" in custom.stderr
    assert uid["Widget till"] in custom.stderr
    assert custom.json()["metadata"]["uid"] == uid["Widget till"]

    ours.inv("backup").ok()

    def keys_by(what: str) -> dict[str, int]:
        sizes = ours.inv("snapshot.sizes", f"--by={what}", "--json").ok().json()
        return {row[what]: row["keys"] for row in sizes["sizes"]}

    by_kind = keys_by("kind")
    for kind in ("configmaps", "secrets", "services", "nodes", DEFINITION):
        assert by_kind[kind] == len(cluster.get(f"{kind} --all-namespaces")["items"])
    by_namespace = keys_by("namespace")
    namespaces = {one["metadata"]["name"] for one in cluster.get("namespaces")["items"]}
    assert set(by_namespace) == {"", *namespaces}
    assert by_namespace["shop"] > len(shop)  # it also counts pods and events


def test_deleted_objects_are_restored_and_persist(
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

    by_itself = ours.inv("restore-keys", "--namespace=shop", "--dry-run").ok()
    assert phrase("Replay the WAL since") in by_itself.stderr
    assert by_itself.stderr.count(phrase("Take a snapshot of the running")) == 1
    printed, _ = ways_back(ours, "--since=1h")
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


def test_deleted_crd_and_namespace_are_restored_without_a_download(
    one_host: Kubernetes, hosts: Hosts
) -> None:
    cluster = one_host
    ours = cluster.project
    reread(ours)["release"] = {"url": "file:///nowhere/{version}.tar.gz"}
    ours.write()
    open_shop(cluster, "shop", settings=150)
    shop = contents(cluster, "shop")
    checks = ours.inv("doctor", "--json").json()
    found = [finding["found"] for finding in checks["findings"]]
    assert not [text for text in found if phrase("download") in text]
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

    # A claim that a pod uses stays in Terminating.
    cluster.kubectl("--namespace=shop delete pvc data-db-0 --wait=false")
    claim = ("--namespace=shop", "--object=pvc/data-db-0")
    restore(ours, "restore-keys", *claim, "--overwrite")
    assert contents(cluster, "shop") == shop

    delete_namespace(cluster, "shop")
    _, whole = ways_back(ours)
    only_part = ("restore-keys", "/registry/replicasets/shop/", whole[-1], "--yes")
    ours.inv(*only_part).failed(3, "shop")
    assert "owner-is-deleted" in ours.refusal_kinds()
    hosts.sh(FIRST, DAMAGE_DATABASE)
    hosts.eventually(lambda: "invalid database" in ours.inv("status").stderr)
    # The kubelet retries once immediately, and then backs off.
    hosts.eventually(
        lambda: "invalid database" in ours.inv("logs", "--since=1h").stdout, 60
    )
    restore(ours, *whole)
    following.signal(signal.SIGINT)
    assert "invalid database" in following.end().stdout
    cluster.wait_until_ready()
    hosts.eventually(lambda: serves(cluster, "shop"), 120)
    assert contents(cluster, "shop") == shop
    knows_objects(cluster)


def join_again_after_damage(cluster: Kubernetes) -> None:
    """Follow the manual's procedure for one damaged member out of three."""
    hosts = cluster.hosts
    ours = cluster.project
    hosts.sh(THIRD, DAMAGE_DATABASE)
    hosts.eventually(lambda: "invalid database" in ours.inv("status").stderr)
    kubernetes_cluster.run_to_end(hosts, THIRD, "kubeadm reset --force")
    assert THIRD not in ours.inv("etcdctl", "member", "list").ok().stdout
    cluster.kubectl(f"delete node {THIRD}")
    kubernetes_cluster.run_to_end(hosts, THIRD, f"kubeadm join --config={CONFIG}")
    cluster.wait_until_ready()
    ours.inv("status").ok()


def test_three_hosts_survive_key_restore_rejoin_and_migration(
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

    join_again_after_damage(cluster)
    assert [contents(cluster, "shop", name) for name in NAMES] == on_all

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
    assert "/etcd:" not in images  # kubeadm treats etcd as external


def steps_in_manual(heading: str, values: dict[str, str]) -> list[tuple[str, str]]:
    """Return a section's commands, each with the comment that says where to run it."""
    page = (ROOT / "docs/kubernetes.md").read_text()
    section = page.partition(f"## {heading}\n")[2].partition("\n## ")[0]
    for word, value in values.items():
        section = section.replace(word, value)
    return re.findall(r"^    (.+?)(?: +# (.*))?$", section, re.MULTILINE)


def test_documented_steps_restore_a_lost_control_plane(
    with_worker: Kubernetes, hosts: Hosts, tmp_path: Path
) -> None:
    cluster = with_worker
    open_shop(cluster, "shop")
    shop = contents(cluster, "shop")
    tasks = "ctr --namespace=k8s.io tasks list | grep RUNNING | cut -d ' ' -f 1"
    containers = set(hosts.sh(SECOND, tasks).split())
    token = cluster.kubectl("--namespace=shop create token default")
    cluster.project.inv("backup").ok()
    (backup,) = cluster.project.directory.glob("backups/*.db")
    hosts.sh(FIRST, f"tar -cf /root/kept.tar {KEPT}")
    kept = (guide.root(hosts, FIRST) / "root/kept.tar").read_bytes()

    kubernetes_cluster.install_anew(hosts, FIRST)
    (guide.root(hosts, FIRST) / "root/kept.tar").write_bytes(kept)
    hosts.sh(FIRST, "tar -xf /root/kept.tar")
    (tmp_path / "new").mkdir()
    ours = Project(hosts, tmp_path / "new")
    skeleton(ours)
    values = {
        "CONFIG": CONFIG,
        "10.0.0.11": guide.ADDRESS[FIRST],
        "BACKUP": f"{backup} --yes",
    }
    for command, where in steps_in_manual("A lost control plane", values):
        if where == "on the workers":
            hosts.sh(SECOND, command)
        elif where == "on the new host":
            kubernetes_cluster.run_to_end(hosts, FIRST, command)
        else:
            done = ours.start(*shlex.split(command)[1:]).end(300)
            print(f"{command}: {done.seconds:.0f} s\n{done.stderr}{done.stdout}")
            done.ok()

    assert contents(cluster, "shop") == shop
    # The token predates the new host, and is the only credential in this call.
    as_pod = f"--kubeconfig=/dev/null --token={token} auth whoami"
    trust = "--certificate-authority=/etc/kubernetes/pki/ca.crt"
    assert "serviceaccount:shop:default" in cluster.kubectl(f"{trust} {as_pod}")
    for node in cluster.nodes:  # verify that each kubelet works
        spec = {"nodeName": node, "containers": [{"name": "new", "image": BUSYBOX}]}
        cluster.create(document("Pod", node, "default", spec=spec))
    running = "pods --field-selector=status.phase=Running"
    hosts.eventually(lambda: len(cluster.get(running)["items"]) == 2, 120)
    hosts.eventually(lambda: serves(cluster, "shop"))
    assert containers < set(hosts.sh(SECOND, tasks).split())  # the old ones still run
    ours.inv("status").ok()


def test_documented_steps_rebuild_a_dead_data_directory(
    one_host: Kubernetes, hosts: Hosts, tmp_path_factory: pytest.TempPathFactory
) -> None:
    cluster = one_host
    node = Node(hosts, FIRST)
    dist = single_file.build(tmp_path_factory.getbasetemp())
    node.copy(dist / single_file.NAME, "/usr/local/bin/etcdops")
    node.copy(hosts.archive(VERSION), "/root/etcd.tar.gz")
    open_shop(cluster, "shop")
    shop = contents(cluster, "shop")
    hosts.sh(FIRST, DAMAGE_DATABASE)
    hosts.eventually(lambda: "invalid database" in cluster.project.inv("status").stderr)

    page = (ROOT / "docs/rebuild.md").read_text()
    section = page.partition("### kubeadm\n")[2].partition("\n### ")[0]
    values = {"NAME": FIRST, "URL": f"https://{guide.ADDRESS[FIRST]}:2380"}
    for step in re.findall(r"^    ((?:.*\\\n)*.*)", section, re.MULTILINE):
        command = re.sub(r"\b(NAME|URL|ETCDUTL)\b", lambda word: values[word[0]], step)
        if command.startswith("# wait"):
            hosts.eventually(lambda: not hosts.sh(FIRST, PODS, check=False), 120)
        elif command.startswith("etcdops"):
            done = node.types(f"{command} --etcd=etcd.tar.gz").ok()
            print(done.stderr, done.stdout)
            values["ETCDUTL"] = done.lines[-1].split()[0]
        else:
            node.types(command).ok()

    cluster.wait_until_ready()
    assert contents(cluster, "shop") == shop
    hosts.eventually(lambda: serves(cluster, "shop"), 120)
    open_shop(cluster, "blog")  # the controllers and the kubelet work
