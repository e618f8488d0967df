"""Detection of old Kubernetes objects that must not overwrite the current ones."""

from collections.abc import Sequence
from datetime import UTC, datetime

import pytest

from etcdops.formats.etcd.key_format import KeyValue
from etcdops.formats.kubernetes import restore_order
from etcdops.formats.kubernetes.conflicts import (
    LiveObjects,
    Overwrite,
    harmful_overwrites,
    taken,
)
from etcdops.formats.kubernetes.objects import read_objects
from etcdops.output.markup import plain
from etcdops.recovery.plan.recovery_target import AtTime
from etcdops.remote.runs.time_args import parse_time
from etcdops.tasks.restore_keys.hints import RestoreHints
from tests.support.recordings import kubernetes_registry
from tests.support.recordings.kubernetes_registry import made_up, one_by_one


def encrypted(path: str) -> KeyValue:
    return KeyValue(f"/registry/{path}".encode(), b"k8s:enc:", 0)


def why_not(old: Sequence[KeyValue], present: Sequence[KeyValue]) -> str:
    """Return why the first ``old`` object must not be restored, or "" if it may be.

    The ``present`` objects are treated as created in the given order.
    """
    entries = one_by_one(*present)
    relations = kubernetes_registry.relations(old)
    one = relations.objects[old[0].key]
    now = read_objects(entries)[one.key]
    replacement = Overwrite(one, now, now.revision)
    assert not replacement.is_harmless
    living = LiveObjects(entries, {now.uid})
    return harmful_overwrites([replacement], relations, [one], living).get(one, "")


NAMESPACE = made_up("namespaces/a")
DATABASE = made_up("example.com/databases/a/db")
NEW_DATABASE = made_up("example.com/databases/a/db", uid="new")
PASSWORD = encrypted("secrets/a/db-password")
CLAIM = encrypted("persistentvolumeclaims/a/data")


@pytest.mark.parametrize(
    ("old", "present", "why"),
    [
        ([DATABASE], [NEW_DATABASE, PASSWORD], "which is encrypted at rest, may refer"),
        ([PASSWORD, DATABASE, NAMESPACE], [NEW_DATABASE, PASSWORD], "owner seems"),
        ([PASSWORD], [NEW_DATABASE, PASSWORD], "may have owned it"),
        ([DATABASE], [NEW_DATABASE, made_up("pods/a/b", "new")], "Pod a/b refers to"),
        ([CLAIM], [CLAIM], "its UID cannot be read"),
        ([made_up("pods/a/b", "gone")], [made_up("pods/a/b")], "its old owner"),
    ],
)
def test_harmful_overwrite_is_refused(
    old: list[KeyValue], present: list[KeyValue], why: str
) -> None:
    assert why in why_not(old, present)


@pytest.mark.parametrize(
    ("old", "present"),
    [
        ([DATABASE], [PASSWORD, NEW_DATABASE, encrypted("secrets/other/db")]),
        ([DATABASE, PASSWORD], [NEW_DATABASE, PASSWORD]),
        ([PASSWORD, DATABASE, NAMESPACE], [DATABASE, PASSWORD]),
        ([made_up("pods/a/b", "db")], [DATABASE, made_up("pods/a/b")]),
    ],
)
def test_safe_overwrite_is_allowed(
    old: list[KeyValue], present: list[KeyValue]
) -> None:
    assert not why_not(old, present)


NEW_UID = "0a1b2c3d-0000-4000-8000-00000000000f"
RECREATED = made_up("example.com/databases/a/db", uid=NEW_UID)
POD = made_up("pods/a/web")
NEW_NAMESPACE = made_up("namespaces/a", uid="new")


def edited(entry: KeyValue, old: str, new: str) -> KeyValue:
    return entry._replace(value=entry.value.replace(old.encode(), new.encode()))


def owned_by(kind: str, name: str) -> KeyValue:
    return edited(made_up("pods/a/web", name), "Any", kind)


def account(uid: str) -> KeyValue:
    entry = made_up("serviceaccounts/a/web", uid=uid)
    return edited(entry, "Serviceaccount", "ServiceAccount")


@pytest.mark.parametrize(
    ("old", "present", "is_harmful"),
    [
        ([DATABASE], [RECREATED], False),
        ([DATABASE], [RECREATED, POD], False),
        ([DATABASE], [RECREATED, made_up("pods/b/web", NEW_UID)], True),
        ([DATABASE], [RECREATED, edited(POD, "Pod", NEW_UID)], True),
        ([DATABASE], [KeyValue(b"/other", b"", 0), NEW_DATABASE, PASSWORD], True),
        ([DATABASE], [POD, NEW_DATABASE, PASSWORD], True),
        (
            [DATABASE, PASSWORD],
            [NEW_DATABASE, edited(PASSWORD, ":enc:", ":enc:2")],
            True,
        ),
        ([NAMESPACE], [NEW_NAMESPACE, PASSWORD], True),
        ([NAMESPACE], [NEW_NAMESPACE, encrypted("secrets/b/db")], False),
        ([made_up("minions/n")], [made_up("minions/n", uid="new"), PASSWORD], True),
        ([PASSWORD], [PASSWORD, owned_by("Secret", "db-password")], True),
        ([PASSWORD], [PASSWORD, owned_by("Secret", "other")], False),
        ([PASSWORD], [PASSWORD, made_up("pods/a/db")], False),
        ([PASSWORD], [PASSWORD, made_up("example.com/databases/a/other")], False),
        ([account("old")], [account("new"), POD], True),
        ([account("old")], [POD, account("new")], False),
        ([account("old")], [account("new"), DATABASE], False),
    ],
)
def test_recreated_object_is_kept_if_another_may_depend_on_it(old, present, is_harmful):
    assert bool(why_not(old, present)) is is_harmful


def test_object_created_in_the_same_revision_may_depend_on_the_new_uid() -> None:
    graph = kubernetes_registry.relations([DATABASE])
    (old,) = graph.objects.values()
    entries = [entry._replace(changed=5) for entry in (NEW_DATABASE, PASSWORD)]
    overwrite = Overwrite(old, read_objects(entries)[old.key], 5)
    assert harmful_overwrites([overwrite], graph, [old], LiveObjects(entries))


@pytest.mark.parametrize(
    ("old", "now", "created", "is_harmless"),
    [
        ({}, {}, 9, True),
        ({}, {"uid": "new"}, 1, False),
        ({}, {"claim": "other"}, 1, False),
        ({"opaque": "encrypted"}, {}, 5, True),
        ({"opaque": "encrypted"}, {}, 6, False),
        ({}, {"opaque": "encrypted"}, 6, False),
        ({"stored_versions": ("v1", "v2")}, {"stored_versions": ("v2",)}, 1, True),
        ({"stored_versions": ("v1",)}, {"stored_versions": ("v2",)}, 1, False),
    ],
)
def test_overwrite_is_harmless_if_it_keeps_the_identity(old, now, created, is_harmless):
    (pod,) = read_objects([POD._replace(changed=5)]).values()
    overwrite = Overwrite(pod._replace(**old), pod._replace(**now), created)
    assert overwrite.is_harmless is is_harmless


@pytest.mark.parametrize(
    ("old_claim", "new_claim", "is_harmful"),
    [
        ("db", "web", True),
        ("db", "gone", False),
        ("gone", "", True),
        ("web", "web", False),
        ("gone", "gone", False),
    ],
)
def test_volume_keeps_a_claim_that_exists(old_claim, new_claim, is_harmful) -> None:
    (volume,) = read_objects([made_up("persistentvolumes/v")]).values()
    old, now = (volume._replace(claim=claim) for claim in (old_claim, new_claim))
    live = LiveObjects([DATABASE, POD])
    graph = kubernetes_registry.relations([])
    found = harmful_overwrites([Overwrite(old, now, 0)], graph, [old], live)
    assert bool(found) is is_harmful


@pytest.mark.parametrize(
    ("name", "address", "is_taken"),
    [("other", "port 1", True), ("other", "port 2", False), ("web", "port 1", False)],
)
def test_address_is_taken_only_by_a_different_object(name, address, is_taken) -> None:
    (old,) = read_objects([made_up("services/specs/a/web")]).values()
    (now,) = read_objects([made_up(f"services/specs/a/{name}")]).values()
    old = old._replace(addresses=("port 0", "port 1"))
    assert list(taken([old], [now._replace(addresses=(address,))])) == [old] * is_taken


def test_a_volume_is_not_taken_from_its_claim() -> None:
    keys = kubernetes_registry.keys_at(522)
    volume = keys[b"/registry/persistentvolumes/shop"]
    claims = [
        keys[b"/registry/persistentvolumeclaims/%s/data-db-0" % name]
        for name in (b"shop", b"blog")
    ]
    before, now = (one.uid.encode() for one in read_objects(claims).values())
    bound_anew = volume._replace(value=volume.value.replace(before, now))
    assert why_not([volume], [bound_anew, *claims]).endswith(
        "blog/data-db-0 uses it now"
    )


def test_crd_with_a_newer_stored_version_is_not_overwritten() -> None:
    directory = b"/registry/apiextensions.k8s.io/customresourcedefinitions/"
    old = kubernetes_registry.keys_at(522)[directory + b"widgets.example.com"]
    upgraded = old._replace(value=old.value.replace(b'["v1"]', b'["v1","v2"]'))
    assert "version v2" in why_not([old], [upgraded])


def test_service_account_used_by_pods_is_not_overwritten() -> None:
    new = kubernetes_registry.keys_at(522)[b"/registry/serviceaccounts/shop/default"]
    old = made_up("serviceaccounts/shop/default")
    assert "token" in why_not([old], [new, made_up("pods/shop/web")])


def test_node_port_allocations_are_not_overwritten() -> None:
    old = kubernetes_registry.relations(
        [kubernetes_registry.keys_at(522)[b"/registry/ranges/servicenodeports"]]
    )
    assert restore_order.left_out(old, old.objects.values(), old.objects)


def test_secret_owner_is_inferred_from_the_topmost_custom_object() -> None:
    others = [
        made_up("services/specs/a/db-p"),
        made_up("x.io/probes/a/db", "db", uid="2"),
    ]
    old = kubernetes_registry.relations([*others, DATABASE, PASSWORD])
    assert old.inferred_owners(old.objects[PASSWORD.key]) == old.in_keys([DATABASE])


def test_hint_replaces_a_relative_time_with_an_absolute_one() -> None:
    time = datetime(2026, 12, 20, 14, 31, 2, tzinfo=UTC)
    command = RestoreHints("/app/", "my backup", AtTime(time, typed="10m")).again
    start, _, typed = plain(command).partition(" --at=")
    assert start == "inv restore-keys /app/ '--snapshot=my backup'"
    assert parse_time(typed, None, "--at") == time
