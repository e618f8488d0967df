"""The API server and the controller manager of Kubernetes on one host, and a small
operator. No pod runs, so this starts in seconds. Secrets are encrypted, and each claim
gets a folder as its volume, which Kubernetes deletes with it."""

from __future__ import annotations

import json
import secrets
import shutil
import ssl
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPSConnection

from tests.hosts import NAMES, Project
from tests.lab import guide
from tests.lab.kubernetes_cluster import ADMIN, FILES, Kubernetes, download
from tests.lab.kubernetes_objects import Document, define_widgets, document

HOST = NAMES[0]
ADDRESS = guide.ADDRESS[HOST]
TOKEN = "only-for-the-practice-host"
CERTIFICATE = "/etc/kubernetes/apiserver.crt"  # the API server makes it
KUBECONFIG = f"""
apiVersion: v1
kind: Config
clusters:
- name: test
  cluster: {{server: "https://{ADDRESS}:6443", certificate-authority: {CERTIFICATE}}}
users: [{{name: test, user: {{token: {TOKEN}}}}}]
contexts: [{{name: test, context: {{cluster: test, user: test}}}}]
current-context: test
"""
API_SERVER = f"""
systemd-run --quiet --unit=test-api-server --property=TimeoutStopSec=1 kube-apiserver \
    --etcd-servers=http://{ADDRESS}:2379 --advertise-address={ADDRESS} \
    --cert-dir=/etc/kubernetes --token-auth-file=/etc/kubernetes/tokens \
    --service-account-issuer=test --service-account-key-file={CERTIFICATE} \
    --service-account-signing-key-file=/etc/kubernetes/apiserver.key \
    --service-cluster-ip-range=10.96.0.0/16 --etcd-compaction-interval=0 \
    --encryption-provider-config=/etc/kubernetes/encryption/config.yaml
"""
CONTROLLERS = f"""
systemd-run --quiet --unit=test-controllers kube-controller-manager \
    --kubeconfig={ADMIN} --leader-elect=false --secure-port=0 --kube-api-qps=200 \
    --enable-hostpath-provisioner --pvclaimbinder-sync-period=2s
"""
CLEAN = """
systemctl stop test-controllers test-api-server
rm -rf /etc/kubernetes /tmp/hostpath_pv /usr/bin/kube* /root/objects.json /.kube
"""


@contextmanager
def running(project: Project, flags: str = "") -> Iterator[Kubernetes]:
    """On the etcd of this ``project``, which has no TLS. ``flags``: more for the API
    server."""
    hosts = project.hosts
    root = guide.root(hosts, HOST)
    cluster = Kubernetes(hosts, [HOST], project)
    try:
        for program in ("kube-apiserver", "kube-controller-manager", "kubectl"):
            shutil.copy(download() / program, root / "usr/bin")
        shutil.copytree(FILES / "etc/kubernetes", root / "etc/kubernetes")
        hosts.put(HOST, "/etc/kubernetes/tokens", f"{TOKEN},admin,1,system:masters")
        hosts.put(HOST, ADMIN, KUBECONFIG)
        hosts.sh(HOST, f"{API_SERVER.strip()} {flags}")
        cluster.wait_until_ready()
        define_widgets(cluster)
        provisioner = "kubernetes.io/host-path"
        cluster.create(document("StorageClass", "folders", provisioner=provisioner))
        hosts.sh(HOST, CONTROLLERS)
        with _operator(ssl.create_default_context(cafile=f"{root}{CERTIFICATE}")):
            yield cluster
    finally:
        hosts.sh(HOST, CLEAN)


@contextmanager
def _operator(tls: ssl.SSLContext) -> Iterator[None]:
    """Gives each Widget at once a Secret with a new password, unless it has one."""
    headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/json"}
    stop = threading.Event()

    def ask(method: str, path: str, body: str | None = None) -> Iterator[Document]:
        with closing(HTTPSConnection(ADDRESS, 6443, context=tls, timeout=60)) as server:
            server.request(method, path, body, headers)
            yield from map(json.loads, server.getresponse())

    def give_password(widget: Document) -> None:
        name = f"{widget['metadata']['name']}-password"
        namespace = widget["metadata"]["namespace"]
        data = {"password": secrets.token_hex()}
        secret = document("Secret", name, namespace, widget, stringData=data)
        list(ask("POST", f"/api/v1/namespaces/{namespace}/secrets", json.dumps(secret)))

    def work() -> None:
        watch = "/apis/example.com/v1/widgets?watch=true&timeoutSeconds=5"
        for _ in range(1000):
            if stop.is_set():
                return
            for event in ask("GET", watch):
                if event.get("type") == "ADDED":
                    give_password(event["object"])

    thread = threading.Thread(target=work)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join(90)
