"""Decoding of Kubernetes objects, and their display in `get` and `snapshot.sizes`."""

import json
import re
import sys
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from hypothesis import given
from hypothesis import strategies as st

from etcdops.errors import UsageError
from etcdops.formats.etcd.key_format import KeyValue
from etcdops.formats.kubernetes.encryption import EncryptionKey, decrypt
from etcdops.formats.kubernetes.export_manifest import to_document
from etcdops.formats.kubernetes.keys import parse_object_key
from etcdops.formats.kubernetes.object_selector import parse_selector
from etcdops.formats.kubernetes.objects import count_of_kind, describe, read_object
from etcdops.tasks.backup.sizes import sizes
from etcdops.tasks.keys.key_tasks import show_all, show_value
from tests.support.fakes.fleet import PresetFleet, run_of
from tests.support.recordings import kubernetes_registry, snapshots

POD = b"/registry/pods/shop/db-0"


@pytest.mark.parametrize(
    ("key", "place"),
    [
        ("/registry/namespaces/shop", ("namespaces", "", "shop")),
        ("/registry/minions/a.example.com", ("nodes", "", "a.example.com")),
        ("/registry/services/specs/shop/web", ("services", "shop", "web")),
        ("/registry/example.com/widgets/shop/w", ("widgets.example.com", "shop", "w")),
        ("/registry/health", None),
        ("/school/pods/shop/web", None),
    ],
)
def test_key_is_parsed_into_resource_namespace_and_name(
    key: str, place: object
) -> None:
    assert parse_object_key(key.encode()) == place


@pytest.mark.parametrize(
    ("path", "revision", "text"),
    [
        ("pods/shop/db-0", 522, "Pod shop/db-0, uid UID, owned by StatefulSet db"),
        ("example.com/widgets/shop/till", 522, "Widget shop/till, uid UID"),
        ("secrets/shop/till-key", 522, "Secret shop/till-key, encrypted at rest"),
        ("namespaces/shop", 522, "Namespace shop, uid UID"),
        ("namespaces/shop", 523, "Namespace shop, uid UID, being deleted (DAY UTC)"),
    ],
)
def test_recorded_objects_are_described(path: str, revision: int, text: str) -> None:
    entry = kubernetes_registry.keys_at(revision)[f"/registry/{path}".encode()]
    said = describe(read_object(entry.key, entry.value))
    assert (
        re.sub(r"2026-12-26 [\d:]+", "DAY", re.sub(r"\S{8}-\S{26}\w", "UID", said))
        == text
    )


@given(
    st.sampled_from(
        [b"", b"\0k8s\1", b"k8s\0", b"k8s\0\x12\x09\x0a\x07", b'{"metadata":']
    ),
    st.binary(),
)
def test_arbitrary_value_never_raises(start: bytes, rest: bytes) -> None:
    assert describe(read_object(POD, start + rest))


@pytest.mark.parametrize(
    "value",
    [
        b"1",
        b"[]",
        b'{"metadata": []}',
        b"kind: Pod",
        b"k8s\0\xff",
        b"\0k8s\7 another algorithm",
        kubernetes_registry.compressed(b'{"kind": "Pod", "metadata": {"uid": "1"}}')[
            :-9
        ],
        pytest.param(b"[" * 100_000, id="deep"),
        pytest.param(kubernetes_registry.compressed(bytes(3 << 20)), id="large"),
    ],
)
def test_undecodable_values_are_opaque_objects(value: bytes) -> None:
    said = describe(read_object(POD, value))
    assert said == "pods shop/db-0, stored in an unknown encoding"


def test_a_compressed_object_is_read() -> None:
    entry = kubernetes_registry.keys_at(522)[
        b"/registry/configmaps/shop/kube-root-ca.crt"
    ]
    for value in (
        kubernetes_registry.compressed(entry.value),
        b"\0k8s" + bytes(5) + entry.value,
    ):
        assert read_object(entry.key, value) == read_object(entry.key, entry.value)
        assert to_document(value) == to_document(entry.value)


@pytest.mark.parametrize(
    "plain", [b"\xd9\xd9\xf7\xa0", kubernetes_registry.compressed(b"{}")]
)
def test_aescbc_accepts_each_known_encoding(plain: bytes) -> None:
    key = EncryptionKey("aescbc", "one", bytes(32))
    cipher = Cipher(algorithms.AES(key.secret), modes.CBC(bytes(16))).encryptor()
    padding = 16 - len(plain) % 16
    value = key.header + bytes(16) + cipher.update(plain + bytes([padding]) * padding)
    assert decrypt(KeyValue(POD, value, 0), [key]).value == plain


def test_kinds_are_pluralized() -> None:
    kinds = ["Pod", "Ingress", "NetworkPolicy", "Gateway", "Endpoints"]
    plurals = ["Pods", "Ingresses", "NetworkPolicies", "Gateways", "Endpoints"]
    assert [count_of_kind(2, kind)[2:] for kind in kinds] == plurals


@pytest.mark.parametrize(
    "typed", ["deploy/web", "Deployment/web", "deployments/web", "deployment.apps/web"]
)
def test_selector_accepts_every_spelling_of_a_kind(typed: str) -> None:
    objects = kubernetes_registry.relations(
        kubernetes_registry.keys_at(522).values()
    ).objects.values()
    assert str(parse_selector("shop", typed).choose(objects)) == "Deployment shop/web"


def test_selector_accepts_a_fully_qualified_kind() -> None:
    objects = kubernetes_registry.relations(
        [kubernetes_registry.made_up("roles/a/b")]
    ).objects.values()
    assert parse_selector("a", "role.rbac.authorization.k8s.io/b").choose(objects)
    assert not parse_selector("a", "role.iam.example.com/b").choose(objects)


def test_short_custom_group_does_not_match_a_built_in_kind() -> None:
    objects = kubernetes_registry.relations(
        [kubernetes_registry.made_up("roles/a/b")]
    ).objects.values()
    assert not parse_selector("a", "role.iam/b").choose(objects)


def test_ambiguous_kind_requires_its_group() -> None:
    paths = ("a.io/gateways/shop/web", "b.io/gateways/shop/web")
    objects = kubernetes_registry.relations(
        map(kubernetes_registry.made_up, paths)
    ).objects.values()
    with pytest.raises(UsageError, match="more than one") as raised:
        parse_selector("shop", "gateways/web").choose(objects)
    assert "--object=gateways.b.io/web" in raised.value.hint
    assert parse_selector("shop", "gateways.b.io/web").choose(objects)


@pytest.mark.parametrize(
    ("namespace", "object_"), [("", None), (None, ""), (None, "web"), ("a", "a/b/c")]
)
def test_invalid_selector_is_refused(
    namespace: str | None, object_: str | None
) -> None:
    with pytest.raises(UsageError):
        parse_selector(namespace, object_)


def test_pipe_gets_raw_bytes_and_terminal_gets_a_description(
    capsysbinary: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = run_of(PresetFleet({}))
    entry = kubernetes_registry.keys_at(522)[POD]
    show_value(run, POD.decode(), entry.value, {}, in_hex=False)
    said = capsysbinary.readouterr()
    assert said.out == entry.value
    assert b"Pod shop/db-0" in said.err
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    show_value(run, POD.decode(), entry.value, {}, in_hex=False)
    assert capsysbinary.readouterr().out.startswith(b"Pod shop/db-0, uid ")
    show_all(run, [entry], in_hex=False)
    assert capsysbinary.readouterr().out.startswith(POD + b" = Pod shop/db-0, uid ")


def test_sizes_by_namespace_and_by_kind(tmp_path: Path, capsys: Any) -> None:
    run = run_of(PresetFleet({}))
    run.config, run.json = snapshots.config(tmp_path), True
    path = str(snapshots.put(tmp_path / "a.db", kubernetes_registry.content()))

    def counted(by: str, prefix: str = "") -> dict[str, int]:
        sizes(run, path, prefix, by=by)
        rows = json.loads(capsys.readouterr().out)["sizes"]
        return {row[by]: row["keys"] for row in rows}

    by_kind = counted("kind")
    assert (by_kind["nodes"], by_kind["widgets.example.com"]) == (1, 2)
    assert counted("namespace", "/registry/deployments/") == {"shop": 1, "blog": 1}
    assert sum(counted("namespace").values()) == sum(by_kind.values())
    with pytest.raises(UsageError, match="namespace or kind"):
        counted("pod")
