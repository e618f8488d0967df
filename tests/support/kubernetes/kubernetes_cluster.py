"""A real Kubernetes cluster, with kubeadm, the kubelet, containerd and runc.

Pods run, but have no network beyond their host. The Kubernetes binaries come from
conda-forge and the rest from Debian. The images are built locally, because the hosts
cannot reach a registry.
"""

import hashlib
import io
import json
import shutil
import subprocess
import tarfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from etcdops.tasks.lab.machine import Machine
from tests.support.cluster.adoption import skeleton
from tests.support.hosts import NAMES, PLACE, VERSION, Hosts, Project
from tests.support.scenarios import guide
from tests.support.scenarios.guide import ADDRESS
from tests.support.services.conda import conda_programs
from tests.support.services.prometheus import unpacked

RELEASE = "1.34.3"
FILES = Path(__file__).with_name("kubernetes_files")  # copied to each host
PACKAGES = (
    "containerd",
    "containernetworking-plugins",
    "runc",
    "jq",
    "libjq1",
    "libonig5",
)
# conda-forge's binaries link to these libraries, although they do not use them.
LIBRARIES = ("ld-linux*", "libc.so.6", "libresolv.so.2", "libpthread.so.0")
CONTROL_PLANE = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
BUSYBOX = "registry.k8s.io/pause:busybox"  # image for all other pods; only sleeps
ADMIN = "/etc/kubernetes/admin.conf"
CONFIG = "/etc/kubernetes/kubeadm.yaml"
# runc uses BPF to restrict a container's devices, and gives it a keyring.
NSPAWN = "[Exec]\nCapability=CAP_BPF\nSystemCallFilter=@keyring bpf\n"
# A host's root is an overlay, which cannot hold the containers' overlays.
START = """
mkdir -p /var/lib/containerd
mount -t tmpfs containerd /var/lib/containerd
ldconfig
systemctl daemon-reload
systemctl start containerd
for image in /root/images/*; do ctr --namespace=k8s.io images import "$image"; done
rm -r /root/images
"""
SECONDS = 240  # timeout for kubeadm and for Kubernetes to become ready


@dataclass(frozen=True)
class Kubernetes:
    """A cluster whose control plane is on ``names``, with a project for its etcd."""

    hosts: Hosts
    names: Sequence[str]
    project: Project
    workers: Sequence[str] = ()

    @property
    def nodes(self) -> list[str]:
        return [*self.names, *self.workers]

    def kubectl(self, words: str, name: str = NAMES[0]) -> str:
        """Run kubectl against the API server on the host ``name``."""
        return self.hosts.sh(name, f"{_kubectl(name)} {words}")

    def get(self, words: str, name: str = NAMES[0]) -> Any:
        """Return the parsed output of `kubectl get`."""
        return json.loads(self.kubectl(f"get {words} --output=json", name))

    def create(self, *objects: Mapping[str, Any]) -> None:
        self.with_file("create", *objects)

    def with_file(self, verb: str, *objects: Mapping[str, Any]) -> None:
        """Run `kubectl VERB -f FILE` on a file that contains ``objects``."""
        document = {"apiVersion": "v1", "kind": "List", "items": objects}
        file = guide.root(self.hosts, NAMES[0]) / "root/objects.json"
        file.write_text(json.dumps(document))
        flags = "" if verb == "delete" else "--validate=false"
        self.kubectl(f"{verb} {flags} --filename=/root/objects.json")

    def is_ready(self) -> bool:
        """Return whether all API servers are ready."""
        ask = "get --raw=/readyz --request-timeout=5s"
        return all(
            self.hosts.sh(name, f"{_kubectl(name)} {ask}", check=False) == "ok"
            for name in self.names
        )

    def wait_until_ready(self) -> None:
        self.hosts.eventually(self.is_ready, SECONDS)


@contextmanager
def adopted(
    project: Project, names: Sequence[str] = NAMES[:1], workers: Sequence[str] = ()
) -> Iterator[Kubernetes]:
    """Create a cluster with its control plane on ``names``, and run `inv adopt`.

    Afterwards, its hosts are replaced with new ones.
    """
    hosts = project.hosts
    cluster = Kubernetes(hosts, names, project, workers)
    try:
        _install(hosts, cluster.nodes)
        _kubeadm(hosts, names[0], "init --upload-certs", "init.yaml")
        for name in names[1:]:
            _kubeadm(hosts, name, "join", "join.yaml")
        for name in workers:
            _kubeadm(hosts, name, "join", "worker.yaml")
        cluster.wait_until_ready()
        skeleton(project)
        project.inv("adopt", ADDRESS[names[0]]).ok()
        yield cluster
    finally:
        _replace(hosts, cluster.nodes)


def install_anew(hosts: Hosts, name: str) -> None:
    """Replace a host with a new one that has only the Kubernetes binaries."""
    _replace(hosts, [name])
    _install(hosts, [name])
    hosts.sh(name, "rm -r /etc/kubernetes")


def run_to_end(hosts: Hosts, name: str, command: str) -> None:
    """Run a command, such as kubeadm, that may exceed the timeout of ``Hosts.sh``."""
    hosts.sh(name, f"systemd-run --unit=kubeadm --remain-after-exit {command}")
    state = "systemctl show kubeadm --property=SubState --value"
    hosts.eventually(lambda: hosts.sh(name, state) != "running", SECONDS)
    log = "journalctl --unit=kubeadm --unit=kubelet --lines=60"
    assert hosts.sh(name, state) == "exited", hosts.sh(name, log)
    hosts.sh(name, "systemctl stop kubeadm")


def _replace(hosts: Hosts, names: Sequence[str]) -> None:
    for name in names:
        Machine(NAMES.index(name) + 1, PLACE).remove()
        _nspawn_settings(name).unlink(missing_ok=True)
    hosts.lab.up(len(NAMES))


def _kubectl(name: str) -> str:
    return f"kubectl --kubeconfig={ADMIN} --server=https://{ADDRESS[name]}:6443"


def _nspawn_settings(name: str) -> Path:
    """Return the path of a host's nspawn settings, in the tests' private mount."""
    return Path(f"/run/systemd/nspawn/{name}.nspawn")


def download() -> Path:
    """Return the directory with the Kubernetes binaries, downloading them if needed."""
    packages = [
        f"kubernetes-{part}=={RELEASE}" for part in ("server", "node", "client")
    ]
    return conda_programs(f"kubernetes-{RELEASE}", *packages)


def _install(hosts: Hosts, names: Sequence[str]) -> None:
    images = _images(hosts)
    for name in names:
        _copy_files(hosts, name, images)
    hosts.each(f"set -e; {START}", names)


def _copy_files(hosts: Hosts, name: str, images: Sequence[bytes]) -> None:
    _nspawn_settings(name).write_text(NSPAWN)
    hosts.lab.off(name)
    hosts.lab.on(name)
    root = guide.root(hosts, name)
    for directory in (*(unpacked(package) for package in PACKAGES), FILES):
        for part in {"usr", "etc"} & {path.name for path in directory.iterdir()}:
            subprocess.run(["cp", "-R", directory / part, root], check=True, timeout=60)
    for program in ("kubeadm", "kubectl", "kubelet"):
        shutil.copy(download() / program, root / "usr/bin")
    (root / "root/images").mkdir()
    for number, image in enumerate(images):
        (root / f"root/images/{number}.tar").write_bytes(image)


def _kubeadm(hosts: Hosts, name: str, words: str, template: str) -> None:
    config = (FILES / template).read_text()
    values = {
        "ADDRESS": ADDRESS[name],
        "FIRST": ADDRESS[NAMES[0]],
        "RELEASE": RELEASE,
        "ETCD": VERSION,
    }
    for word, value in values.items():
        config = config.replace(f"${word}", value)
    hosts.put(name, CONFIG, config, 0o600)
    run_to_end(hosts, name, f"kubeadm {words} --config={CONFIG}")


def _images(hosts: Hosts) -> list[bytes]:
    """Build all required images. Like the official one, etcd's has no shell."""
    with tarfile.open(hosts.archive(VERSION)) as archive:
        etcd = {
            f"usr/local/bin/{Path(entry.name).name}": file.read()
            for entry in archive
            if entry.mode & 0o100 and (file := archive.extractfile(entry))
        }
    kubernetes = {
        f"usr/local/bin/{program}": (download() / program).read_bytes()
        for program in CONTROL_PLANE
    }
    for pattern in LIBRARIES:
        for path in (*Path("/").glob(f"lib*/{pattern}"), *_multiarch(pattern)):
            kubernetes[str(path).lstrip("/")] = path.read_bytes()
    (busybox,) = unpacked("busybox-static").glob("**/bin/busybox")
    tags = [f"registry.k8s.io/{program}:v{RELEASE}" for program in CONTROL_PLANE]
    return [
        _image([f"registry.k8s.io/etcd:{VERSION}-0"], etcd),
        _image(tags, kubernetes),
        _image([BUSYBOX], {"usr/local/bin/busybox": busybox.read_bytes()}),
    ]


def _multiarch(pattern: str) -> Iterator[Path]:
    return Path("/lib").glob(f"*-linux-gnu/{pattern}")


def _image(tags: Sequence[str], files: Mapping[str, bytes]) -> bytes:
    """Return a single-layer image in the format of `docker save`."""
    layer = _tar(files)
    digest = f"sha256:{hashlib.sha256(layer).hexdigest()}"
    architecture = subprocess.check_output(["dpkg", "--print-architecture"], text=True)
    config = {
        "architecture": architecture.strip(),
        "os": "linux",
        "config": {"Env": ["PATH=/usr/local/bin"], "Cmd": ["busybox", "sleep", "1d"]},
        "rootfs": {"type": "layers", "diff_ids": [digest]},
    }
    manifest = [{"Config": "config.json", "RepoTags": tags, "Layers": ["layer.tar"]}]
    return _tar(
        {
            "layer.tar": layer,
            "config.json": json.dumps(config).encode(),
            "manifest.json": json.dumps(manifest).encode(),
        }
    )


def _tar(files: Mapping[str, bytes]) -> bytes:
    stream = io.BytesIO()
    with tarfile.open(fileobj=stream, mode="w") as archive:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            entry.mode = 0o755
            archive.addfile(entry, io.BytesIO(content))
    return stream.getvalue()
