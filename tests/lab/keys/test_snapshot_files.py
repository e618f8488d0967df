"""`keys`, `get` and `snapshot.rebuild` on data written by a real API server.

The API server must accept the results. It runs on loopback with etcd, without hosts.
"""

import base64
import hashlib
import json
import os
import re
import shlex
import shutil
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from etcdops.formats.etcd_files.bbolt import Database
from etcdops.paths import ROOT
from tests.support.cluster.releases import unpack
from tests.support.hosts import VERSION
from tests.support.kubernetes import kubernetes_cluster
from tests.support.kubernetes.kubernetes_objects import DEFINITION, Document, document
from tests.support.local_etcd import dead_folder
from tests.support.local_etcd.power_cuts import Recording
from tests.support.local_etcd.random_requests import Etcd
from tests.support.phrases import phrase

pytestmark = pytest.mark.third_party

KEY_NAME = "key-2026-01-02T03:04:05Z"  # the name that k3s uses after a rotation
PROVIDERS = {"secrets": "secretbox", "configmaps": "aescbc", DEFINITION: "aesgcm"}
BYTES = base64.b64encode(bytes(range(256))).decode()
# Strings that YAML could misinterpret.
TEXTS = [
    *["no", "y", "On", "null", "~", "010", "1e3", "1_0", "12:30", "2026-01-02", "="],
    *["", " a", "a: b #c", "a\nb", "a\n  b \n---\n", "\n a\nb\n\n", "a\r\n\tb\n"],
    "Größe 🙂 \x1b\x85\u2028\u200b\ufeff",
    "long  text " * 50,
]


class Server:
    """A Kubernetes API server that keeps its files in ``directory``."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.programs = kubernetes_cluster.download()
        with socket.create_server(("127.0.0.1", 0)) as free:
            self.port = free.getsockname()[1]
        self.url = f"https://127.0.0.1:{self.port}"
        (directory / "encryption.json").write_text(json.dumps(encryption()))

    @contextmanager
    def running(self, etcd: Etcd) -> Iterator[None]:
        (self.directory / "tokens").write_text("test,admin,1,system:masters\n")
        argv = [
            self.programs / "kube-apiserver",
            f"--etcd-servers={etcd.url}",
            f"--secure-port={self.port}",
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",
            "--cert-dir=.",
            "--token-auth-file=tokens",
            "--encryption-provider-config=encryption.json",
            f"--service-account-issuer={self.url}",
            "--service-account-key-file=apiserver.key",
            "--service-account-signing-key-file=apiserver.key",
        ]
        log = self.directory / "log"
        with log.open("w") as said:
            process = subprocess.Popen(argv, cwd=self.directory, stderr=said)
        try:
            deadline = time.monotonic() + kubernetes_cluster.SECONDS
            while self.kubectl("get --raw=/readyz", check=False) != b"ok":
                assert process.poll() is None, log.read_text()
                assert time.monotonic() < deadline, log.read_text()
                time.sleep(2)
            yield
        finally:
            process.kill()
            process.wait(60)

    @contextmanager
    def proxy(self) -> Iterator[str]:
        """Run `kubectl proxy` and yield its address."""
        argv = self._kubectl("proxy --port=0")
        home = {"HOME": str(self.directory)}
        with subprocess.Popen(
            argv, env=home, stdout=subprocess.PIPE, text=True
        ) as proxy:
            try:
                assert proxy.stdout
                yield proxy.stdout.readline().split()[-1]
            finally:
                proxy.kill()

    def _kubectl(self, words: str) -> list[str | Path]:
        return [
            self.programs / "kubectl",
            f"--server={self.url}",
            "--token=test",
            f"--certificate-authority={self.directory}/apiserver.crt",
            "--namespace=shop",
            *words.split(),
        ]

    def kubectl(self, words: str, stdin: bytes = b"", check: bool = True) -> bytes:
        argv = self._kubectl(words)
        home = {"HOME": str(self.directory)}
        done = subprocess.run(
            argv, input=stdin, env=home, capture_output=True, timeout=120
        )
        assert not (check and done.returncode), done.stderr
        return done.stdout

    def contents(self, name: str) -> Any:
        """Return the object without the fields that change when it is recreated."""
        one = json.loads(self.kubectl(f"get {name} --output=json"))
        one.pop("status", None)
        metadata = one["metadata"]
        for field in ("uid", "resourceVersion", "creationTimestamp"):
            del metadata[field]
        del metadata["annotations"]["kubectl.kubernetes.io/last-applied-configuration"]
        return one


def encryption() -> Document:
    resources = []
    for resource, provider in PROVIDERS.items():
        secret = hashlib.sha256(resource.encode()).digest()
        key = {"name": KEY_NAME, "secret": base64.b64encode(secret).decode()}
        providers = [{provider: {"keys": [key]}}, {"identity": {}}]
        resources.append({"resources": [resource], "providers": providers})
    return {
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "EncryptionConfiguration",
        "resources": resources,
    }


def definition(webhook_url: str) -> Document:
    """Return a CRD with every field whose stored location differs from API v1."""
    schema = {
        "type": "object",
        "x-kubernetes-preserve-unknown-fields": True,
        "properties": {"colour": {"type": "string"}},
    }
    colour = {"jsonPath": ".colour"}
    version = {
        "schema": {"openAPIV3Schema": schema},
        "subresources": {"status": {}},
        "additionalPrinterColumns": [{"name": "Colour", "type": "string", **colour}],
        "selectableFields": [colour],
    }
    webhook = {"clientConfig": {"url": webhook_url}, "conversionReviewVersions": ["v1"]}
    spec = {
        "group": "example.com",
        "scope": "Namespaced",
        "names": {"kind": "Widget", "plural": "widgets"},
        "versions": [
            {"name": "v1", "served": True, "storage": True, **version},
            {"name": "v2", "served": False, "storage": False, **version},
        ],
        "conversion": {"strategy": "Webhook", "webhook": webhook},
    }
    return document("CustomResourceDefinition", DEFINITION, spec=spec)


def objects(server: Server) -> dict[str, Document]:
    texts = {str(number): text for number, text in enumerate(TEXTS)}
    secret = document(
        "Secret",
        "db",
        "shop",
        data={"all": BYTES, "no": ""},
        type="a/b",
        immutable=True,
    )
    secret["metadata"] |= {"labels": {"on": "true"}, "annotations": texts}
    group = {
        "group": "a.example",
        "version": "v1",
        "groupPriorityMinimum": 1,
        "versionPriority": 1,
    }
    return {
        f"crd/{DEFINITION}": definition(server.url),
        "secret/db": secret,
        "configmap/db": document(
            "ConfigMap",
            "db",
            "shop",
            data=texts,
            binaryData={"b": BYTES},
            immutable=True,
        ),
        "widget/db": document(
            "Widget", "db", "shop", spec={"<<": [*TEXTS, 2**62 + 1, 1e-7, None, {}]}
        ),
        "apiservice/v1.a.example": document(
            "APIService",
            "v1.a.example",
            apiVersion="apiregistration.k8s.io/v1",
            spec=group,
        ),
    }


def test_objects_from_a_snapshot_can_be_applied_again(tmp_path: Path) -> None:
    def inv(*words: str, code: int = 0) -> subprocess.CompletedProcess[bytes]:
        argv = [ROOT / "inv", "-f", "none", *words, "--snapshot=a.db"]
        done = subprocess.run(argv, cwd=tmp_path, capture_output=True, timeout=120)
        assert done.returncode == code, done.stderr
        return done

    def apply(name: str, content: bytes) -> Any:
        server.kubectl("apply -f -", content)
        if name.startswith("crd/"):
            server.kubectl(f"wait --for=condition=Established {name}")
        return server.contents(name)

    etcd = Etcd(unpack(VERSION, tmp_path / "release"), tmp_path / "data")
    server = Server(tmp_path)
    get = ("get", "--namespace=shop")
    with etcd.running(), server.running(etcd):
        server.kubectl("create namespace shop")
        before = {
            name: apply(name, json.dumps(one).encode())
            for name, one in objects(server).items()
        }
        etcd.save(tmp_path / "a.db")
        server.kubectl(f"delete {' '.join(reversed(before))}")
        for name, contents in before.items():
            done = inv(*get, f"--object={name}", "--encryption-config=encryption.json")
            assert done.stderr == b""
            assert apply(name, done.stdout) == contents
        theirs = etcd.all_keys()[0]
    listed = inv("keys", "--namespace=shop").stdout.decode().split()
    assert listed == ["configmap/db", f"{DEFINITION}/db", "secret/db"]
    for resource, provider in PROVIDERS.items():
        said = inv(*get, f"--object={resource}/db", code=1).stderr.decode()
        assert provider in said and KEY_NAME in said

    # A member's own database is readable too, although it has no checksum.
    (etcd.data / "member/snap/db").replace(tmp_path / "a.db")
    done = inv("get", base64.b64decode(theirs["key"]).decode(), "--json")
    assert b"SHA-256" in done.stderr
    ours = json.loads(done.stdout)
    assert ours["value"].encode() == base64.b64decode(theirs["value"])
    for field in ("create_revision", "mod_revision", "version"):
        assert ours[field] == int(theirs[field])


@pytest.mark.timeout(600)
def test_an_api_server_serves_data_rebuilt_without_a_base(tmp_path: Path) -> None:
    programs = unpack(VERSION, tmp_path / "release")
    etcd = Etcd(programs, tmp_path / "live")
    server = Server(tmp_path)
    everything = "get secrets,configmaps,deployments --output=json"
    # After a restore, the WAL no longer starts with an empty cluster.
    with etcd.running(), server.running(etcd):
        server.kubectl("create namespace shop")
        server.kubectl("create secret generic db --from-literal=password=secret")
        etcd.save(tmp_path / "first.db")
    shutil.rmtree(etcd.data)
    etcd.restore(tmp_path / "first.db")
    etcd.flags.append("--snapshot-count=10")
    recording = Recording(etcd, [])
    with etcd.running(), server.running(etcd):
        server.kubectl("create deployment web --image=web:1")
        for number in range(15):
            server.kubectl(f"create configmap c{number} --from-literal=a={'b' * 5000}")
            server.kubectl(f"scale deployment web --replicas={number}")
            recording.record(dead_folder.keys_of(etcd)[0])
        before = json.loads(server.kubectl(everything))["items"]
    last = len(recording.steps) - 1

    def contents(items: list[Document]) -> list[object]:
        return [
            (one["metadata"]["uid"], one.get("data"), one.get("spec")) for one in items
        ]

    def serve(*flags: str) -> list[Document]:
        words = "snapshot.rebuild", "data", "new.db", f"--etcd={programs}", *flags
        done = dead_folder.inv(tmp_path, *words)
        assert phrase("appear to be missing from this result") not in done.stderr
        restored = dead_folder.restored(done, programs, tmp_path)
        with restored.running(), server.running(restored):
            items = json.loads(server.kubectl(everything))["items"]
            server.kubectl("scale deployment web --replicas=99")
        shutil.rmtree(restored.data)
        (tmp_path / "new.db").unlink()
        return items

    data = recording.copy(last, tmp_path / "data")
    recording.revert(data, recording.writes(last, commits=1))
    assert serve() == before

    # Damage a record that both commits share.
    data = recording.copy(last, tmp_path / "data")
    with Database(data / dead_folder.DATABASE) as db:
        records = [one for one in db.bucket(b"key") if b"/configmaps/shop/c3" in one[1]]
        offset = db.value_offset(b"key", records[0][0])
    dead_folder.overwrite(data / dead_folder.DATABASE, offset, bytes(dead_folder.PAGE))
    assert contents(serve("--allow-damage")) == contents(before)


def test_rebuilt_snapshot_restores_the_data_and_a_namespace(tmp_path: Path) -> None:
    programs = unpack(VERSION, tmp_path / "release")
    etcd = Etcd(programs, tmp_path / "data")
    server = Server(tmp_path)
    everything = "get secrets,configmaps,deployments --output=json"
    with etcd.running(), server.running(etcd):
        server.kubectl("create namespace shop")
        etcd.save(tmp_path / "base.db")
        server.kubectl("create secret generic db --from-literal=password=secret")
        server.kubectl("create configmap colours --from-literal=sky=blue")
        server.kubectl("create deployment web --image=web:1")
        before = json.loads(server.kubectl(everything))["items"]
    dead_folder.cut_database(etcd.data)
    flags = "--data=data", "--to=new.db", "--base=base.db", f"--etcd={programs}/etcd"
    done = dead_folder.inv(tmp_path, "snapshot.rebuild", *flags)
    etcd = dead_folder.restored(done, programs, tmp_path)
    with etcd.running(), server.running(etcd), server.proxy() as proxy:
        assert json.loads(server.kubectl(everything))["items"] == before
        server.kubectl("delete secret/db configmap/colours deployment/web")
        source = "--snapshot=new.db", "--encryption-config=encryption.json"
        done = dead_folder.inv(tmp_path, "get", "--namespace=shop", *source)
        server.kubectl("apply -f -", done.stdout.encode())
        (command,) = re.findall(phrase("proxy runs:") + r" \S+ (.*)", done.stderr)
        command = f"{shlex.quote(str(ROOT / 'inv'))} {command}"
        command = command.replace("127.0.0.1:8001", proxy)
        deployment = subprocess.check_output(
            ["sh", "-c", command],
            cwd=tmp_path,
            env=os.environ | {"no_proxy": "127.0.0.1"},
            timeout=60,
        )
        server.kubectl("apply -f -", deployment)
        after = json.loads(server.kubectl(everything))["items"]
    assert len(before) == 3
    for old, new in zip(before, after, strict=True):
        assert (new.get("data"), new.get("spec")) == (old.get("data"), old.get("spec"))
