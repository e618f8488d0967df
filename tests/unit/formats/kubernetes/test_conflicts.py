"""Detection of old Kubernetes objects that must not overwrite the current ones."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime

import pytest

from etcdops.formats.etcd.key_format import KeyValue
from etcdops.formats.kubernetes import restore_order
from etcdops.formats.kubernetes.conflicts import (
    LiveObjects,
    Overwrite,
    harmful_overwrites,
)
from etcdops.formats.kubernetes.objects import read_objects
from etcdops.output.markup import plain
from etcdops.recovery.plan.recovery_target import AtTime
from etcdops.remote.runs.time_args import parse_time
from etcdops.tasks.restore.hints import RestoreHints
from tests.unit import registry
from tests.unit.registry import made_up, one_by_one


def encrypted(path: str) -> KeyValue:
    return KeyValue(f"/registry/{path}".encode(), b"k8s:enc:", 0)


def why_not(old: Sequence[KeyValue], present: Sequence[KeyValue]) -> str:
    """Return why the first ``old`` object must not be restored, or "" if it may be.

    The ``present`` objects are treated as created in the given order.
    """
    entries = one_by_one(*present)
    relations = registry.relations(old)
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


def test_a_volume_is_not_taken_from_its_claim() -> None:
    keys = registry.keys_at(522)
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
    old = registry.keys_at(522)[directory + b"widgets.example.com"]
    upgraded = old._replace(value=old.value.replace(b'["v1"]', b'["v1","v2"]'))
    assert "version v2" in why_not([old], [upgraded])


def test_service_account_used_by_pods_is_not_overwritten() -> None:
    new = registry.keys_at(522)[b"/registry/serviceaccounts/shop/default"]
    old = made_up("serviceaccounts/shop/default")
    assert "token" in why_not([old], [new, made_up("pods/shop/web")])


def test_node_port_allocations_are_not_overwritten() -> None:
    old = registry.relations(
        [registry.keys_at(522)[b"/registry/ranges/servicenodeports"]]
    )
    assert restore_order.left_out(old, old.objects.values(), old.objects)


def test_secret_owner_is_inferred_from_the_topmost_custom_object() -> None:
    others = [
        made_up("services/specs/a/db-p"),
        made_up("x.io/probes/a/db", "db", uid="2"),
    ]
    old = registry.relations([*others, DATABASE, PASSWORD])
    assert old.inferred_owners(old.objects[PASSWORD.key]) == old.in_keys([DATABASE])


def test_hint_replaces_a_relative_time_with_an_absolute_one() -> None:
    time = datetime(2026, 12, 20, 14, 31, 2, tzinfo=UTC)
    command = RestoreHints("/app/", "my backup", AtTime(time, typed="10m")).again
    start, _, typed = plain(command).partition(" --at=")
    assert start == "inv restore-keys /app/ '--snapshot=my backup'"
    assert parse_time(typed, None, "--at") == time
