"""Simulate an etcd that kubeadm manages.

etcd runs as a static pod in its own namespaces, with kubeadm's manifest, paths and
certificates. A shell script stands in for the kubelet.
"""

from datetime import UTC, datetime, timedelta

from etcdops.pki.ca import CA, LeafRequest
from tests.support.hosts import NAMES, Hosts
from tests.support.scenarios import guide
from tests.support.scenarios.guide import ADDRESS

PODS = "pgrep -x 'etcd|kube-apiserver'"
MANIFESTS = "/etc/kubernetes/manifests"
PKI = "/etc/kubernetes/pki/etcd"
IMAGE = "/var/lib/containers/etcd"  # the image's /usr/local/bin

# Starts a container for each manifest. When the manifest is removed or changed, it
# stops the container with SIGTERM, followed by SIGKILL after 30 s.
KUBELET = """#!/bin/sh
cd /etc/kubernetes/manifests || exit
mkdir -p /run/pods
while sleep 0.3; do
    for pod in /run/pods/*; do
        [ -e "$pod" ] || continue
        name=${pod##*/}
        cmp -s "$pod" "$name" || {
            systemctl stop "cri-containerd-$name.scope"
            rm "$pod"
        }
    done
    for name in *.yaml; do
        [ -e "$name" ] || continue
        ! systemctl is-active --quiet "cri-containerd-$name.scope" || continue
        cp "$name" "/run/pods/$name"
        systemctl reset-failed "cri-containerd-$name.scope" 2>/dev/null
        systemd-run --quiet --scope --slice=kubepods-burstable-pod0a1b.slice \\
            --unit="cri-containerd-$name" --property=TimeoutStopSec=30 \\
            unshare --mount --pid --fork /bin/sh /usr/bin/container "$name" &
        sleep 0.5
    done
done
"""
# The container sees only its binaries and the volumes in the manifest.
CONTAINER = f"""
set -e
command=$(sed -n '/^    image:/q; s/^    - //p' "/run/pods/$1")
root=/run/container
mkdir -p $root
mount -t tmpfs container $root
for folder in usr/local/bin proc host; do
    mkdir -p $root/$folder
done
mount --bind {IMAGE} $root/usr/local/bin
mount -t proc proc $root/proc
# the programs of Kubernetes need it, although they use no library
for loader in /lib*/ld-linux*; do install -D $loader $root$loader; done
for volume in $(sed -n 's/^  - hostPath: //p; s/^      path: //p' "/run/pods/$1"); do
    [ ! -f $volume ] || {{ install -D $volume $root$volume; continue; }}
    mkdir -p ${{volume%:*}} $root${{volume#*:}}
    mount --bind ${{volume%:*}} $root${{volume#*:}}
done
cd $root
pivot_root . host
PATH=/usr/local/bin
exec $command
"""
# Makes the etcd container exit immediately whenever the kubelet starts it.
BREAK_ETCD = """
sed -i '1i [ "$1" != etcd.yaml ] || exit 1' /usr/bin/container
systemctl stop cri-containerd-etcd.yaml.scope
"""
MEND_ETCD = "sed -i 1d /usr/bin/container"
UNIT = """[Service]
ExecStart=/usr/bin/kubelet
KillMode=process
"""
CLEAN = f"""
rm -f /etc/kubernetes/manifests/*
systemctl stop kubelet 'cri-containerd-*' 'docker*' 2>/dev/null
rm -rf /etc/kubernetes /usr/bin/kubelet /usr/bin/container {IMAGE} /run/pods
rm -rf /etc/systemd/system/kubelet.service /var/lib/etcd /var/lib/docker /opt/etcd
systemctl daemon-reload
"""


def manifest(name: str) -> str:
    """Return etcd's manifest as of kubeadm 1.34, with abbreviated volumes."""
    address = ADDRESS[name]
    cluster = ",".join(f"{other}=https://{ADDRESS[other]}:2380" for other in NAMES)
    flags = {
        "advertise-client-urls": f"https://{address}:2379",
        "cert-file": f"{PKI}/server.crt",
        "client-cert-auth": "true",
        "data-dir": "/var/lib/etcd",
        "feature-gates": "InitialCorruptCheck=true",
        "initial-advertise-peer-urls": f"https://{address}:2380",
        "initial-cluster": cluster,
        "key-file": f"{PKI}/server.key",
        "listen-client-urls": f"https://127.0.0.1:2379,https://{address}:2379",
        "listen-metrics-urls": "http://127.0.0.1:2381",
        "listen-peer-urls": f"https://{address}:2380",
        "name": name,
        "peer-cert-file": f"{PKI}/peer.crt",
        "peer-client-cert-auth": "true",
        "peer-key-file": f"{PKI}/peer.key",
        "peer-trusted-ca-file": f"{PKI}/ca.crt",
        "snapshot-count": "10000",
        "trusted-ca-file": f"{PKI}/ca.crt",
        "watch-progress-notify-interval": "5s",
    }
    lines = "".join(f"    - --{flag}={value}\n" for flag, value in flags.items())
    return f"""apiVersion: v1
kind: Pod
metadata:
  labels: {{component: etcd, tier: control-plane}}
  name: etcd
  namespace: kube-system
spec:
  containers:
  - command:
    - etcd
{lines}    image: registry.k8s.io/etcd
  hostNetwork: true
  volumes:
  - hostPath: {PKI}
  - hostPath: /var/lib/etcd
"""


def api_server() -> str:
    """Return the manifest of a fake API server that watches all keys.

    It uses only the etcd on its own host, and exits if that is down at startup.
    """
    tls = f"--cacert={PKI}/ca.crt --cert={PKI}/server.crt --key={PKI}/server.key"
    words = f"--endpoints=https://127.0.0.1:2379 {tls} watch --prefix /".split()
    lines = "".join(f"    - {word}\n" for word in ("kube-apiserver", *words))
    return f"""spec:
  containers:
  - command:
{lines}  volumes:
  - hostPath: {PKI}
"""


def certificates() -> dict[str, dict[str, bytes]]:
    """Return the files that `kubeadm init phase certs` writes to etcd/, by host."""
    now, lifetime = datetime.now(UTC), timedelta(days=365)
    ca = CA.create("etcd-ca", "rsa-2048", timedelta(days=3650), now)
    files = {}
    for name in NAMES:
        files[name] = {"ca.crt": ca.certificate_pem, "ca.key": ca.key_pem or b""}
        for file in ("server", "peer"):  # each serves as server and client
            request = LeafRequest("peer", name, (ADDRESS[name], "localhost"))
            pair = ca.issue(request, "rsa-2048", lifetime, now)
            files[name] |= {
                f"{file}.crt": pair.certificate_pem,
                f"{file}.key": pair.key_pem,
            }
    return files


def install_runtime(hosts: Hosts, version: str) -> None:
    """Install etcd's binaries, a container runtime and a stopped kubelet."""
    guide.programs(hosts, version, IMAGE.strip("/"))
    for name in NAMES:
        hosts.put(name, "/usr/bin/container", CONTAINER)
        hosts.put(name, "/usr/bin/kubelet", KUBELET)
        hosts.put(name, "/etc/systemd/system/kubelet.service", UNIT, 0o644)


def prepare(hosts: Hosts, version: str, pki: str) -> None:
    """Run ``install_runtime``, and write the certificates to the directory ``pki``."""
    install_runtime(hosts, version)
    for name, files in certificates().items():
        directory = guide.root(hosts, name) / pki.strip("/")
        directory.mkdir(parents=True)
        for file, content in files.items():
            (directory / file).write_bytes(content)
            (directory / file).chmod(0o600 if file.endswith(".key") else 0o644)


def build(hosts: Hosts, version: str) -> None:
    """Build a control plane on three hosts."""
    prepare(hosts, version, PKI)
    for name in NAMES:
        hosts.put(name, f"{MANIFESTS}/etcd.yaml", manifest(name), 0o600)
        hosts.put(name, f"{MANIFESTS}/kube-apiserver.yaml", api_server(), 0o600)
    hosts.each(f"ln {IMAGE}/etcdctl {IMAGE}/kube-apiserver")
    hosts.each("systemctl daemon-reload && systemctl start kubelet")


def build_in_docker(hosts: Hosts, version: str) -> None:
    """Start three members as Docker would, with different paths in the container."""
    prepare(hosts, version, "/var/lib/docker/pki")
    for name in NAMES:
        flags, _, _ = manifest(name).partition("  volumes:")
        flags = flags.replace(PKI, "/certs").replace("/var/lib/etcd", "/data")
        directories = ("/var/lib/docker/pki:/certs", "/var/lib/docker/etcd:/data")
        volumes = "".join(f"  - hostPath: {directory}\n" for directory in directories)
        hosts.put(name, "/run/pods/etcd", flags + volumes)
    container = "unshare --mount --pid --fork /bin/sh /usr/bin/container etcd"
    scope = f"systemd-run --scope --unit=docker-0a1b {container}"
    hosts.each(f"systemd-run --quiet --unit=dockerd {scope}")
