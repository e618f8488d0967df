"""restore-keys with Kubernetes objects: selection, write order and failures."""

import codecs
from collections.abc import Callable, Sequence
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock, patch

import pytest

from etcdops.errors import OpsError, Refused
from etcdops.formats.etcd.key_format import KeyValue, unchanged_since
from etcdops.formats.etcd_files.protobuf import message
from etcdops.formats.kubernetes import conflicts, restore_order
from etcdops.formats.kubernetes.object_selector import parse_selector
from etcdops.formats.kubernetes.restore_order import ObjectGraph
from etcdops.output.markup import plain
from etcdops.output.text import error_lines
from etcdops.recovery.execution import executor
from etcdops.recovery.plan.member_wal import TIMES
from etcdops.recovery.store.manifest import Manifest
from etcdops.remote.runs.run import Run
from etcdops.tasks.keys.history import collect_changes
from etcdops.tasks.restore_keys import restore_keys, restore_objects, write_objects
from etcdops.tasks.restore_keys.plan_objects import (
    WritePlan,
    make_plan,
    objects_among,
    with_current_owners,
)
from tests.support.builders.cluster_state import status, view
from tests.support.builders.host_wals import set_members
from tests.support.fakes.clock import FakeClock
from tests.support.fakes.fleet import PresetFleet, run_of
from tests.support.recordings import kubernetes_registry, snapshots
from tests.support.recordings.kubernetes_registry import made_up, with_spec

WIDGET = b"/registry/example.com/widgets/blog/till"
SECRET = b"/registry/secrets/blog/till-key"


class Cluster:
    """A fake cluster that holds the recorded cluster's keys at some revision.

    ``meanwhile`` is called whenever the task sleeps, to simulate Kubernetes activity.
    """

    def __init__(self, run: Run) -> None:
        self.run = run
        self.keys = kubernetes_registry.keys_at(
            kubernetes_registry.AFTER_THREE_DELETIONS
        )
        self.transactions: list[list[bytes]] = []
        self.meanwhile: Callable[[float], object] = lambda seconds: None

    @property
    def written(self) -> list[bytes]:
        return [key for keys in self.transactions for key in keys]

    def cluster_id(self) -> str:
        return ""

    def read(self, first: bytes, end: bytes, revision: int = 0) -> list[KeyValue]:
        keys = kubernetes_registry.keys_at(revision) if revision else self.keys
        return [entry for key, entry in sorted(keys.items()) if first <= key < end]

    def read_each(self, keys: Sequence[bytes]) -> list[KeyValue]:
        return [self.keys[key] for key in keys if key in self.keys]

    def created(self, keys: Sequence[bytes]) -> dict[bytes, int]:
        return {entry.key: entry.changed for entry in self.read_each(keys)}

    def send_all(self, requests: Sequence[str], conditions: Sequence[str]) -> bool:
        words = [request.split('"')[1::2] for request in requests]
        pairs = [[codecs.escape_decode(word)[0] for word in pair] for pair in words]
        now = {key: entry.changed for key, entry in self.keys.items()}
        if conditions != [unchanged_since(now.get(key, 0), key) for key, _ in pairs]:
            return False
        self.transactions.append([key for key, _ in pairs])
        self.keys |= {key: KeyValue(key, value, 900) for key, value in pairs}
        return True

    def restore(
        self, namespace: str | None, object_: str | None = None, **given: Any
    ) -> None:
        flags = {"at": None, "revision": None, "overwrite": False} | given
        target = parse_selector(namespace, object_)
        restore_objects.restore_objects(self.run, target, None, **flags)

    def restore_prefix(self, prefix: str, revision: str) -> None:
        flags = dict.fromkeys(("exact", "overwrite", "in_hex"), False)
        restore_keys.restore_keys(
            self.run, prefix, None, at=None, revision=revision, to=None, **flags
        )

    def plan(self, *wanted: KeyValue) -> WritePlan:
        old = with_current_owners(self, kubernetes_registry.relations(wanted).objects)
        return make_plan(self, old, wanted, b"")


@pytest.fixture
def cluster(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, clock: FakeClock
) -> Cluster:
    run = run_of(PresetFleet({}))
    run.config, run.yes = snapshots.config(tmp_path, dir=str(tmp_path)), True
    cluster = Cluster(run)

    def take(run: object, views: object, target: Path) -> Manifest:
        data = snapshots.put(target, kubernetes_registry.content()).read_bytes()
        return snapshots.manifest(data, revision=875)

    monkeypatch.setattr(executor.create, "snapshot_best_effort", take)
    monkeypatch.setattr(collect_changes, "find_writers", lambda *words: {})
    member = view(status=status(cluster_id=0xB, revision=875), probed={TIMES: []})
    set_members(monkeypatch, member)
    for module in (restore_objects, restore_keys):
        monkeypatch.setattr(module, "KeyClient", lambda run: cluster)
    clock.on_sleep = lambda seconds: cluster.meanwhile(seconds)
    return cluster


def test_only_the_selected_namespace_is_restored(cluster: Cluster, capsys: Any) -> None:
    cluster.restore("shop")
    before = kubernetes_registry.keys_at(522)
    of_shop = [key for key in before if b"/shop/" in key and b"/events/" not in key]
    assert sorted(cluster.written[:-1]) == sorted(of_shop)
    assert cluster.transactions[-1] == [b"/registry/namespaces/shop"]
    assert all(cluster.keys[key].value == before[key].value for key in cluster.written)
    said = capsys.readouterr()
    assert "    1 Secret: shop/till-key\n" in said.err
    assert said.err.count("Take a snapshot") == 1
    assert said.out == "Namespace shop is back: 19 objects restored\n"
    cluster.restore("shop")
    assert capsys.readouterr().out == "nothing to do\n"


def test_each_generation_after_the_second_has_a_transaction(cluster: Cluster) -> None:
    cluster.restore("blog", "deployment/web")
    directories = [
        [key.split(b"/")[2] for key in keys] for keys in cluster.transactions
    ]
    assert directories == [[b"deployments", b"replicasets"], [b"pods"]]


def test_encrypted_object_is_restored_with_its_inferred_owner(cluster: Cluster) -> None:
    cluster.restore("blog", "widget/till")
    (keys,) = cluster.transactions
    assert keys[:2] == [WIDGET, SECRET]


def test_crd_is_written_before_its_objects(cluster: Cluster) -> None:
    cluster.keys = kubernetes_registry.keys_at(842)
    cluster.restore(None, "crd/widgets.example.com")
    assert [len(keys) for keys in cluster.transactions] == [1, 9]
    assert cluster.written[0].endswith(b"definitions/widgets.example.com")


def test_dry_run_lists_the_objects(cluster: Cluster, capsys: Any) -> None:
    cluster.run.dry_run = True
    cluster.restore("blog", "widget/till")
    assert capsys.readouterr().out.splitlines() == [
        "2 ConfigMaps: blog/setting-0, blog/setting-1",
        "1 Secret: blog/till-key",
        "1 Widget: blog/till",
    ]
    assert not cluster.written


def test_revision_during_the_deletion_is_an_error(cluster: Cluster) -> None:
    with pytest.raises(OpsError, match="already being deleted"):
        cluster.restore("shop", revision="530")
    assert not cluster.written


def test_prefix_restore_skips_a_terminating_namespace(cluster: Cluster) -> None:
    with pytest.raises(OpsError, match="Namespace shop was not restored") as raised:
        cluster.restore_prefix("/registry/", "530")
    assert "restore-keys --namespace=shop" in raised.value.hint
    assert cluster.written
    assert not [key for key in cluster.written if b"shop" in key]


def test_object_in_a_deleted_namespace_is_refused(cluster: Cluster) -> None:
    with pytest.raises(Refused, match="because namespace shop was deleted"):
        cluster.restore("shop", "deployment/web")


def test_a_prefix_in_a_deleted_namespace_is_refused(cluster):
    with pytest.raises(Refused, match="because namespace shop is deleted") as raised:
        cluster.restore_prefix("/registry/configmaps/shop/", "522")
    assert raised.value.hint.endswith("`inv restore-keys --namespace=shop`")
    assert not cluster.written


def test_explicitly_requested_key_is_refused_not_skipped(cluster: Cluster) -> None:
    key = b"/registry/persistentvolumes/shop"
    with patch.object(restore_keys, "read_history") as read:
        read.return_value = {key: volume(b"Delete")._replace(key=key)}
        del cluster.keys[key]
        with pytest.raises(Refused, match="because its claim was deleted"):
            cluster.restore_prefix(key.decode(), "522")


def test_namespace_without_a_known_deletion_is_an_error(cluster: Cluster) -> None:
    with pytest.raises(OpsError, match="found no deletion of namespace shp"):
        cluster.restore("shp")


def test_restore_waits_for_a_deletion_in_progress(cluster: Cluster) -> None:
    ended = cluster.keys
    cluster.keys = kubernetes_registry.keys_at(530)
    with pytest.raises(Refused, match="still deleting Namespace shop"):
        cluster.restore("shop")
    assert not cluster.written
    cluster.meanwhile = lambda seconds: setattr(cluster, "keys", ended)
    cluster.restore("shop")
    assert len(cluster.written) == 19


def test_restore_fails_if_the_objects_are_deleted_again(cluster: Cluster) -> None:
    def collect_garbage(seconds: float) -> None:
        if seconds == write_objects.SETTLE_SECONDS:
            del cluster.keys[b"/registry/configmaps/blog/setting-0"]
            del cluster.keys[b"/registry/example.com/widgets/blog/till"]

    cluster.meanwhile = collect_garbage
    assert "again; the first, Widget blog/till," in errors(
        cluster, "blog", "widget/till"
    )


def errors(cluster: Cluster, *target: str, **flags: Any) -> str:
    with pytest.raises(OpsError) as raised:
        cluster.restore(*target, **flags)
    return "\n".join(error_lines(raised.value))


def test_restore_fails_if_an_encrypted_object_is_recreated(cluster: Cluster) -> None:
    new = KeyValue(SECRET, b"k8s:enc:new", 901)
    cluster.meanwhile = lambda seconds: cluster.keys.update({SECRET: new})
    command = "--namespace=blog --object=secrets/till-key --revision=828 --overwrite"
    assert command in errors(cluster, "blog", "widget/till")
    cluster.meanwhile = lambda seconds: None
    cluster.restore("blog", "widget/till", overwrite=True)
    assert cluster.transactions[-1] == [SECRET]


def test_dependents_are_skipped_if_their_owner_is_not_restored(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    new = {WIDGET: made_up("example.com/widgets/blog/till")._replace(changed=901)}
    monkeypatch.setattr(Run, "confirm", lambda run, what: cluster.keys.update(new))
    assert errors(cluster, "blog", "widget/till").splitlines() == [
        "error: Widget blog/till was not restored: a controller or a user wrote it"
        f" concurrently; `inv restore-keys {WIDGET.decode()} --exact --revision=828"
        " --overwrite`",
        "error: not written: 1 Secret, 2 ConfigMaps; `inv restore-keys"
        " --namespace=blog --object=widget/till --revision=828`",
        "error: the restore is incomplete: 0 objects written",
    ]
    assert not cluster.written


def test_a_uid_in_use_is_not_replaced(cluster: Cluster, capsys: Any) -> None:
    new = kubernetes_registry.one_by_one(
        made_up("deployments/blog/web"), made_up("pods/blog/a", "web")
    )
    cluster.keys |= {entry.key: entry for entry in new}
    why = (
        "Deployment blog/web cannot be replaced: it was recreated, and Pod blog/a"
        " refers to its new UID; to delete the current Deployment and everything it"
        " owns and stores: `kubectl delete --namespace=blog deployments/web`; then"
        " `inv restore-keys --namespace=blog --object=deployments/web --revision=591`"
    )
    assert "--overwrite" not in errors(cluster, "blog", "deployment/web")
    said = capsys.readouterr().err
    assert plain(why) in said and "--overwrite" not in said
    assert why in errors(cluster, "blog", "deployment/web", overwrite=True)
    assert not cluster.written

    del cluster.keys[b"/registry/pods/blog/a"]
    refusal = errors(cluster, "blog", "deployment/web")
    assert "--object=deployment/web --revision=591 --overwrite`" in refusal
    cluster.restore("blog", "deployment/web", overwrite=True)
    assert len(cluster.written) == 3


def test_service_with_a_conflicting_address_is_skipped(cluster: Cluster) -> None:
    old = kubernetes_registry.keys_at(522)[b"/registry/services/specs/shop/web"]
    other = old._replace(key=b"/registry/services/specs/blog/pay")
    cluster.keys[other.key] = other
    assert "cannot be restored: Service blog/pay now uses its" in errors(
        cluster, "shop"
    )
    assert b"/registry/namespaces/shop" in cluster.written
    assert old.key not in cluster.written


def test_encrypted_services_cause_a_warning(cluster: Cluster, capsys: Any) -> None:
    other = KeyValue(b"/registry/services/specs/blog/pay", b"k8s:enc:", 1)
    cluster.keys[other.key] = other
    cluster.restore("shop")
    assert (
        "warning: could not check for duplicate addresses or ports, because Services"
        " are encrypted"
    ) in capsys.readouterr().err


def test_deleted_volume_causes_a_warning(cluster: Cluster, capsys: Any) -> None:
    del cluster.keys[b"/registry/persistentvolumes/shop"]
    cluster.restore("shop")
    said = capsys.readouterr().err
    assert "warning: PersistentVolume shop of PersistentVolumeClaim shop/data" in said


def volume(policy: bytes) -> KeyValue:
    claim = message((4, b"data"))
    return with_spec(
        "persistentvolumes/v", b"PersistentVolume", (4, claim), (5, policy)
    )


def test_a_volume_that_would_lose_its_data_needs_its_claim(cluster: Cluster) -> None:
    assert cluster.plan(volume(b"Retain")).entries
    assert not cluster.plan(volume(b"Delete")).entries
    claim = made_up("persistentvolumeclaims/blog/data")
    cluster.keys[claim.key] = claim
    assert cluster.plan(volume(b"Delete")).entries


def test_a_retained_volume_does_not_get_its_old_policy(cluster: Cluster) -> None:
    retained = volume(b"Retain")._replace(changed=700)
    cluster.keys[retained.key] = retained
    assert not cluster.plan(volume(b"Delete")._replace(changed=700)).entries


def test_a_volume_is_not_written_before_its_claim(cluster: Cluster) -> None:
    owner = made_up("x.io/databases/blog/db")
    claim = made_up("persistentvolumeclaims/blog/data", "db")
    last = volume(b"Delete")
    plan = cluster.plan(last, claim, owner)
    assert plan.entries == [owner, claim, last]
    assert plan.needs[last.key] == {claim.key}


def test_node_with_a_conflicting_pod_network_is_skipped(cluster: Cluster) -> None:
    old, new = (
        with_spec(f"minions/{name}", b"Node", (7, b"10.244.1.0/24")) for name in "ab"
    )
    assert cluster.plan(old).entries
    cluster.keys[new.key] = new
    (why,) = cluster.plan(old).taken.values()
    assert why == "Node b now uses its pod network 10.244.1.0/24"


def test_objects_that_kubernetes_would_delete_are_skipped() -> None:
    owners = [made_up("deployments/a/anew"), made_up("deployments/a/stayed")]
    missing = [
        made_up("configmaps/a/orphan", "anew"),
        made_up("secrets/a/of-orphan", "orphan"),
        made_up("pods/a/replaced", "stayed"),
        made_up("pods/a/ending", dying=True),
        made_up("configmaps/a/fine", "stayed"),
    ]
    old = kubernetes_registry.relations([*owners, *missing])
    fresh = made_up("deployments/a/anew", uid="2")
    present = kubernetes_registry.relations([made_up("namespaces/a"), fresh, owners[1]])
    wanted = [old.objects[entry.key] for entry in missing]
    assert {*restore_order.left_out(old, wanted, present.objects)} == {*wanted[:-1]}


@pytest.mark.parametrize(
    ("namespaces", "reasons"),
    [
        ([], ["namespace a was deleted"]),
        ([made_up("namespaces/a", dying=True)], ["namespace a was deleted"]),
        ([made_up("namespaces/a")], []),
    ],
    ids=["deleted", "terminating", "active"],
)
def test_a_namespace_outside_of_the_prefix_must_be_active(namespaces, reasons):
    old = kubernetes_registry.relations([made_up("example.com/widgets/a/db")])
    present = kubernetes_registry.relations(namespaces).objects
    assert [
        *restore_order.left_out(old, old.objects.values(), present).values()
    ] == reasons


def test_only_objects_with_a_controller_count_as_replaced() -> None:
    deployment = made_up("deployments/a/web")
    others = [made_up("replicasets/a/set", "web"), made_up("pods/a/pod", "set")]
    old = kubernetes_registry.relations([deployment, *others])
    gone = [old.objects[entry.key] for entry in others]
    assert (
        restore_order.replaced(
            gone, old, kubernetes_registry.relations([deployment]).objects
        )
        == gone
    )
    assert restore_order.replaced(gone, old, {}) == []


def test_objects_that_own_each_other_are_written() -> None:
    old = kubernetes_registry.relations(
        [made_up("as/x/a", "b"), made_up("bs/x/b", "a")]
    )
    assert [
        len(stage) for stage in restore_order.stages(old, old.objects.values(), {})
    ] == [2]


@pytest.mark.parametrize("value", [b"\xd9\xd9\xf7\xa0", b"\7new", b"kind: Widget"])
def test_opaque_object_is_restored_with_its_namespace(
    cluster: Cluster, value: bytes, monkeypatch: pytest.MonkeyPatch, capsys: Any
) -> None:
    key = b"/registry/example.com/widgets/shop/till"
    keys = kubernetes_registry.keys_at(522) | {key: KeyValue(key, value, 500)}
    monkeypatch.setattr(restore_objects, "read_from", lambda *_: ("a backup", keys, ""))
    cluster.restore("shop", revision="522")
    assert cluster.keys[key].value == value
    assert "1 widgets.example.com: shop/till" in capsys.readouterr().err


def test_opaque_owner_is_written_with_its_dependents() -> None:
    owner = KeyValue(b"/registry/example.com/anies/a/db", b"\xd9\xd9\xf7\xa0", 0)
    claim = made_up("persistentvolumeclaims/a/data", "db")
    old = kubernetes_registry.relations([claim, owner])
    family = old.family(old.objects[owner.key])
    assert [one.key for one in family] == [owner.key, claim.key]
    assert list(restore_order.stages(old, family, {})) == [[family]]


def test_non_kubernetes_keys_are_not_treated_as_objects(cluster: Cluster) -> None:
    entry = KeyValue(b"/registry/apps/web/1", b"10.0.0.1", 0)
    assert objects_among(cluster, [entry])
    cluster.keys = {}
    assert not objects_among(cluster, [entry])


def encrypted(path: str) -> KeyValue:
    return KeyValue(f"/registry/{path}".encode(), b"k8s:enc:", 0)


def names(objects: Any) -> str:
    return " ".join(one.ref.name for one in objects)


CRD = made_up("apiextensions.k8s.io/customresourcedefinitions/dbs.x.io")
NAMESPACE = made_up("namespaces/a")
# Each case has the wanted objects, the current ones, and the groups of each stage.
ORDERS = {
    "priorities": (
        [
            NAMESPACE,
            made_up("services/endpoints/a/noise"),
            encrypted("secrets/a/secret"),
            encrypted("x.io/dbs/a/opaque"),
            made_up("configmaps/a/plain"),
            CRD,
        ],
        [],
        [["dbs.x.io"], ["plain"], ["opaque"], ["secret", "noise"], ["a"]],
    ),
    "existing namespace first": (
        [made_up("configmaps/a/plain"), NAMESPACE, CRD],
        [NAMESPACE],
        [["dbs.x.io", "a"], ["plain"]],
    ),
    "owners last, with their urgent dependents first": (
        [
            made_up("deployments/a/web"),
            made_up("a.io/as/a/custom"),
            made_up("services/specs/a/service"),
            made_up("configmaps/a/plain"),
            made_up("pods/a/pod", "web"),
            made_up("roles/a/role", "web"),
            made_up("secrets/a/secret", "web"),
            made_up("persistentvolumeclaims/a/claim", "web"),
        ],
        [],
        [["plain", "service", "custom", "web claim secret role pod"]],
    ),
    "shared dependent with its last owner": (
        [made_up("as/a/one"), made_up("bs/a/two"), made_up("cs/a/both", "one", "two")],
        [],
        [["one", "two both"]],
    ),
    "inferred owner in an existing namespace": (
        [NAMESPACE, made_up("x.io/dbs/a/db"), encrypted("secrets/a/db-key")],
        [NAMESPACE],
        [["a"], ["db db-key"]],
    ),
    "inferred owner in a missing namespace": (
        [NAMESPACE, made_up("x.io/dbs/a/db"), encrypted("secrets/a/db-key")],
        [],
        [["db"], ["db-key"], ["a"]],
    ),
}


@pytest.mark.parametrize(("wanted", "current", "stages"), ORDERS.values(), ids=ORDERS)
def test_objects_are_written_in_dependency_order(
    wanted: list[KeyValue], current: list[KeyValue], stages: list[list[str]]
) -> None:
    old = kubernetes_registry.relations(wanted)
    present = kubernetes_registry.relations(current).objects
    planned = restore_order.stages(old, old.objects.values(), present)
    assert [[*map(names, stage)] for stage in planned] == stages


@pytest.mark.parametrize(
    ("owner", "is_requested", "is_skipped"),
    [("Job", True, False), ("Job", False, True), ("ReplicaSet", True, True)],
)
def test_requested_pod_is_restored_unless_its_owner_would_delete_it(
    owner: str, is_requested: bool, is_skipped: bool
) -> None:
    pod, parent = made_up("pods/a/pod", "up"), made_up("owners/a/up")
    parent = parent._replace(value=parent.value.replace(b"Owner", owner.encode()))
    old = kubernetes_registry.relations([pod, parent])
    present = kubernetes_registry.relations([NAMESPACE, parent]).objects
    key = pod.key if is_requested else b""
    skipped = restore_order.left_out(old, [old.objects[pod.key]], present, key)
    assert bool(skipped) == is_skipped


@pytest.mark.parametrize("exists", [False, True])
def test_current_service_allocations_are_never_overwritten(exists: bool) -> None:
    old = kubernetes_registry.relations([made_up("ranges/serviceips")]).objects
    current = old if exists else {}
    skipped = restore_order.left_out(ObjectGraph(old), old.values(), current)
    assert bool(skipped) == exists


@pytest.mark.parametrize("has_definition", [False, True])
def test_custom_object_needs_its_definition_if_it_had_one(has_definition: bool) -> None:
    db = made_up("x.io/dbs/a/db")
    old = kubernetes_registry.relations([db, *[CRD] * has_definition])
    present = kubernetes_registry.relations([NAMESPACE]).objects
    skipped = restore_order.left_out(old, [old.objects[db.key]], present)
    assert bool(skipped) == has_definition


def test_inferred_owner_has_the_longest_matching_name_and_no_owner() -> None:
    secret = encrypted("secrets/a/db-main-key")
    best = made_up("x.io/dbs/a/db-main", uid="best")
    others = [made_up("x.io/dbs/a/db"), made_up("x.io/sets/a/db-main", "best")]
    old = kubernetes_registry.relations([secret, *others, best])
    lineage = old.lineage(old.objects[secret.key])
    assert [one.key for one in lineage] == [secret.key, best.key]
    assert old.inferred_owners(lineage[0]) == lineage[1:]


def test_lineage_follows_the_first_owner_and_stops_at_a_cycle() -> None:
    chain = [("one", "two"), ("two", "three"), ("three", "two")]
    old = kubernetes_registry.relations(
        made_up(f"as/a/{name}", owner) for name, owner in chain
    )
    first, second, _ = old.objects.values()
    assert names(old.lineage(first)) == "one two three"
    assert names(old.family(second)) == "two one three"


def test_opaque_owner_may_be_cluster_scoped() -> None:
    owner, dependent = encrypted("x.io/anies/db"), made_up("pods/a/pod", "db")
    other_kind = encrypted("secrets/a/db")
    old = kubernetes_registry.relations([other_kind, owner, dependent])
    assert old.owners(old.objects[dependent.key]) == [old.objects[owner.key]]


@pytest.mark.parametrize(
    ("entries", "expected"),
    [
        ([made_up("pods/a/pod", "web")], True),
        ([made_up("pods/a/pod", "web"), made_up("jobs/a/web")], False),
        ([encrypted("secrets/a/key")], True),
        ([encrypted("secrets/a/key"), NAMESPACE], False),
        ([encrypted("x.io/dbs/global")], False),
    ],
)
def test_owners_may_be_outside_of_the_prefix(
    entries: list[KeyValue], expected: bool
) -> None:
    old = kubernetes_registry.relations(entries)
    assert old.may_have_unread_owners(old.objects[entries[0].key]) == expected


def test_family_may_own_other_opaque_objects_in_its_namespace() -> None:
    family = [encrypted("x.io/dbs/a/db"), made_up("x.io/dbs/global")]
    others = ["secrets/a/key", "secrets/b/elsewhere", "x.io/dbs/unscoped"]
    old = kubernetes_registry.relations(
        [*family, *map(encrypted, others), made_up("configmaps/a/plain")]
    )
    assert names(old.opaque_in_same_namespaces(old.in_keys(family))) == "key"


def test_skipped_root_and_namespace_have_their_refusal_kinds() -> None:
    old = kubernetes_registry.relations([made_up("configmaps/a/map")])
    (root,) = old.objects.values()
    skipped = WritePlan([], {}, {}, {root: "why"}, {}, {}, False)
    taken = replace(skipped, taken=skipped.left_out)
    for check, first, plan, kind in (
        (write_objects.refuse_if_root_omitted, root, skipped, "owner-is-deleted"),
        (write_objects.refuse_if_root_omitted, root, taken, "service-address-taken"),
        (write_objects.refuse_without_namespace, old, skipped, "owner-is-deleted"),
    ):
        with pytest.raises(Refused) as caught:
            check(first, plan)
        assert caught.value.kind == kind


@pytest.mark.parametrize(
    ("change", "kind"),
    [("nothing", ""), ("namespace", "objects-have-changed"), ("pod", "summary")],
)
def test_plan_is_checked_again_after_the_prompt(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, change: str, kind: str
) -> None:
    old, blog = made_up("deployments/blog/x"), made_up("namespaces/blog")
    new = made_up("deployments/blog/x", uid="new")._replace(changed=700)
    cluster.keys = {blog.key: blog, new.key: new}
    changed = {
        "nothing": blog,
        "namespace": made_up("namespaces/blog", dying=True),
        "pod": made_up("pods/blog/a", "new"),
    }[change]
    monkeypatch.setattr(
        Run, "confirm", lambda run, what: cluster.keys.update({changed.key: changed})
    )
    cluster.run.yes = False
    restorer = restorer_of(cluster, old)
    plan = restorer.plan([old._replace(changed=700)])
    with pytest.raises(Refused) if kind else nullcontext() as caught:
        restorer.carry_out(plan, [])
    assert cluster.written == ([] if kind else [old.key])
    assert not kind or caught.value.kind == kind
    assert kind != "summary" or caught.value.reasons[0].kind == "object-in-use"


def test_plan_has_plain_keys_first_and_omits_conflicting_objects(
    cluster: Cluster,
) -> None:
    old, new = (
        with_spec(f"minions/{name}", b"Node", (7, b"10.244.1.0/24")) for name in "ab"
    )
    other, config_map = KeyValue(b"/app", b"", 0), made_up("configmaps/a/map")
    cluster.keys = {entry.key: entry for entry in (new, NAMESPACE)}
    plan = cluster.plan(config_map, old, other)
    assert plan.stages == [[[other]], [[config_map]]]
    assert (names(plan.left_out), names(plan.taken)) == ("a", "a")
    assert (plan.harmful, plan.has_hidden_addresses) == ({}, False)
    assert [*plan.present] == [NAMESPACE.key]
    assert cluster.plan(encrypted("services/specs/a/web")).has_hidden_addresses


def test_plan_finds_owners_outside_of_the_prefix(cluster: Cluster) -> None:
    """The owners' keys sort before and after the events, which are not read."""
    owners = [made_up("cronjobs/a/early"), made_up("jobs/a/late")]
    pod = made_up("pods/a/pod", "early", "late")
    cluster.keys = {entry.key: entry for entry in (*owners, NAMESPACE)}
    old = with_current_owners(cluster, kubernetes_registry.relations([pod]).objects)
    assert names(old.objects.values()) == "early late pod"
    assert not make_plan(cluster, old, [pod], b"").entries
    plan = make_plan(cluster, old, [pod], pod.key)
    assert (plan.entries, plan.needs) == ([pod], {pod.key: set()})


def test_plan_includes_the_current_volume_of_a_claim(cluster: Cluster) -> None:
    claim, bound = made_up("persistentvolumeclaims/a/data"), volume(b"Retain")
    cluster.keys = {bound.key: bound}
    plan = make_plan(
        cluster, kubernetes_registry.relations([claim, bound]), [claim], b""
    )
    assert [*plan.present] == [bound.key]


def restorer_of(cluster: Cluster, *old: KeyValue) -> write_objects.KeyRestorer:
    graph = kubernetes_registry.relations(old)
    hints = Mock(in_hex=False)
    return write_objects.KeyRestorer(cluster.run, cluster, graph, "", hints, b"", "key")


@pytest.mark.parametrize("dry_run", [False, True])
def test_conflicting_address_is_an_error_but_the_rest_is_written(
    cluster: Cluster, dry_run: bool
) -> None:
    old, new = (
        with_spec(f"minions/{name}", b"Node", (7, b"10.244.1.0/24")) for name in "ab"
    )
    cluster.keys = {new.key: new}
    cluster.run.dry_run = dry_run
    restorer = restorer_of(cluster, old)
    with pytest.raises(OpsError) as caught:
        restorer.carry_out(restorer.plan([old, KeyValue(b"/app", b"1", 0)]), ["/app"])
    assert len(caught.value.reasons) == 1
    assert cluster.written == ([] if dry_run else [b"/app"])


def test_dependent_is_not_written_if_its_owner_changed(cluster: Cluster) -> None:
    owner, secret = made_up("jobs/a/job"), made_up("secrets/a/key", "job")
    cluster.keys = {NAMESPACE.key: NAMESPACE}
    restorer = restorer_of(cluster, owner, secret)
    plan = restorer.plan([owner, secret])
    cluster.keys[owner.key] = made_up("jobs/a/job", uid="new")._replace(changed=901)
    with pytest.raises(OpsError, match="0 keys written") as caught:
        restorer.carry_out(plan, [])
    assert not cluster.written
    assert "not written: Secret a/key" in [one.message for one in caught.value.reasons]


def test_terminating_object_is_an_error_unless_it_is_routine() -> None:
    routine = [made_up("pods/a/pod", "set", dying=True), made_up("secrets/a/active")]
    write_objects.require_none_terminating(
        kubernetes_registry.relations(routine).objects.values(), "backup"
    )
    dying = kubernetes_registry.relations([made_up("secrets/a/key", dying=True)])
    with pytest.raises(OpsError, match="a/key was not restored"):
        write_objects.require_none_terminating(dying.objects.values(), "backup")


def test_overwrite_check_gets_the_create_revision_and_the_other_objects(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    old = made_up("jobs/a/job")._replace(changed=700)
    new = made_up("jobs/a/job", uid="new")._replace(changed=700)
    cluster.keys = {new.key: new}
    check = Mock(return_value={})
    monkeypatch.setattr(conflicts, "harmful_overwrites", check)
    cluster.plan(old, NAMESPACE)
    (overwrite,), _, to_restore, _ = check.call_args.args
    assert (overwrite.created, names(to_restore)) == (700, "job a")


def test_readable_objects_need_no_default_namespace(cluster: Cluster) -> None:
    cluster.keys = {}
    assert objects_among(cluster, [made_up("jobs/a/job")])


def test_skipped_object_is_no_refusal_if_its_containers_exist() -> None:
    old = kubernetes_registry.relations([made_up("x.io/dbs/a/db")])
    present = kubernetes_registry.relations([NAMESPACE]).objects
    skipped = dict.fromkeys(old.objects.values(), "why")
    plan = WritePlan([], {}, present, skipped, {}, {}, False)
    write_objects.refuse_without_namespace(old, plan)


def test_family_has_a_shared_dependent_once() -> None:
    owned = [made_up("bs/a/child", "root"), made_up("cs/a/both", "root", "child")]
    old = kubernetes_registry.relations([made_up("as/a/root"), *owned])
    root, *_ = old.objects.values()
    assert names(old.family(root)) == "root child both"
