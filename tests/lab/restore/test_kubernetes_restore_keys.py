"""`restore-keys` in a Kubernetes cluster that has changed since the accident.

The application may have been redeployed, and controllers react to every write. The
random test prints its seed; set ETCDOPS_SEED to reproduce it.
"""

import itertools
import math
import random
import re
import shlex
import time
from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from tests.support.hosts import Hosts, Project, members
from tests.support.kubernetes import control_plane
from tests.support.kubernetes.control_plane import HOST
from tests.support.kubernetes.kubernetes_cluster import Kubernetes
from tests.support.kubernetes.kubernetes_objects import (
    KINDS,
    Document,
    contents,
    document,
    pod_template,
    wait_for_garbage_collector,
)
from tests.support.phrases import phrase
from tests.support.process import Done

pytestmark = [pytest.mark.third_party, pytest.mark.timeout(900)]

SHOP_NUMBERS = itertools.count()
UNDOS = 12
CLAIM = {
    "accessModes": ["ReadWriteOnce"],
    "storageClassName": "folders",
    "resources": {"requests": {"storage": "1Mi"}},
}
# The objects of a shop, with the path of their keys below /registry/.
PARTS = {
    "configmap/settings": "configmaps",
    "deployment/web": "deployments",
    "service/web": "services/specs",
    "widget/db": "example.com/widgets",
    "pvc/data": "persistentvolumeclaims",
    "secret/db-password": "secrets",
}
QUESTION = phrase("[yes/no]")


@dataclass(frozen=True)
class Shop:
    """An application in the namespace ``name``.

    Its Widget represents a database, and owns a volume claim and a password.
    """

    cluster: Kubernetes
    name: str

    @property
    def flag(self) -> str:
        return f"--namespace={self.name}"

    def kubectl(self, words: str) -> str:
        return self.cluster.kubectl(f"{self.flag} {words}")

    def get(self, words: str) -> Document:
        return self.cluster.get(f"{self.flag} {words}")

    def manifest(self, release: str = "1") -> list[Document]:
        pods = pod_template("web", image=f"web:{release}")
        # Pods never become ready in this cluster.
        pods["strategy"] = {"type": "Recreate"}
        return [
            document("ConfigMap", "settings", self.name, data={"release": release}),
            document("Deployment", "web", self.name, spec=pods),
            self.service("web"),
        ]

    def service(self, name: str, **spec: object) -> Document:
        usual = {"selector": {"app": name}, "type": "NodePort", "ports": [{"port": 80}]}
        return document("Service", name, self.name, spec=usual | spec)

    def deploy(self) -> None:
        cluster = self.cluster
        namespace = document("Namespace", self.name)
        widget = document("Widget", "db", self.name)
        cluster.with_file("apply", namespace, *self.manifest(), widget)
        if not self.kubectl("get pvc/data --ignore-not-found"):
            owner = self.get("widget/db")
            kind = "PersistentVolumeClaim"
            cluster.create(document(kind, "data", self.name, owner, spec=CLAIM))
        cluster.hosts.eventually(self._is_up, 120)

    def _is_up(self) -> bool:
        items = self.get("pods,secrets,pvc")["items"]
        claims = [one for one in items if "volumeName" in one.get("spec", ())]
        return bool(claims) and len({one["kind"] for one in items}) == 3

    def delete(self, part: str = "") -> str:
        """Delete ``part`` or the namespace, and return a flag for the time before."""
        before = self.moment()
        self.kubectl(f"delete {part or f'namespace/{self.name}'} --ignore-not-found")
        self.cluster.hosts.eventually(lambda: is_tidy(self.cluster), 120)
        return before

    def moment(self) -> str:
        listed = self.cluster.kubectl("get --raw=/api/v1/namespaces")
        revision = re.findall(r'"resourceVersion":"(\d+)"', listed)[0]
        return f"--revision={revision}"

    def contents(self) -> Document:
        return contents(self.cluster, self.name)

    def inv(self, *words: str) -> Done:
        done = self.cluster.project.inv(*words)
        print(f"$ inv {shlex.join(words)}: {done.code}\n{done.stderr}{done.stdout}")
        return done

    def undo(self, *words: str) -> Done:
        return self.inv("restore-keys", *words, "--yes")

    def type(self, printed: str) -> int:
        """Run and count the printed `kubectl delete` and `restore-keys` commands."""
        pattern = r"(kubectl delete|inv restore-keys) ([^;\r\n\x1b]+)"
        commands = re.findall(pattern, printed)
        for program, words in commands:
            if program == "kubectl delete":
                self.cluster.kubectl(f"delete {words}")
                self.cluster.hosts.eventually(lambda: is_tidy(self.cluster), 120)
            else:
                self.undo(*shlex.split(words)).ok()
        return len(commands)


def everything(cluster: Kubernetes) -> dict[str, Document]:
    """Return all relevant objects by UID."""
    kinds = f"{KINDS},namespaces,persistentvolumes,replicasets,pods"
    items = cluster.get(f"{kinds} --all-namespaces")["items"]
    return {one["metadata"]["uid"]: one for one in items}


def references(one: Document) -> set[str]:
    claim = one.get("spec", {}).get("claimRef")
    others = [claim] if claim else one["metadata"].get("ownerReferences", [])
    return {other["uid"] for other in others}


def is_tidy(cluster: Kubernetes) -> bool:
    """Return whether Kubernetes has nothing left to delete."""
    objects = everything(cluster)
    return all(
        references(one) <= objects.keys() and "deletionTimestamp" not in one["metadata"]
        for one in objects.values()
    )


def restart_controllers(cluster: Kubernetes) -> None:
    """Restart the garbage collector, so that it checks the owners of all objects."""
    cluster.hosts.sh(HOST, "systemctl restart test-controllers")
    wait_for_garbage_collector(cluster)
    cluster.hosts.eventually(lambda: is_tidy(cluster), 120)


def line_with(words: str, printed: str) -> str:
    (line,) = [line for line in printed.splitlines() if words in line]
    return line


@pytest.fixture(scope="module")
def kubernetes(
    hosts: Hosts, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Kubernetes]:
    hosts.bare()
    directory = tmp_path_factory.mktemp("undo")
    project = Project(hosts, directory, tls=False, members=members()[:1])
    project.inv("deploy").ok()
    with control_plane.running(project) as cluster:
        yield cluster


@pytest.fixture
def shop(kubernetes: Kubernetes) -> Shop:
    new = Shop(kubernetes, f"shop-{next(SHOP_NUMBERS):04}")
    new.deploy()
    return new


def test_new_volume_is_kept_until_the_operator_deletes_it(
    shop: Shop, hosts: Hosts
) -> None:
    old = shop.contents()
    before = shop.delete()
    shop.deploy()
    new = shop.contents()
    volume = shop.get("pvc/data")["spec"]["volumeName"]
    directory = shop.get(f"pv/{volume}")["spec"]["hostPath"]["path"]
    hosts.sh(HOST, f"echo 3 >{directory}/price")

    kept = shop.undo(shop.flag).failed(3).stderr
    assert "--overwrite" not in kept
    way_out = line_with(volume, kept)
    assert phrase("the old volume no longer exists") in way_out
    for words in (
        [shop.flag],
        [shop.flag, "--object=widget/db"],
        [shop.flag, "--object=secret/db-password"],
        [f"/registry/persistentvolumeclaims/{shop.name}/", before],
        [f"/registry/secrets/{shop.name}/", before],
    ):
        shop.undo(*words, "--overwrite").failed(3)
        assert "object-in-use" in shop.cluster.project.refusal_kinds()
    restart_controllers(shop.cluster)
    assert shop.contents() == new
    assert hosts.sh(HOST, f"cat {directory}/price") == "3"

    assert shop.type(way_out) == 2
    for name in ("Widget db", "Secret db-password", "PersistentVolumeClaim data"):
        assert shop.contents()[name] == old[name]


def test_a_retained_volume_keeps_its_files(shop: Shop, hosts: Hosts) -> None:
    """The volume's old reclaim policy is Delete, and its claim has been deleted."""
    name = shop.get("pvc/data")["spec"]["volumeName"]
    volume = f"pv/{name}"
    directory = shop.get(volume)["spec"]["hostPath"]["path"]
    hosts.sh(HOST, f"echo 3 >{directory}/price")
    before = shop.moment()
    retain = '{"spec": {"persistentVolumeReclaimPolicy": "Retain"}}'
    shop.kubectl(f"patch {volume} --patch='{retain}'")
    shop.kubectl("delete pvc/data")
    key = f"/registry/persistentvolumes/{name}"
    try:
        for words in (key, f"--object={volume}"):
            shop.undo(words, before, "--overwrite").failed(3)
            assert "owner-is-deleted" in shop.cluster.project.refusal_kinds()
    finally:  # Other tests do not expect a volume without a claim.
        shop.kubectl(f"delete {volume} --ignore-not-found")

    printed = shop.undo(shop.flag, "--object=pvc/data", before).ok().stderr
    assert shop.type(printed) == 1
    hosts.eventually(lambda: shop.get("pvc/data")["status"]["phase"] == "Bound")
    assert hosts.sh(HOST, f"cat {directory}/price") == "3"


def test_nothing_is_written_into_a_deleted_namespace(shop):
    old = shop.contents()
    before = shop.delete()
    done = shop.undo(f"/registry/persistentvolumeclaims/{shop.name}/", before)
    assert "owner-is-deleted" in shop.cluster.project.refusal_kinds()
    assert not shop.get("pvc")["items"]
    assert shop.type(done.failed(3).stderr) == 1
    assert shop.contents()["Secret db-password"] == old["Secret db-password"]


def test_restoring_a_prefix_without_its_owner_fails(shop):
    before = shop.delete("deployment/web")
    done = shop.undo(f"/registry/replicasets/{shop.name}/", before)
    done.failed(1, "Deployment web", phrase("was not restored with it"))
    assert not shop.get("replicasets")["items"]


def test_pod_network_is_not_assigned_twice(kubernetes: Kubernetes) -> None:
    shop = Shop(kubernetes, "default")
    spec = {"podCIDR": "10.244.1.0/24"}
    kubernetes.create(document("Node", "old", spec=spec))
    shop.delete("node/old")
    kubernetes.create(document("Node", "new", spec=spec))
    done = shop.undo("--object=node/old")
    kinds = kubernetes.project.refusal_kinds()
    shop.delete("nodes --all")
    done.failed(3, "Node new")
    assert "service-address-taken" in kinds


def test_service_address_or_port_is_not_assigned_twice(shop: Shop) -> None:
    cluster = shop.cluster
    spec = shop.get("service/web")["spec"]
    before = shop.delete()
    other = Shop(cluster, "default")
    balancer = {"type": "LoadBalancer", "externalTrafficPolicy": "Local"}
    health = balancer | {"healthCheckNodePort": spec["ports"][0]["nodePort"]}
    for taken, words, code in (
        ({"clusterIP": spec["clusterIP"]}, [shop.flag], 1),
        ({"ports": spec["ports"]}, [shop.flag, "--object=service/web"], 3),
        (health, [f"/registry/services/specs/{shop.name}/", before], 1),
    ):
        cluster.create(other.service("pay", **taken))
        shop.undo(*words).failed(code, "Service default/pay")
        assert {"Service web", "Deployment web"} & {*shop.contents()} == {
            "Deployment web"
        }
        other.kubectl("delete service/pay")

    def take_it() -> str:
        cluster.create(other.service("pay", ports=spec["ports"]))
        return "yes"

    late = cluster.project.terminal(
        "restore-keys", shop.flag, answers={QUESTION: take_it}
    )
    assert late.code == 3 and "Service default/pay" in late.stdout
    other.kubectl("delete service/pay")
    shop.undo(shop.flag).ok()
    assert shop.get("service/web")["spec"] == spec


def test_old_password_is_restored_before_a_controller_recreates_it(shop: Shop) -> None:
    cluster = shop.cluster
    old = shop.contents()["Secret db-password"]
    shop.delete("widget/db")
    shop.undo(shop.flag, "--object=widget/db").ok()
    assert shop.contents()["Secret db-password"] == old

    shop.delete()
    cluster.create(document("Namespace", shop.name))
    shop.kubectl("wait --for=create serviceaccount/default configmap/kube-root-ca.crt")
    assert "--overwrite" not in shop.undo(shop.flag).ok().stderr
    assert shop.contents()["Secret db-password"] == old


def test_undo_fails_if_an_object_is_recreated_during_the_prompt(shop: Shop) -> None:
    cluster = shop.cluster
    old = shop.contents()
    before = shop.delete("widget/db configmap/settings")

    def be_faster() -> str:
        cluster.create(
            document("Secret", "db-password", shop.name),
            document("ConfigMap", "settings", shop.name),
        )
        return "yes"

    words = ("restore-keys", shop.flag, before)
    done = cluster.project.terminal(*words, answers={QUESTION: be_faster})
    print(done.stdout)
    assert done.code == 1
    assert shop.type(done.stdout.partition(QUESTION)[2]) == 2
    assert shop.contents() == old


def changes_since(shop: Shop, moment: str) -> str:
    since = int(moment.removeprefix("--revision=")) + 1
    return shop.inv("snapshot.changes", f"--since={since}").ok().stdout


def test_all_objects_of_a_deleted_manifest_are_restored(shop: Shop) -> None:
    cluster = shop.cluster
    role = document("ClusterRole", shop.name)
    cluster.create(role)
    old = shop.contents()
    before = shop.moment()
    cluster.with_file("delete", *shop.manifest(), role)
    cluster.hosts.eventually(lambda: is_tidy(cluster))
    printed = changes_since(shop, before).partition(phrase("to go back to before"))[2]
    # Omit the generic command.
    printed = printed.partition(phrase("etcd cannot distinguish"))[0]
    whole = printed.split()[-1]
    key = f"/registry/configmaps/{shop.name}/settings"
    assert shop.undo(key, whole, "--dry-run").ok().lines == [phrase(f"{key}  missing")]
    assert shop.type(printed) == 4
    assert shop.contents() == old
    assert shop.get(f"clusterrole/{shop.name}")


def test_a_bad_apply_is_undone(shop: Shop, hosts: Hosts) -> None:
    old = shop.contents()

    def images() -> set[str]:
        pods = shop.get("pods")["items"]
        return {pod["spec"]["containers"][0]["image"] for pod in pods}

    before = shop.moment()
    # A host records the revision every full minute, or slightly later if it is busy.
    good = math.ceil(time.time() / 60) * 60 + 15
    hosts.eventually(lambda: time.time() > good + 1, 90)
    shop.cluster.with_file("apply", *shop.manifest("bad"))
    hosts.eventually(lambda: images() == {"web:bad"})
    form = line_with("inv restore", changes_since(shop, before))
    form = form.replace("NS", shop.name)
    moments = {"configmap/settings": before, "deployment/web": f"--at=@{good}"}
    for part, moment in moments.items():
        shop.type(form.replace("KIND/NAME", part).replace("--at=TIME", moment))
    assert shop.contents() == old
    hosts.eventually(lambda: images() == {"web:1"})


def test_old_pod_does_not_displace_the_current_pod(shop: Shop) -> None:
    before = shop.delete("pods --all")
    shop.deploy()
    pods = shop.kubectl("get pods --output=name")
    shop.undo(f"/registry/pods/{shop.name}/", before).failed(3)
    assert shop.kubectl("get pods --output=name") == pods


def place(one: Document) -> tuple[str, str, str]:
    metadata = one["metadata"]
    return one["kind"], metadata.get("namespace", ""), metadata["name"]


def has_harmed_nothing(
    before: dict[str, Document], after: dict[str, Document], *, overwrite: bool
) -> None:
    """Assert that no object was lost and no address or port was assigned twice.

    With --overwrite, an object that nothing refers to may be replaced.
    """
    needed = {uid for one in before.values() for uid in references(one)}
    places = set(map(place, after.values()))
    for uid, one in before.items():
        is_replaced = overwrite and uid not in needed and place(one) in places
        assert uid in after or is_replaced, place(one)
    services = [one["spec"] for one in after.values() if one["kind"] == "Service"]
    given = [spec["clusterIP"] for spec in services]
    given += filter(None, (spec["ports"][0].get("nodePort") for spec in services))
    assert len(given) == len(set(given))


def test_random_undos_harm_nothing(shop: Shop, seed: int) -> None:
    dice = random.Random(seed)
    cluster = shop.cluster
    mistakes: list[tuple[str, str]] = []

    def delete() -> None:
        part = dice.choice(["", *PARTS])
        print("delete", part or "the namespace")
        mistakes.append((part, shop.delete(part)))

    def deploy() -> None:
        print("deploy")
        shop.deploy()

    def give_port_away() -> None:
        shop.deploy()
        ports = shop.get("service/web")["spec"]["ports"]
        print("delete service/web, and give its port to another one")
        mistakes.append(("service/web", shop.delete("service/web")))
        cluster.create(shop.service(f"other-{len(mistakes)}", ports=ports))

    delete()
    for _ in range(UNDOS):
        for move in dice.choices([delete, deploy, give_port_away], [5, 4, 1], k=2):
            move()
        part, moment = dice.choice(mistakes[-3:])
        one = [shop.flag, f"--object={part or 'widget/db'}"]
        prefix = f"/registry/{PARTS[part]}/{shop.name}/" if part else "/registry/"
        words = dice.choice([[shop.flag], one, [prefix]])
        overwrite = dice.random() < 0.5
        before = everything(cluster)
        done = shop.undo(*words, moment, *["--overwrite"] * overwrite)
        assert done.code in (0, 1, 3) and "Traceback" not in done.stderr
        offers = (
            phrase("use --overwrite to replace"),
            phrase("use --overwrite to restore"),
        )
        if any(offer in done.stderr for offer in offers):
            assert shop.undo(*words, moment, "--overwrite", "--dry-run").code != 3
        if done.code != 3:
            restart_controllers(cluster)
        has_harmed_nothing(before, everything(cluster), overwrite=overwrite)
